//! A supervisor that has been started, and waits until its command may run.

use std::io;
use std::process::{Child, Command};
use std::time::Duration;

use rustix::process::{Pid, Signal, getpid};
use tokio::io::AsyncWriteExt;
use tokio::net::UnixStream;
use tokio::signal::unix::{self, SignalKind, signal};
use tokio::time::timeout;

use super::connection::SupervisorListener;
use super::messages::Start;
use super::processes::{descendants_beside, end_of, has_children, send_signal};

/// How long a supervisor that is not needed may take to end.
const END_LIMIT: Duration = Duration::from_secs(1);

pub(crate) struct Launch {
    supervisor: Child,
    listener: SupervisorListener,
    may_have_others: bool,
}

impl Launch {
    pub(super) fn spawn(listener: SupervisorListener, mut supervisor: Command) -> io::Result<Self> {
        // A shell that became this program by exec may have left children, and process 1 adopts all orphans.
        let may_have_others = has_children() || getpid().is_init();
        Ok(Self { supervisor: supervisor.spawn()?, listener, may_have_others })
    }

    pub(super) fn supervisor(&self) -> Pid {
        Pid::from_child(&self.supervisor)
    }

    /// `None`: the supervisor was killed while it waited.
    pub(super) fn if_alive(mut self) -> Option<Self> {
        matches!(self.supervisor.try_wait(), Ok(None)).then_some(self)
    }

    /// The descendants of this process that do not belong to the command.
    pub(super) fn others(&self) -> Vec<Pid> {
        if self.may_have_others { descendants_beside(&[self.supervisor()]) } else { Vec::new() }
    }

    pub(super) async fn start(self, start: &Start, children: &mut unix::Signal) -> io::Result<UnixStream> {
        let supervisor = self.supervisor();
        let mut line = tokio::select! {
            // This comes first: the supervisor may have connected and ended since.
            biased;
            line = self.listener.answer(supervisor) => line,
            () = end_of(supervisor, children) => Err(io::Error::other("the command's supervisor process has exited")),
        }?;
        // If the supervisor is gone, reading shows that.
        let _ = line.write_all((serde_json::to_string(start)? + "\n").as_bytes()).await;
        Ok(line)
    }

    /// Waits until the supervisor has ended, because process 1 of a container may not collect orphans.
    pub(crate) async fn cancel(self) {
        let supervisor = self.supervisor();
        drop(self.listener);
        if let Ok(mut children) = signal(SignalKind::child())
            && timeout(END_LIMIT, end_of(supervisor, &mut children)).await.is_err()
        {
            send_signal(supervisor, Signal::KILL);
        }
    }
}
