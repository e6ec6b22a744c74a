//! Runs a command only for as long as this process holds a lock, leadership or a registration, and ends it
//! with everything that it started.
//!
//! ```text
//! bramah lock ── bramah supervise ─┬─ the command ── what it starts
//!                                  └─ bramah listen
//! ```
//!
//! Four processes take part. The first one holds the lock. The [`supervisor`] ends the command when the first
//! process asks for it, dies, or is paused for too long. If the supervisor is killed, Linux kills the
//! command, and the first process kills the rest. The last process reports who else received a signal
//! ([`received_signals`]). All of them can be [launched](Launch) while the first one still waits for its lock.

mod signals;
mod messages;
mod launch;
mod received_signals;
mod supervisor;

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::pin::pin;
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use bramah_client::Client;
use rustix::process::{Pid, Signal, getpid};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

use self::messages::{Instruction, Report, Start};
use crate::command::helpers::helper_connection::HelperListener;
use crate::command::helpers::tied::EAGER_COMMIT;
use crate::output::{Exit, Failure};
use crate::platform::children::{Child, ended_child, kill_child, send_signal};
use crate::platform::{adopt_orphans, descendants_beside, follow_command, own_executable};

pub(crate) use self::launch::Launch;
pub(crate) use self::received_signals::listen;
pub(crate) use self::signals::{Signals, is_ignored};
pub(crate) use self::supervisor::run as supervise;

/// The supervisor gets at least this many messages during the rest of a lease.
const MESSAGES_PER_LEASE: u32 = 3;
/// The exit code that shells use for a command that SIGINT ended.
const SIGINT_EXIT_CODE: u8 = 130;
/// Interval for killing the processes that a killed supervisor left behind.
const KILL_AGAIN: Duration = Duration::from_millis(10);
/// How long a lock that was taken away certainly goes to nobody else. The cell waits for 60 s, but the news may be late.
const LOST_LOCK_KEPT: Duration = Duration::from_secs(30);

/// How a command ended.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Ended {
    /// By itself, or because this process was asked to end and passed that on.
    Done(ExitStatus),
    /// It was stopped because the lock, leadership or registration was lost, for this reason.
    Stopped(String),
}

/// A command to run.
pub(crate) struct Job<'a> {
    /// The program and its arguments.
    pub(crate) command_line: &'a [OsString],
    /// Variables to add to the environment of this process.
    pub(crate) environment: &'a [(&'a str, String)],
    /// Time between SIGTERM and SIGKILL.
    pub(crate) grace: Duration,
    /// How long a signal to end waits after `first`. A further signal ends the wait.
    pub(crate) shutdown_delay: Duration,
    /// The session that the command must not outlive, and how long after its end nobody else gets the lock.
    pub(crate) session: Option<(&'a Client, Duration)>,
    /// The command reacts to one event of many. It gets no standard input, and processes that it leaves
    /// behind when it ends by itself may continue.
    pub(crate) is_reaction: bool,
}

