//! A helper process that has been started, and waits until the command may run.

use std::io;
use std::process::{Child, Command};
use std::time::Duration;

use rustix::process::{Pid, Signal, getpid};
use tokio::io::AsyncWriteExt;
use tokio::net::UnixStream;
use tokio::signal::unix::{self, SignalKind, signal};
use tokio::time::timeout;

use crate::command::helpers::helper_connection::HelperListener;
use crate::platform::children::{end_of, has_children, send_signal};
use crate::platform::{descendants_beside, spawn_as_inherited};

/// How long a helper that is not needed may take to end.
const END_LIMIT: Duration = Duration::from_secs(1);

pub(crate) struct Launch {
    helper: Child,
    listener: HelperListener,
    may_have_others: bool,
}

impl Launch {
    pub(super) fn spawn(listener: HelperListener, mut helper: Command) -> io::Result<Self> {
        // A shell that became this program by exec may have left children, and process 1 adopts all orphans.
        let may_have_others = has_children() || getpid().is_init();
        Ok(Self { helper: spawn_as_inherited(&mut helper)?, listener, may_have_others })
    }

    pub(super) fn helper(&self) -> Pid {
        Pid::from_child(&self.helper)
    }

    /// `None`: the helper was killed while it waited.
    pub(super) fn if_alive(mut self) -> Option<Self> {
        matches!(self.helper.try_wait(), Ok(None)).then_some(self)
    }

    /// The descendants of this process that do not belong to the command.
    pub(super) fn others(&self) -> Vec<Pid> {
        if self.may_have_others { descendants_beside(&[self.helper()]) } else { Vec::new() }
    }

    pub(super) async fn start(
        self,
        start: &impl serde::Serialize,
        children: &mut unix::Signal,
    ) -> io::Result<UnixStream> {
        let helper = self.helper();
        let mut line = tokio::select! {
            // This comes first: the helper may have connected and ended since.
            biased;
            line = self.listener.answer(helper) => line,
            () = end_of(helper, children) => Err(io::Error::other("the command's helper process has exited")),
        }?;
        // If the helper is gone, reading shows that.
        let _ = line.write_all((serde_json::to_string(start)? + "\n").as_bytes()).await;
        Ok(line)
    }

    /// Waits until the helper has ended, because process 1 of a container may not collect orphans.
    pub(crate) async fn cancel(self) {
        let helper = self.helper();
        drop(self.listener);
        if let Ok(mut children) = signal(SignalKind::child())
            && timeout(END_LIMIT, end_of(helper, &mut children)).await.is_err()
        {
            send_signal(helper, Signal::KILL);
        }
    }
}
