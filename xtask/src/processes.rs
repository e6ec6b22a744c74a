//! Processes that never outlive xtask: they end when their owner is dropped, on an error, and on a signal.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use rustix::process::{Pid, Signal, kill_process_group};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

/// All running processes, so that a signal can end them.
static RUNNING: Mutex<RunningProcesses> =
    Mutex::new(RunningProcesses { children: BTreeMap::new(), closing: false });

struct RunningProcesses {
    children: BTreeMap<u32, Arc<Mutex<Child>>>,
    /// Set on a signal: no further process may start.
    closing: bool,
}

/// From now on, SIGINT, SIGTERM and SIGHUP end all processes that were started here, and then this one.
pub fn end_all_on_signal() -> Result<()> {
    let mut signals = Signals::new([SIGINT, SIGTERM, SIGHUP]).context("cannot listen for signals")?;
    thread::spawn(move || {
        if let Some(signal) = signals.forever().next() {
            let children = {
                let mut running = lock(&RUNNING);
                running.closing = true;
                std::mem::take(&mut running.children)
            };
            for child in children.values() {
                end(child);
            }
            eprintln!("xtask: stopped by signal {signal}; {} processes were ended", children.len());
            std::process::exit(128 + signal);
        }
    });
    Ok(())
}

/// A running process. Dropping it kills it and its descendants with SIGKILL, and waits until it has ended.
#[derive(Debug)]
pub struct Process {
    child: Arc<Mutex<Child>>,
    pid: u32,
}

impl Process {
    /// Starts `command` without input, and writes its standard error to `log`. Its standard output goes
    /// there, too, unless it is a pipe.
    pub fn start(mut command: Command, log: &Path, stdout: Output) -> Result<Self> {
        let file = File::options().create(true).append(true).open(log);
        let file = file.with_context(|| format!("cannot write {}", log.display()))?;
        command.stdin(Stdio::null());
        match stdout {
            Output::Log => command.stdout(file.try_clone()?),
            Output::Pipe => command.stdout(Stdio::piped()),
        };
        command.stderr(file);
        Process::spawn(command)
    }

    /// Starts a command whose input and outputs are already set.
    pub fn spawn(mut command: Command) -> Result<Self> {
        // A separate process group, so that its descendants can be ended with it.
        command.process_group(0);
        // Spawned under the lock, so that the thread for signals either knows the process, or prevents its
        // start.
        let mut running = lock(&RUNNING);
        if running.closing {
            bail!("stopping: {command:?} was not started");
        }
        let child = command.spawn().with_context(|| format!("cannot start {command:?}"))?;
        let pid = child.id();
        let child = Arc::new(Mutex::new(child));
        running.children.insert(pid, Arc::clone(&child));
        Ok(Process { child, pid })
    }

    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// The pipe of its standard output, which can be taken once.
    pub fn take_stdout(&self) -> Option<std::process::ChildStdout> {
        lock(&self.child).stdout.take()
    }

    /// Whether it has not ended.
    pub fn is_alive(&self) -> io::Result<bool> {
        Ok(self.succeeded()?.is_none())
    }

    /// Kills it with SIGKILL, and waits until it has ended.
    pub fn kill(self) {
        drop(self);
    }

    /// Asks it to end with SIGTERM.
    pub fn terminate(&self) -> Result<()> {
        let pid = Pid::from_child(&lock(&self.child));
        kill_process_group(pid, Signal::TERM).context("cannot terminate the process")
    }

    /// Suspends it with SIGSTOP.
    pub fn suspend(&self) -> Result<()> {
        let pid = Pid::from_child(&lock(&self.child));
        kill_process_group(pid, Signal::STOP).context("cannot suspend the process")
    }

    /// Lets it continue after [`Process::suspend`].
    pub fn resume(&self) -> Result<()> {
        let pid = Pid::from_child(&lock(&self.child));
        kill_process_group(pid, Signal::CONT).context("cannot resume the process")
    }

    /// Whether it succeeded; `None` while it is running.
    pub fn succeeded(&self) -> io::Result<Option<bool>> {
        Ok(lock(&self.child).try_wait()?.map(|status| status.success()))
    }

    /// Waits until it ends by itself, and returns whether it succeeded.
    pub fn wait(&self, limit: Duration) -> Result<bool> {
        let ends = Instant::now() + limit;
        loop {
            if let Some(succeeded) = self.succeeded()? {
                return Ok(succeeded);
            }
            if Instant::now() > ends {
                bail!("process {} did not end within {} s", self.pid, limit.as_secs());
            }
            thread::sleep(Duration::from_millis(10));
        }
    }
}

