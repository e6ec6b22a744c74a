//! Finds out who else received a signal. If it was sent to the whole process group or to all processes of a
//! service, the command has received it already, and must not get it twice.
//!
//! A terminal, `kill %1` in a shell and `timeout` send signals to a process group; systemd sends them to
//! every process of a unit. So one process in the group does nothing but record signals, and the supervisor,
//! outside the group, records its own. A signal that only one of the two received was sent neither to the
//! group nor to all.

use std::collections::HashMap;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream as Line;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep, timeout};

use super::signals::{ENDING, FORWARDED, Signals, bit};
use crate::cli::ListenArgs;
use crate::command::helpers::tied::exit_with_parent;
use crate::output::Failure;
use crate::platform::own_executable;

/// After this time, the runtime has recorded the signals that the kernel delivered before.
const DELIVERY_DELAY: Duration = Duration::from_millis(1);
/// How long the process in the group may take to answer: it has nothing else to do, but the machine may be
/// busy.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);
/// How long that process may take to start.
const START_LIMIT: Duration = Duration::from_secs(10);
/// Two signals that end processes count as one if they come within this time: `timeout` sends a signal to a
/// process, and then to its group.
const SAME_SIGNAL_WINDOW: Duration = Duration::from_secs(1);
/// Any other signal counts until it is handled, unless the holder has not reported it within this time.
const UNHANDLED_LIMIT: Duration = Duration::from_secs(10);

/// `bramah listen`: answers each byte on standard input with the signals received since the last one.
pub(crate) async fn listen(args: &ListenArgs) -> Result<(), Failure> {
    let broken = |error: std::io::Error| Failure::refused(format!("cannot listen for signals: {error}"));
    let mut signals = Signals::install()?;
    exit_with_parent(args.parent)?;
    let line = Line::from(std::io::stdin().as_fd().try_clone_to_owned().map_err(broken)?);
    line.set_nonblocking(true).map_err(broken)?;
    let mut line = UnixStream::from_std(line).map_err(broken)?;
    let mut question = [0];
    while line.read(&mut question).await.map_err(broken)? > 0 {
        let new_signals = new_signals(&mut signals).await;
        line.write_all(&new_signals.to_le_bytes()).await.map_err(broken)?;
    }
    Ok(())
}

/// A mask of the signals that this process received since the last call.
pub(super) async fn new_signals(signals: &mut Signals) -> u64 {
    sleep(DELIVERY_DELAY).await;
    signals.drain()
}

/// When each signal was last received.
#[derive(Default)]
pub(super) struct ReceivedSignals(HashMap<i32, Instant>);

impl ReceivedSignals {
    pub(super) fn note(&mut self, mask: u64) {
        let now = Instant::now();
        let came = FORWARDED.into_iter().filter(|signal| mask & bit(*signal) != 0);
        self.0.extend(came.map(|signal| (signal.as_raw(), now)));
    }

    pub(super) fn has(&self, signal: Signal) -> bool {
        let counts_for = if ENDING.contains(&signal) { SAME_SIGNAL_WINDOW } else { UNHANDLED_LIMIT };
        self.0.get(&signal.as_raw()).is_some_and(|at| at.elapsed() < counts_for)
    }

    /// Marks a signal as handled, so that the next one counts as new if it does not end processes.
    pub(super) fn mark_handled(&mut self, signal: Signal) {
        if !ENDING.contains(&signal) {
            self.0.remove(&signal.as_raw());
        }
    }
}

/// The process that records the signals of this process group.
pub(super) struct GroupListener {
    pub(super) process: Pid,
    line: UnixStream,
    /// Number of answers that did not arrive in time.
    missing_answers: usize,
    /// The last question was not answered in time, although the process still exists.
    pub(super) is_stopped: bool,
}

impl GroupListener {
    /// Starts it in the present process group, and waits until it records signals. Before that, one would end it.
    pub(super) async fn start() -> std::io::Result<Self> {
        let (ours, theirs) = Line::pair()?;
        let mut command = Command::new(own_executable());
        command.args(["listen", "--parent", &std::process::id().to_string()]);
        command.stdin(Stdio::from(OwnedFd::from(theirs))).stdout(Stdio::null()).stderr(Stdio::null());
        let process = Pid::from_child(&command.spawn()?);
        // This closes our copy of the child's socket, so that we notice if it exits.
        drop(command);
        ours.set_nonblocking(true)?;
        let mut listener =
            Self { process, line: UnixStream::from_std(ours)?, missing_answers: 0, is_stopped: false };
        listener.ask(START_LIMIT).await;
        Ok(listener)
    }

    /// A mask of the signals that the group received since the last call.
    pub(super) async fn new_signals(&mut self) -> u64 {
        self.ask(ANSWER_LIMIT).await
    }

    async fn ask(&mut self, limit: Duration) -> u64 {
        let mut new_signals = 0;
        let answers = async {
            self.line.write_all(&[0]).await?;
            self.missing_answers += 1;
            while self.missing_answers > 0 {
                new_signals |= self.line.read_u64_le().await?;
                self.missing_answers -= 1;
            }
            Ok::<_, std::io::Error>(())
        };
        // If it was killed or stopped together with its group, it cannot answer.
        self.is_stopped = timeout(limit, answers).await.is_err();
        new_signals
    }
}
