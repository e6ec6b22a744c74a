//! Always has the newest list of instances.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tracing::{debug, warn};

use super::snapshot::Snapshot;
use super::watching::{Reads, ServiceWatch};
use crate::error::Error;
use crate::session::runtime::Runtime;

/// The first and the longest pause after an error. It doubles each time.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);

/// Keeps an up-to-date snapshot of the instances, created by [`Registry::follow`](super::Registry::follow).
/// Clones share one background task, which stops when the last clone is dropped.
///
/// While the client cannot reach the cell, the follower keeps the last snapshot. It catches up when the cell
/// is reachable again.
#[derive(Clone)]
pub struct Follower {
    snapshots: watch::Receiver<Arc<Snapshot>>,
    trouble: watch::Receiver<Option<Error>>,
    task: Arc<Task>,
    /// The runtime of the client.
    pub(super) runtime: Runtime,
}

struct Task {
    handle: JoinHandle<()>,
    relist: Arc<Notify>,
    reads: Box<dyn Fn() -> Reads + Send + Sync>,
}

impl Drop for Task {
    fn drop(&mut self) {
        self.handle.abort();
    }
}

impl Follower {
    pub(super) fn begin(mut watch: ServiceWatch) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(async move {
            let first = loop {
                if let Some(first) = watch.next_snapshot().await? {
                    break first;
                }
            };
            let (sender, snapshots) = watch::channel(first);
            let (trouble_sender, trouble) = watch::channel(None);
            let reads = Box::new(watch.counts());
            let runtime = watch.runtime().clone();
            let relist = Arc::<Notify>::default();
            let handle = runtime.spawn(follow(watch, sender, trouble_sender, Arc::clone(&relist)));
            Ok(Self { snapshots, trouble, task: Arc::new(Task { handle, relist, reads }), runtime })
        })
    }

    /// The newest snapshot.
    #[must_use]
    pub fn snapshot(&self) -> Arc<Snapshot> {
        self.snapshots.borrow().clone()
    }

    /// A channel with the newest snapshot. It gets no more snapshots once the follower and its clones are dropped.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Arc<Snapshot>> {
        self.snapshots.clone()
    }

    /// Waits for a snapshot that this follower has not returned yet; `None` if the client was closed. Cancel-safe.
    pub async fn changed(&mut self) -> Option<Arc<Snapshot>> {
        self.snapshots.changed().await.ok()?;
        Some(self.snapshots.borrow_and_update().clone())
    }

    /// The error that may have left the snapshot stale, or `None` if there has been no error since it was
    /// read.
    #[must_use]
    pub fn trouble(&self) -> Option<Error> {
        self.trouble.borrow().clone()
    }

    /// Has the follower list the services again, and read the instances that differ. No event tells it when a changed file in `/acl`
    /// lets it read more or less.
    pub fn relist(&self) {
        self.task.relist.notify_one();
    }

    /// What the follower has read from the cell so far.
    #[must_use]
    pub fn reads(&self) -> Reads {
        (self.task.reads)()
    }
}

impl std::fmt::Debug for Follower {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Follower")
            .field("revision", &self.snapshot().revision)
            .finish_non_exhaustive()
    }
}

async fn follow(
    mut watch: ServiceWatch,
    snapshots: watch::Sender<Arc<Snapshot>>,
    trouble: watch::Sender<Option<Error>>,
    relist: Arc<Notify>,
) {
    let mut pause = FIRST_PAUSE;
    loop {
        let next = tokio::select! {
            biased;
            next = watch.next_snapshot() => next,
            () = relist.notified() => {
                watch.relist();
                continue;
            }
        };
        match next {
            Ok(snapshot) => {
                if let Some(snapshot) = snapshot {
                    snapshots.send_replace(snapshot);
                }
                pause = FIRST_PAUSE;
                trouble.send_if_modified(|trouble| trouble.take().is_some());
            }
            Err(Error::Closed { .. }) => {
                debug!("the client was closed and no longer follows services");
                return;
            }
            Err(error) => {
                warn!(%error, "cannot follow services now; keeping the last known instances, and trying again");
                trouble.send_replace(Some(error));
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(LONGEST_PAUSE);
            }
        }
    }
}
