//! An ephemeral file that outlives the sessions of its owner.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::api::client::Client;
use crate::ephemeral_file::{DesiredFile, FileStatus, OnConflict, Reconciler};
use crate::error::Error;

/// An ephemeral file that is kept across sessions, created by [`Client::ephemeral_node`]. The cell deletes
/// the file when a session ends, and the client recreates it with its contents in the next session. Dropping
/// this value deletes the file in the background.
///
/// * If two clients claim the same path, the later one wins. The earlier client reports
///   [`EphemeralNodeState::Taken`], leaves the other file alone, and recreates its own once the path is free.
///   The same applies if another client creates the file between two sessions.
/// * A restarted process therefore need not wait for its predecessor's session to expire.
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
    /// Keeps an ephemeral file with these contents at `path`, across sessions, until you drop the returned
    /// value.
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
    /// [`Error::AlreadyExists`] if there is a file that is not ephemeral; the errors of [`Client::open`].
    pub async fn ephemeral_node(
        &self,
        path: impl Into<String>,
        contents: impl Into<Bytes>,
    ) -> Result<EphemeralNode, Error> {
        EphemeralNode::begin(self.clone(), Arc::from(path.into()), contents.into()).await
    }
}

impl EphemeralNode {
    fn begin(client: Client, path: Arc<str>, contents: Bytes) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(async move {
            let first = DesiredFile { value: (), contents, must_replace: false, ended: false };
            let (desired, receiver) = watch::channel(first);
            let (task, state) =
                Reconciler::begin(client.clone(), Arc::clone(&path), OnConflict::Recreate, receiver).await?;
            let task = Some(client.runtime().spawn(task));
            Ok(EphemeralNode { client, path, desired, state, task })
        })
    }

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

    /// Deletes the file, and waits up to the client's deadline for that to finish. This never fails. If there
    /// is no response, the client deletes the file in the background, or the file ends with the session.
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
