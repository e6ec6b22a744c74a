//! A local copy of a subtree that stays current.

// Each module uses only those above it.
mod tree;

mod reading;
mod shared;

mod updater;

use std::future::IntoFuture;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::RwLock;
use tokio::sync::{broadcast, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use self::reading::Limits;
use self::shared::{Activity, CacheState, Shared};
pub use self::tree::{CachedNode, Tree, TreeChange};
use self::updater::Updater;
use crate::api::client::Client;
use crate::error::Error;
use crate::session::calls::FOREVER;
use crate::session::events::SessionState;
use crate::session::inbox::WatchCheckpoint;

/// The limits and the period by default.
const NODES: usize = 100_000;
const BYTES: u64 = 64 << 20;
const LIST_EVERY: Duration = Duration::from_secs(300);
/// How many changes can wait for a reader.
const CHANGES: usize = 1_024;

/// A request for a [`TreeCache`], created by [`Client::tree_cache`]. Await it to load the initial copy.
#[derive(Clone, Debug)]
#[must_use = "the copy is made when this is awaited"]
pub struct TreeCacheRequest {
    client: Client,
    path: String,
    limits: Limits,
    list_every: Duration,
}

/// A local copy of a subtree and its contents that is kept up to date, created by [`Client::tree_cache`].
/// Reads do not contact the cell. Clones share the copy, which is updated until the last clone is dropped.
///
/// * The copy never reverts to an older state. Every change reaches it unless a later change supersedes it,
///   even across lost connections, leader changes and expired sessions.
/// * Each node is consistent in itself. Two nodes may reflect different points in time, even if one
///   transaction wrote both.
/// * [`TreeCache::state`] says how current the copy is. [`TreeCache::current`] waits until it contains all
///   changes that were acknowledged before the call. If the client cannot reach the cell, the copy keeps the
///   last known state.
/// * For nodes that the client may not read, the copy contains only the kind. A change to an ACL file can
///   reveal or hide nodes without an event. The copy picks this up within five minutes, or the [configured
///   interval](TreeCacheRequest::list_every).
#[derive(Clone)]
#[must_use = "dropping it ends the copy"]
pub struct TreeCache {
    root: Arc<str>,
    client: Client,
    shared: Arc<Shared>,
    _task: Arc<Task>,
}

struct Task {
    running: JoinHandle<()>,
    shared: Arc<Shared>,
}

impl Drop for Task {
    fn drop(&mut self) {
        self.running.abort();
        self.shared.end(Error::closed(false));
    }
}

/// How current a [`TreeCache`] is.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TreeState {
    /// The copy contains all changes that the cell has reported, and the watch works.
    Current,
    /// Nodes have changed, or may have changed, and the client is reading them.
    Behind {
        /// The error of the last attempt, if it failed. The client retries.
        error: Option<Error>,
    },
    /// The client is not connected, or has not heard from the cell for so long that its session is in jeopardy.
    Disconnected,
    /// The session has ended, and there is no new one yet.
    SessionLost,
    /// The subtree has outgrown the size limit. The copy keeps its previous state.
    TooLarge {
        /// The error, which states the size and the limit.
        error: Error,
    },
    /// The client was closed, and no longer updates the copy.
    Ended,
}

impl Client {
    /// Copies the node at `path` and all nodes below it, and keeps the copy current. The node need not exist.
    ///
    /// ```no_run
    /// # async fn example(client: bramah_client::Client) -> Result<(), bramah_client::Error> {
    /// let config = client.tree_cache("/config").await?;
    /// if let Some(colour) = config.tree().get("/config/colour") {
    ///     println!("{} bytes, generation {}", colour.contents.len(), colour.stat.content_generation);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The errors of [`Client::watch`], [`Client::list`] and [`Client::get`]; [`Error::TooLarge`] if the
    /// subtree exceeds the size limit.
    pub fn tree_cache(&self, path: impl Into<String>) -> TreeCacheRequest {
        let limits = Limits { nodes: NODES, bytes: BYTES };
        TreeCacheRequest { client: self.clone(), path: path.into(), limits, list_every: LIST_EVERY }
    }
}

impl TreeCacheRequest {
    /// Sets the maximum number of nodes in the copy. Default: 100,000.
    pub fn max_nodes(mut self, nodes: usize) -> Self {
        self.limits.nodes = nodes;
        self
    }

    /// Sets the maximum total size of paths and contents, in bytes. Default: 64 MiB.
    pub fn max_bytes(mut self, bytes: u64) -> Self {
        self.limits.bytes = bytes;
        self
    }

    /// Sets how often the client lists all directories again, even without an event. Default: every 5
    /// minutes.
    pub fn list_every(mut self, period: Duration) -> Self {
        // Tokio's clock cannot reach the longest `Duration`, which some use for "never".
        self.list_every = period.clamp(Duration::from_millis(10), FOREVER);
        self
    }