impl Job<'_> {
    /// Runs the command, and returns when all its processes have ended. When `lost` completes or this process
    /// is asked to end, the command gets SIGTERM, and SIGKILL after the grace period. `first` runs before a
    /// signal to end is passed on.
    ///
    /// # Errors
    /// If it cannot be started.
    pub(crate) async fn run(
        &self,
        signals: &mut Signals,
        lost: impl Future<Output = String>,
        first: impl Future<Output = ()>,
    ) -> Result<Ended, Failure> {
        self.run_from(None, signals, lost, first).await
    }

    /// The same with the result of an earlier [`Job::launch`].
    pub(crate) async fn run_from(
        &self,
        launch: Option<Launch>,
        signals: &mut Signals,
        lost: impl Future<Output = String>,
        first: impl Future<Output = ()>,
    ) -> Result<Ended, Failure> {
        let broken = |error: std::io::Error| Failure::refused(format!("cannot run a command: {error}"));
        // Process 1 becomes the parent of all orphans, and must collect their exit status.
        let mut children = signal(SignalKind::child()).map_err(broken)?;
        if !self.is_reaction {
            adopt_orphans().map_err(broken)?;
        }
        let launch = launch.and_then(Launch::if_alive).map_or_else(|| self.launch(), Ok).map_err(broken)?;
        let supervisor = launch.helper();
        let others = launch.others();
        let session = self.session.and_then(|(client, _)| client.session()).map(|session| session.session);
        let environment = self.environment.iter().map(|(name, value)| ((*name).to_owned(), value.clone()));
        let start = Start {
            environment: environment
                .chain(std::env::var(EAGER_COMMIT).map(|own| (EAGER_COMMIT.to_owned(), own)))
                .collect(),
            held_until: self.held_until(session, Duration::MAX).0,
        };
        let line = launch.start(&start, &mut children).await.map_err(broken)?;
        let (reports, mut instructions) = line.into_split();
        let mut reports = BufReader::new(reports).lines();
        let mut lost = pin!(lost);
        let mut first = pin!(first);
        let mut status = None;
        let mut why = None;
        let mut is_told = false;
        let mut command = None;
        let mut latest = Duration::MAX;
        loop {
            let (until, next) = self.held_until(session, latest);
            if let Some(until) = until {
                send(&mut instructions, Instruction::HeldUntil(until)).await;
            }
            tokio::select! {
                report = reports.next_line() => match report.ok().flatten().as_deref().map(Report::parse) {
                    Some(Some(Report::Starting(process))) => command = Some(process),
                    Some(Some(Report::Ended(raw))) => {
                        command = None;
                        status = Some(ExitStatus::from_raw(raw));
                        // Processes that the command left behind may take their time.
                        if !std::mem::replace(&mut is_told, true) {
                            first.as_mut().await;
                        }
                    }
                    Some(Some(Report::Overdue)) => {
                        let reason = "the lease has run out, because this process was paused or the cell could not be reached";
                        why.get_or_insert_with(|| reason.to_owned());
                    }
                    Some(Some(Report::Foreign)) => {
                        let what = "processes of another user, which bramah cannot end";
                        eprintln!("warning: the command has started {what}");
                    }
                    Some(None) => {}
                    None => break,
                },
                signal = signals.next() => {
                    if ends_service(signal) && !std::mem::replace(&mut is_told, true) {
                        first.as_mut().await;
                        if !self.shutdown_delay.is_zero() {
                            let _ = tokio::time::timeout(self.shutdown_delay, signals.next()).await;
                        }
                    }
                    send(&mut instructions, Instruction::Pass(signal)).await;
                }
                reason = &mut lost, if why.is_none() && status.is_none() => {
                    why = Some(reason);
                    latest = supervisor::monotonic() + LOST_LOCK_KEPT;
                    send(&mut instructions, Instruction::Stop).await;
                }
                _ = children.recv() => while let Child::Ended(..) = ended_child() {},
                () = sleep(next) => {}
            }
        }
        // The supervisor may have been killed before all processes had ended.
        if !self.is_reaction {
            // It is exiting. Once it is gone, there is usually no child left, and so nothing to look for.
            kill_child(supervisor, &mut children).await;
            if let Some(command) = command {
                follow_command(command);
            }
            kill_all_but(&others).await;
        }
        match (why, status) {
            (Some(why), _) => Ok(Ended::Stopped(why)),
            (None, Some(status)) => Ok(Ended::Done(status)),
            (None, None) => {
                if signals.asked_to_end() {
                    return Err(asked_to_end());
                }
                Ok(Ended::Stopped("the process that supervised it was killed".to_owned()))
            }
        }
    }

    /// Starts the supervisor, but not the command. The environment and the session may still change.
    pub(crate) fn launch(&self) -> std::io::Result<Launch> {
        let listener = HelperListener::begin()?;
        let milliseconds = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX).to_string();
        let lock_delay = self.session.map_or(Duration::ZERO, |(_, lock_delay)| lock_delay);
        let mut supervisor = Command::new(own_executable());
        supervisor.env(EAGER_COMMIT, "0");
        supervisor.args(["supervise", "--line", &listener.name, "--grace", &milliseconds(self.grace)]);
        supervisor.args(["--lock-delay", &milliseconds(lock_delay)]);
        supervisor.args(self.is_reaction.then_some("--leave")).arg("--").args(self.command_line);
        if self.is_reaction {
            supervisor.stdin(Stdio::null());
        }
        Launch::spawn(listener, supervisor)
    }

    /// What to tell the supervisor about the lease, and when to send the next message. The client may have a
    /// new session by now, which does not hold the lock. No lease counts beyond the monotonic time `latest`.
    fn held_until(&self, session: Option<u64>, latest: Duration) -> (Option<u64>, Duration) {
        let now = self.session.and_then(|(client, _)| client.session());
        let left = now.filter(|now| Some(now.session) == session).map(|now| now.lease_left);
        let Some(left) = left.filter(|left| !left.is_zero()) else {
            // `lost` reports when the lock may be lost.
            return (None, Duration::from_secs(1));
        };
        let until = u64::try_from(latest.min(supervisor::monotonic() + left).as_millis()).unwrap_or(u64::MAX);
        (Some(until), left / MESSAGES_PER_LEASE)
    }
}

/// The signal came before there was a command that could get it.
pub(crate) fn asked_to_end() -> Failure {
    Failure::refused("this process was asked to end while it waited; the command was not run")
}

/// Whether an instance that gets this signal will take no more calls. SIGHUP may only ask it to read its
/// settings again.
fn ends_service(signal: Signal) -> bool {
    [Signal::TERM, Signal::INT, Signal::QUIT].contains(&signal)
}

