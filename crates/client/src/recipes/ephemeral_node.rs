//! An ephemeral file that outlives the sessions of its owner.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::api::client::Client;
use crate::ephemeral_file::{DesiredFile, FileStatus, OnConflict, Reconciler};
use crate::error::Error;

/// An ephemeral file that exists as long as its owner wants it; made by [`Client::ephemeral_node`]. The cell deletes
/// it with each session, and the client creates it again in the next one, with its contents. Dropping this deletes
/// the file in the background.
///
/// * If two clients want the same path, the later one has it. The earlier one learns of this by
///   [`EphemeralNodeState::Taken`], leaves the other file alone, and creates its own again once the path is free. The
///   same holds for a file that another client creates between two sessions.
/// * So a process that was started again need not wait until the session of its predecessor has expired.
/// * If somebody deletes the file, the client creates it again.
#[derive(Debug)]
#[must_use = "dropping it removes the node"]
pub struct EphemeralNode {
    client: Client,
    path: Arc<str>,
    desired: watch::Sender<DesiredFile<()>>,
    state: watch::Receiver<EphemeralNodeState>,
    task: Option<JoinHandle<()>>,
}

/// The state of an [`EphemeralNode`], as far as its client knows.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum EphemeralNodeState {
    /// The file is in the cell, with its contents.
    Present {
        /// The session to which it belongs.
        session: u64,
    },
    /// The session expired, somebody deleted the file, or the client cannot reach the cell. The file may not exist
    /// now. The client creates it again as soon as possible.
    Away {
        /// The last error.
        error: Error,
    },
    /// Another client has a node at the path. This client creates its own again once the path is free.
    Taken {
        /// Describes the other node.
        error: Error,
    },
    /// The cell refuses the file, and the client has given up.
    Refused {
        /// Why the cell refuses it.
        error: Error,
    },
    /// The owner has removed the file, or the client was closed.
    Ended,
}

impl From<FileStatus> for EphemeralNodeState {
    fn from(status: FileStatus) -> Self {
        match status {
            FileStatus::Present { session } => Self::Present { session },
            FileStatus::Away { error } => Self::Away { error },
            FileStatus::Replaced { error } => Self::Taken { error },
            FileStatus::Refused { error } => Self::Refused { error },
            // With `OnConflict::Recreate` a file is never `Removed`.
            FileStatus::Removed | FileStatus::Ended => Self::Ended,
        }
    }
}

impl Client {
    /// Keeps an ephemeral file with these contents at `path`, across sessions, until you drop what this returns.
    ///
    /// ```no_run
    /// # async fn example(client: bramah_client::Client) -> Result<(), bramah_client::Error> {
    /// let here = client.ephemeral_node("/members/node-1", "10.0.0.7:8080").await?;
    /// println!("{:?}", here.state());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::AlreadyExists`] if there is a file that is not ephemeral; as [`Client::open`].
    pub async fn ephemeral_node(
        &self,
        path: impl Into<String>,
        contents: impl Into<Bytes>,
    ) -> Result<EphemeralNode, Error> {
        let (client, path) = (self.clone(), Arc::from(path.into()));
        let first = DesiredFile { value: (), contents: contents.into(), ended: false };
        let (desired, receiver) = watch::channel(first);
        let (task, state) =
            Reconciler::begin(self.clone(), Arc::clone(&path), OnConflict::Recreate, receiver).await?;
        let task = Some(client.runtime().spawn(task));
        Ok(EphemeralNode { client, path, desired, state, task })
    }
}

impl EphemeralNode {
    /// The path of the file.
    #[must_use]
    pub fn path(&self) -> &str {
        &self.path
    }

    /// The current state.
    #[must_use]
    pub fn state(&self) -> EphemeralNodeState {
        self.state.borrow().clone()
    }

    /// Waits until the condition holds, and returns the state. It also returns when the state can no longer change,
    /// so check the result. Cancel-safe.
    pub async fn wait_for(&self, condition: impl FnMut(&EphemeralNodeState) -> bool) -> EphemeralNodeState {
        let mut state = self.state.clone();
        match state.wait_for(condition).await {
            Ok(state) => state.clone(),
            Err(_) => self.state(),
        }
    }

    /// Sets the contents. The client writes them as soon as it reaches the cell.
    pub fn set_contents(&self, contents: impl Into<Bytes>) {
        let contents = contents.into();
        self.desired.send_if_modified(|desired| {
            let is_new = desired.contents != contents;
            desired.contents = contents;
            is_new
        });
    }

    /// Deletes the file, and waits until this is done, for the client's deadline at most. This never fails: if no
    /// answer comes, the client deletes the file in the background, or it ends with the session.
    pub async fn remove(mut self) {
        self.end();
        let deadline = self.client.deadline();
        if let Some(task) = self.task.take() {
            let _ = self.client.runtime().run(async { timeout(deadline, task).await }).await;
        }
    }

    fn end(&self) {
        self.desired.send_modify(|desired| desired.ended = true);
    }
}

impl Drop for EphemeralNode {
    fn drop(&mut self) {
        self.end();
    }
}