    async fn begin(self) -> Result<TreeCache, Error> {
        let Self { client, path, limits, list_every } = self;
        let known = CacheState {
            tree: Arc::default(),
            activity: Activity::Reading,
            checkpoint: None,
            changes: Some(broadcast::channel(CHANGES).0),
        };
        let shared = Arc::new(Shared {
            known: RwLock::new(known),
            requested: watch::Sender::new(0),
            completed: watch::Sender::new((0, None)),
        });
        let root: Arc<str> = client.canonical(&path).into();
        let updater =
            Updater::begin(client.clone(), root.clone(), limits, list_every, shared.clone()).await?;
        let task = Task { running: client.runtime().spawn(updater.run()), shared: shared.clone() };
        Ok(TreeCache { root, client, shared, _task: Arc::new(task) })
    }
}

impl IntoFuture for TreeCacheRequest {
    type Output = Result<TreeCache, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.begin())
    }
}

impl TreeCache {
    /// The current copy.
    #[must_use]
    pub fn tree(&self) -> Arc<Tree> {
        self.shared.tree()
    }

    /// How current the copy is.
    #[must_use]
    pub fn state(&self) -> TreeState {
        let known = self.shared.known.read();
        match &known.activity {
            Activity::Ended => return TreeState::Ended,
            Activity::Failed(error @ Error::TooLarge { .. }) => {
                return TreeState::TooLarge { error: error.clone() };
            }
            _ => {}
        }
        match self.client.known_session_for(&self.root).session() {
            None => return TreeState::SessionLost,
            Some(session) if !session.connected || session.state == SessionState::Jeopardy => {
                return TreeState::Disconnected;
            }
            Some(_) => {}
        }
        match &known.activity {
            Activity::Idle if known.checkpoint.as_ref().is_some_and(WatchCheckpoint::is_current) => {
                TreeState::Current
            }
            Activity::Failed(error) => TreeState::Behind { error: Some(error.clone()) },
            _ => TreeState::Behind { error: None },
        }
    }

    /// Waits until the copy contains all changes that were acknowledged before this call, and returns it.
    /// This lists all directories, and concurrent callers share one listing. Cancel-safe.
    ///
    /// # Errors
    /// [`Error::DeadlineExceeded`] if this takes longer than the client's deadline; [`Error::TooLarge`];
    /// [`Error::Closed`].
    pub async fn current(&self) -> Result<Arc<Tree>, Error> {
        let mut wanted = 0;
        self.shared.requested.send_modify(|requested| {
            *requested += 1;
            wanted = *requested;
        });
        let mut completed = self.shared.completed.subscribe();
        let allowed = self.client.deadline();
        let waiting = async {
            let answer = timeout(allowed, completed.wait_for(|(done, _)| *done >= wanted)).await;
            answer.map(|answer| answer.map(|answer| answer.1.clone()))
        };
        let failed = match self.client.runtime().run(waiting).await {
            Ok(Ok(failed)) => failed,
            Ok(Err(_)) => Some(Error::closed(false)),
            Err(_) => Some(self.late(allowed)),
        };
        failed.map_or_else(|| Ok(self.tree()), Err)
    }

    fn late(&self, allowed: Duration) -> Error {
        let why = match &self.shared.known.read().activity {
            Activity::Failed(error) => format!(": {error}"),
            _ => String::new(),
        };
        let message = format!("the copy could not be updated within {} s{why}", allowed.as_secs_f64());
        Error::DeadlineExceeded { message, may_have_been_done: false }
    }

    /// Reports the whole copy, and then each change, in the order in which they reach the copy.
    #[must_use]
    pub fn changes(&self) -> TreeChanges {
        TreeChanges { shared: self.shared.clone(), receiver: None }
    }
}

impl std::fmt::Debug for TreeCache {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let nodes = self.tree().len();
        let state = self.state();
        formatter.debug_struct("TreeCache").field("nodes", &nodes).field("state", &state).finish()
    }
}

/// Reports the changes of a copy, created by [`TreeCache::changes`].
pub struct TreeChanges {
    shared: Arc<Shared>,
    receiver: Option<broadcast::Receiver<TreeChange>>,
}

impl TreeChanges {
    /// Waits for the next change; `None` if the copy has ended. A reader that falls behind by more than 1,024 changes
    /// gets [the whole copy](TreeChange::Anew) instead. Cancel-safe.
    pub async fn next(&mut self) -> Option<TreeChange> {
        if let Some(receiver) = &mut self.receiver {
            match receiver.recv().await {
                Ok(change) => return Some(change),
                Err(broadcast::error::RecvError::Lagged(_)) => {}
                Err(broadcast::error::RecvError::Closed) => return None,
            }
        }
        let known = self.shared.known.read();
        self.receiver = Some(known.changes.as_ref()?.subscribe());
        Some(TreeChange::Anew(known.tree.clone()))
    }
}

impl std::fmt::Debug for TreeChanges {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("TreeChanges").finish_non_exhaustive()
    }
}