/// Runs a command to its end, and returns its output. Its standard error goes to `log`, and is part of the
/// error.
pub fn output(command: Command, log: &Path, limit: Duration) -> Result<String> {
    let process = Process::start(command, log, Output::Pipe)?;
    let mut stdout = process.take_stdout().context("the output is not a pipe")?;
    // The output is read at the same time, because the process would block on a full pipe.
    let reader = thread::spawn(move || {
        let mut text = String::new();
        stdout.read_to_string(&mut text).map(|_| text)
    });
    let succeeded = process.wait(limit)?;
    let text = reader.join().map_err(|_| anyhow!("the thread that reads its output failed"))?;
    if !succeeded {
        bail!("{}", std::fs::read_to_string(log).unwrap_or_default().trim());
    }
    Ok(text?)
}

/// Reads lines in a separate thread, so that the caller can do other things meanwhile.
pub(crate) fn lines_of(reader: impl Read + Send + 'static) -> Receiver<String> {
    let (sender, receiver) = sync_channel(1_000);
    thread::spawn(move || {
        let mut reader = BufReader::new(reader);
        let mut line = Vec::new();
        while reader.read_until(b'\n', &mut line).is_ok_and(|bytes| bytes > 0) {
            let text = String::from_utf8_lossy(&line).trim_end_matches(['\n', '\r']).to_owned();
            if sender.send(text).is_err() {
                return;
            }
            line.clear();
        }
    });
    receiver
}

impl Drop for Process {
    fn drop(&mut self) {
        end(&self.child);
        lock(&RUNNING).children.remove(&self.pid);
    }
}

/// Where the standard output of a process goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Output {
    Log,
    Pipe,
}

fn end(child: &Mutex<Child>) {
    let mut child = lock(child);
    end_group(child.id());
    // This fails only if the exit status was already collected.
    let _ = child.wait();
}

/// Kills all processes of a group. The kernel does not use the number of the group again while one of them
/// exists.
fn end_group(group: u32) {
    if let Some(group) = i32::try_from(group).ok().and_then(Pid::from_raw) {
        // This fails only if none of them exists.
        let _ = kill_process_group(group, Signal::KILL);
    }
}

/// Ignores poisoning, because processes must end even after a panic in another thread.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};

    use super::*;

    fn sleeper() -> Process {
        let mut command = Command::new("sleep");
        command.arg("600");
        Process::start(command, Path::new("/dev/null"), Output::Log).unwrap()
    }

    fn exists(pid: u32) -> bool {
        Path::new(&format!("/proc/{pid}")).exists()
    }

    #[test]
    fn a_process_does_not_outlive_its_owner() {
        let process = sleeper();
        let pid = process.pid();
        assert!(process.is_alive().unwrap() && exists(pid));
        drop(process);
        assert!(!exists(pid), "it must be gone and waited for");
        assert!(!lock(&RUNNING).children.contains_key(&pid));
    }

    #[test]
    fn what_it_started_ends_with_it() {
        let mut command = Command::new("sh");
        command.args(["-c", "sleep 600 & echo $!; wait"]);
        let process = Process::start(command, Path::new("/dev/null"), Output::Pipe).unwrap();
        let mut line = String::new();
        BufReader::new(process.take_stdout().unwrap()).read_line(&mut line).unwrap();
        let grandchild = line.trim().parse().unwrap();
        assert!(exists(grandchild));
        drop(process);
        let ends = Instant::now() + Duration::from_secs(60);
        while is_running(grandchild) {
            assert!(Instant::now() < ends, "it must be gone");
            thread::sleep(Duration::from_millis(5));
        }
    }

    /// Whether it exists and is no zombie, which waits for whoever adopted it.
    fn is_running(pid: u32) -> bool {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        stat.rsplit_once(") ").is_some_and(|(_, rest)| !rest.starts_with('Z'))
    }

    #[test]
    fn output_is_what_was_printed_and_a_failure_is_an_error() {
        let shell = |script: &str| {
            let mut command = Command::new("sh");
            command.args(["-c", script]);
            output(command, Path::new("/dev/null"), Duration::from_secs(60))
        };
        assert_eq!(shell("echo one; echo two").unwrap(), "one\ntwo\n");
        assert!(shell("echo one; exit 3").is_err());
    }

    #[test]
    fn waiting_has_a_limit() {
        let process = sleeper();
        let error = process.wait(Duration::from_millis(20)).unwrap_err();
        assert!(error.to_string().contains("did not end"), "{error}");
    }
}