/// If the supervisor is gone, the other half of the connection shows that.
async fn send(instructions: &mut tokio::net::unix::OwnedWriteHalf, instruction: Instruction) {
    let _ = instructions.write_all(format!("{instruction}\n").as_bytes()).await;
}

/// Ends the processes of a command whose supervisor is gone.
/// Processes of other users cannot be killed, and must end by themselves.
async fn kill_all_but(others: &[Pid]) {
    loop {
        while let Child::Ended(..) = ended_child() {}
        let left =
            descendants_beside(others).into_iter().filter(|process| send_signal(*process, Signal::KILL));
        if left.count() == 0 {
            return;
        }
        sleep(KILL_AGAIN).await;
    }
}

/// Refuses a command that cannot be run, before anything is acquired or registered for it.
///
/// # Errors
/// If the program does not exist.
pub(crate) fn check(command_line: &[OsString]) -> Result<(), Failure> {
    let [program, ..] = command_line else {
        return Err(Failure::usage("the command is missing; give one after --"));
    };
    if !is_there(program) {
        let program = program.display();
        return Err(Failure::usage(format!(
            "cannot run {program}: the program does not exist or is not executable"
        )));
    }
    Ok(())
}

fn is_there(program: &OsStr) -> bool {
    if program.as_bytes().contains(&b'/') {
        return is_program(Path::new(program));
    }
    let folders = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&folders).any(|folder| is_program(&folder.join(program)))
}

fn is_program(path: &Path) -> bool {
    path.is_file() && rustix::fs::access(path, rustix::fs::Access::EXEC_OK).is_ok()
}

/// Turns the exit status of a command into that of this process: the same exit code, or 128 plus the signal,
/// as in shells.
pub(crate) fn exit_like(status: ExitStatus) -> Result<(), Failure> {
    let code = status.code().or_else(|| Some(128 + status.signal()?)).unwrap_or(255);
    match u8::try_from(code).unwrap_or(255) {
        0 => Ok(()),
        code => Err(Failure { exit: Exit::OfCommand(code), ..Failure::refused("") }),
    }
}

/// Ends this process in the same way as its command. If SIGINT from a terminal ended the command or the wait
/// for it, this process ends by SIGINT, too: a shell stops its script only then, and continues after any exit
/// code. `failure_code` is the exit code for everything that is not the command's own result.
pub(crate) fn finish(
    signals: &mut Signals,
    done: Result<(), Failure>,
    as_json: bool,
    failure_code: Option<u8>,
) -> Result<(), Failure> {
    let Err(failure) = done else { return Ok(()) };
    // If the lock was lost, an earlier interrupt may not have been the reason for the end.
    let may_be =
        failure.code != "lost" && matches!(failure.exit, Exit::Refused | Exit::OfCommand(SIGINT_EXIT_CODE));
    if may_be && signals.interrupted_at_terminal() {
        failure.write(as_json);
        // This program handles signals, so they do not end it. A new program ends by them.
        let error = Command::new(own_executable()).arg("interrupted").exec();
        return Err(Failure::refused(format!("cannot end by SIGINT: {error}")));
    }
    match (failure.exit, failure_code) {
        (Exit::OfCommand(_), _) | (_, None) => Err(failure),
        (_, Some(code)) => {
            failure.write(as_json);
            Err(Failure { exit: Exit::OfCommand(code), ..failure })
        }
    }
}

/// `bramah interrupted`: ends by SIGINT, or with the corresponding exit code where that is impossible, as for
/// process 1 of a container.
pub(crate) fn interrupted() -> Result<(), Failure> {
    send_signal(getpid(), Signal::INT);
    Err(Failure { exit: Exit::OfCommand(SIGINT_EXIT_CODE), ..Failure::refused("") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_is_looked_for_before_it_starts() {
        let line = |program: &str| [OsString::from(program)];
        assert!(check(&line("sh")).is_ok() && check(&line("/bin/sh")).is_ok());
        for program in ["no-such-program", "/no/such/program", "/bin", "/etc/passwd"] {
            assert!(check(&line(program)).is_err_and(|failure| failure.exit == Exit::Usage), "{program}");
        }
        assert!(check(&[]).is_err_and(|failure| failure.exit == Exit::Usage));
    }

    #[test]
    fn an_exit_code_is_passed_on() {
        let code = |status: ExitStatus| exit_like(status).err().map(|failure| failure.exit);
        assert_eq!(code(ExitStatus::from_raw(0)), None);
        assert_eq!(code(ExitStatus::from_raw(7 << 8)), Some(Exit::OfCommand(7)));
        assert_eq!(code(ExitStatus::from_raw(9)), Some(Exit::OfCommand(137)));
    }
}
