//! What every long-running command does for its own process: it listens for signals, and raises its limit of open files.

use std::time::{Duration, Instant};

use tokio::signal::unix::{Signal, SignalKind, signal};

use super::job::is_ignored;
use crate::output::Failure;

/// Log filters and programs that read the log know this name.
const LOG_TARGET: &str = "bramah::command::server";

/// Two signals within this time count as one: `timeout` sends a signal to a process, and then to its group.
const ONE_SIGNAL: Duration = Duration::from_millis(500);

/// SIGINT and SIGTERM, which have the same meaning, and SIGHUP if it comes from a closed terminal. A SIGHUP
/// that asks a daemon to read its settings again has no effect.
pub struct Signals {
    interrupt: Signal,
    terminate: Signal,
    /// `None`: the process that started this one wants it to continue without the terminal.
    hang_up: Option<Signal>,
    had_terminal: bool,
    last: Option<Instant>,
}

impl Signals {
    /// From now on, the signals do not end this process by default.
    pub fn install() -> Result<Self, Failure> {
        let listen = |kind| {
            signal(kind).map_err(|error| Failure::refused(format!("cannot listen for signals: {error}")))
        };
        let interrupt = listen(SignalKind::interrupt())?;
        let terminate = listen(SignalKind::terminate())?;
        let hears_it = !is_ignored(rustix::process::Signal::HUP);
        let hang_up = hears_it.then(|| listen(SignalKind::hangup())).transpose()?;
        Ok(Self { interrupt, terminate, hang_up, had_terminal: has_terminal(), last: None })
    }

    /// Waits for the next signal.
    pub async fn next(&mut self) {
        loop {
            tokio::select! {
                biased;
                Some(()) = next_of(&mut self.hang_up) => if !self.had_terminal || has_terminal() {
                    tracing::info!(target: LOG_TARGET, "ignored SIGHUP");
                    continue;
                },
                _ = self.interrupt.recv() => {}
                _ = self.terminate.recv() => {}
            }
            if self.last.is_none_or(|last| last.elapsed() > ONE_SIGNAL) {
                self.last = Some(Instant::now());
                return;
            }
        }
    }
}

/// A closed terminal does not count.
fn has_terminal() -> bool {
    std::fs::File::open("/dev/tty").is_ok()
}

async fn next_of(signal: &mut Option<Signal>) -> Option<()> {
    signal.as_mut()?.recv().await
}

/// Allows as many open files as the system does. With the usual 1,024, the connections of clients could leave none for
/// the log.
pub(crate) fn raise_open_files_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let maximum = getrlimit(Resource::Nofile).maximum;
    // `bramah check` reports a limit that is still too low.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
}
