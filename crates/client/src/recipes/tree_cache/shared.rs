//! What the task of a copy shares with the readers.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::RwLock;
use tokio::sync::{broadcast, watch};

use super::tree::{CachedNode, Tree, TreeChange};
use crate::error::Error;
use crate::session::inbox::WatchCheckpoint;

/// What the task is doing.
#[derive(Debug)]
pub(super) enum Activity {
    /// It waits for events.
    Idle,
    Reading,
    Failed(Error),
    Ended,
}

pub(super) struct CacheState {
    pub(super) tree: Arc<Tree>,
    pub(super) activity: Activity,
    /// The watch, as it was when everything was listed last.
    pub(super) checkpoint: Option<WatchCheckpoint>,
    /// None: the copy has ended.
    pub(super) changes: Option<broadcast::Sender<TreeChange>>,
}

pub(super) struct Shared {
    pub(super) known: RwLock<CacheState>,
    /// How many requests there were to list everything.
    pub(super) requested: watch::Sender<u64>,
    /// How many of these requests are done, and the error of the last ones, if they failed.
    pub(super) completed: watch::Sender<(u64, Option<Error>)>,
}

impl Shared {
    pub(super) fn tree(&self) -> Arc<Tree> {
        self.known.read().tree.clone()
    }

    /// How often the watch had been interrupted when everything was listed last.
    pub(super) fn known_interruptions(&self) -> u64 {
        self.known.read().checkpoint.as_ref().map_or(0, WatchCheckpoint::interruptions)
    }

    pub(super) fn set_activity(&self, activity: Activity) {
        self.known.write().activity = activity;
    }

    /// There is an event that the copy does not show yet.
    pub(super) fn set_behind(&self) {
        let mut known = self.known.write();
        if let Activity::Idle = known.activity {
            known.activity = Activity::Reading;
        }
    }

    /// Replaces the whole copy. `is_current`: there are no events about later changes.
    pub(super) fn replace(&self, tree: Tree, checkpoint: Option<WatchCheckpoint>, is_current: bool) {
        let mut known = self.known.write();
        let changes = known.tree.changes_to(&tree);
        (known.tree, known.checkpoint) = (Arc::new(tree), checkpoint);
        known.activity = if is_current { Activity::Idle } else { Activity::Reading };
        known.tell(changes);
    }

    /// Takes over nodes that were read; `None` if the node is gone.
    pub(super) fn apply(&self, nodes: BTreeMap<Arc<str>, Option<CachedNode>>) {
        let mut known = self.known.write();
        let mut changes = Vec::new();
        let tree = Arc::make_mut(&mut known.tree);
        for (path, node) in nodes {
            match node {
                Some(node) => tree.put(Arc::new(node), &mut changes),
                None => tree.remove(&path, &mut changes),
            }
        }
        known.activity = Activity::Idle;
        known.tell(changes);
    }

    pub(super) fn complete(&self, requested: u64, error: Option<Error>) {
        self.completed.send_replace((requested, error));
    }

    pub(super) fn end(&self, error: Error) {
        let mut known = self.known.write();
        (known.activity, known.changes) = (Activity::Ended, None);
        drop(known);
        self.complete(u64::MAX, Some(error));
    }
}

impl CacheState {
    fn tell(&self, changes: Vec<TreeChange>) {
        if let Some(sender) = &self.changes {
            // This fails if there are no readers.
            changes.into_iter().for_each(|change| drop(sender.send(change)));
        }
    }
}
