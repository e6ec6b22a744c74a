//! The task that keeps a copy current. It reads the nodes that events are about, and lists everything again if events
//! may be missing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{debug, warn};

use super::reading::{self, Limits};
use super::shared::{Activity, Shared};
use super::tree::{CachedNode, Tree};
use crate::api::client::Client;
use crate::api::watch::Watch;
use crate::error::Error;
use crate::node::Kind;
use crate::session::watch_events::{Change, Event, WatchEvent};

/// How many events can wait. A whole large directory may change at once.
const BUFFER: usize = 32_768;
/// The most changed nodes that are read before the copy shows them.
const BATCH: usize = 4_096;
/// The first and the longest pause after an error. It doubles each time.
const PAUSE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(5));

/// The newest event about a node.
#[derive(Clone, Copy, Debug)]
struct LastEvent {
    revision: u64,
    is_deletion: bool,
    kind: Kind,
}

pub(super) struct Updater {
    client: Client,
    root: Arc<str>,
    limits: Limits,
    /// How often everything is listed without a reason. This finds changes that no event reports, such as an ACL that
    /// hides a node.
    list_every: Duration,
    shared: Arc<Shared>,
    requested: watch::Receiver<u64>,
    watch: Option<Watch>,
    /// The nodes that events were about, and that were not read since.
    changed: BTreeMap<Arc<str>, LastEvent>,
    /// Everything must be listed.
    must_list: bool,
    /// When everything was listed last.
    listed: Instant,
}

impl Updater {
    /// Makes the first copy.
    pub(super) async fn begin(
        client: Client,
        root: Arc<str>,
        limits: Limits,
        list_every: Duration,
        shared: Arc<Shared>,
    ) -> Result<Self, Error> {
        let requested = shared.requested.subscribe();
        let listed = Instant::now();
        let mut updater = Self {
            client,
            root,
            limits,
            list_every,
            shared,
            requested,
            watch: None,
            changed: BTreeMap::new(),
            must_list: true,
            listed,
        };
        updater.step().await?;
        Ok(updater)
    }

    pub(super) async fn run(mut self) {
        let mut pause = PAUSE.0;
        loop {
            let error = match self.step().await {
                Ok(()) => {
                    pause = PAUSE.0;
                    continue;
                }
                Err(error) => error,
            };
            if let Error::Closed { .. } = error {
                debug!(root = %self.root, "the client was closed, so the copy is no longer updated");
                return self.shared.end(error);
            }
            warn!(root = %self.root, %error, "cannot update the copy now; keeping the last known state, and trying again");
            self.shared.set_activity(Activity::Failed(error));
            tokio::select! {
                () = sleep(pause) => pause = (pause * 2).min(PAUSE.1),
                _ = self.requested.changed() => self.must_list = true,
            }
        }
    }

    /// Waits until there is something to do, and does it.
    async fn step(&mut self) -> Result<(), Error> {
        self.take_events().await?;
        if self.must_list { self.read_all().await } else { self.read_changed().await }
    }

    async fn take_events(&mut self) -> Result<(), Error> {
        // A watch that fails has ended, and is not put back. The next one begins with a listing.
        let mut watch = match self.watch.take() {
            Some(watch) => watch,
            None => {
                self.must_list = true;
                self.client.watch(&*self.root).subtree().buffer(BUFFER).await?
            }
        };
        if !self.must_list && self.changed.is_empty() {
            let interruptions = self.shared.known_interruptions();
            tokio::select! {
                () = watch.ready(interruptions) => {}
                _ = self.requested.changed() => self.must_list = true,
                () = sleep_until(self.listed + self.list_every) => self.must_list = true,
            }
        }
        while self.changed.len() < BATCH && watch.is_ready() {
            // Before the event is taken out, so that the copy never seems to be current without it.
            self.shared.set_behind();
            let Some(event) = watch.next().now_or_never() else { break };
            self.take_event(event?);
        }
        // Events of a time without a connection come later, and nothing says when all of them have come.
        self.must_list |= watch.interruptions() != self.shared.known_interruptions();
        self.watch = Some(watch);
        Ok(())
    }

    fn take_event(&mut self, event: WatchEvent) {
        match event {
            WatchEvent::Gap { .. } => {
                // The listing covers them. After a change of mounts, their revisions could delete newer nodes.
                self.changed.retain(|_, last| !last.is_deletion);
                self.must_list = true;
            }
            WatchEvent::Happened(event) => self.note_change(&event),
        }
    }

    fn note_change(&mut self, event: &Event) {
        let Event { revision, ref path, ref change } = *event;
        let known = self.shared.tree().get(path).map(|node| node.stat.kind);
        let (is_deletion, kind) = match *change {
            Change::Created { kind } => (false, kind),
            Change::Deleted => (true, Kind::Unknown),
            Change::CounterChanged { .. } => (false, Kind::Counter),
            Change::ContentsModified { .. } => (false, Kind::File),
            Change::AclChanged { .. } => {
                // This client may now be allowed to read what is in the directory.
                self.must_list |= !matches!(known, Some(Kind::File | Kind::Counter));
                (false, known.unwrap_or(Kind::Unknown))
            }
            _ => return,
        };
        if matches!(change, Change::Created { .. } | Change::Deleted)
            && let Some(parent) = parent_within(path, &self.root)
        {
            // The parent's number of children has changed.
            let first = LastEvent { revision, is_deletion: false, kind: Kind::Directory };
            let last = self.changed.entry(parent.into()).or_insert(first);
            // If the parent itself was deleted, that is still what counts.
            last.revision = if last.is_deletion { last.revision } else { revision };
        }
        self.changed.insert(path.as_str().into(), LastEvent { revision, is_deletion, kind });
    }

    async fn read_all(&mut self) -> Result<(), Error> {
        let requested = *self.requested.borrow_and_update();
        let interruptions = self.watch.as_ref().map_or(0, Watch::interruptions);
        let read = reading::read_all(&self.client, &self.root, self.limits, &self.shared.tree()).await;
        if let Err(error @ Error::TooLarge { .. }) = &read {
            self.shared.complete(requested, Some(error.clone()));
        }
        let tree = read?;
        (self.must_list, self.listed) = (false, Instant::now());
        let is_current = self.changed.is_empty();
        let checkpoint = self.watch.as_ref().map(|watch| watch.checkpoint(interruptions));
        self.shared.replace(tree, checkpoint, is_current);
        self.shared.complete(requested, None);
        Ok(())
    }

    /// Reads the nodes that events were about, unless they were read since.
    async fn read_changed(&mut self) -> Result<(), Error> {
        let tree = self.shared.tree();
        let mut gone = Vec::new();
        let mut unread = Vec::new();
        for (path, last) in &self.changed {
            match tree.get(path).map(|known| known.seen) {
                // The children of a mount have the revisions of other cells.
                _ if last.kind == Kind::Directory && self.client.cells.has_others() => {
                    unread.push((path.clone(), last.kind))
                }
                // The node was read since. After a deletion this is a later node with the same name.
                Some(seen) if seen > last.revision || (seen == last.revision && !last.is_deletion) => {}
                // One transaction has deleted the node and created another one.
                Some(seen) if seen == last.revision => unread.push((path.clone(), last.kind)),
                Some(_) if last.is_deletion => gone.extend(with_all_below(&tree, path, last.revision)),
                None if last.is_deletion => {}
                _ => unread.push((path.clone(), last.kind)),
            }
        }
        let read = reading::read(&self.client, &self.root, self.limits, unread).await;
        // A listing finds out how large the subtree is, without reading all of it.
        self.must_list |= matches!(read, Err(Error::TooLarge { .. }));
        let mut read_nodes: BTreeMap<Arc<str>, Option<CachedNode>> =
            gone.into_iter().map(|path| (path, None)).collect();
        read_nodes.extend(read?);
        self.check_size(&tree, &read_nodes)?;
        drop(tree);
        // Only now, because a read may have failed.
        self.changed.clear();
        self.shared.apply(read_nodes);
        Ok(())
    }

    fn check_size(
        &mut self,
        tree: &Tree,
        read_nodes: &BTreeMap<Arc<str>, Option<CachedNode>>,
    ) -> Result<(), Error> {
        let mut nodes = tree.len() as u64;
        let mut bytes = tree.bytes();
        for (path, node) in read_nodes {
            // Added first, so that no difference is less than 0.
            if let Some(node) = node {
                (nodes, bytes) = (nodes + 1, bytes + node.bytes());
            }
            if let Some(before) = tree.get(path) {
                (nodes, bytes) = (nodes - 1, bytes - before.bytes());
            }
        }
        let checked = self.limits.check(&self.root, nodes, bytes);
        // As in `read_changed`.
        self.must_list |= checked.is_err();
        checked
    }
}

/// The deleted node, and all nodes below it. Hidden nodes disappear without an event. Nodes that were seen after that
/// revision were created since.
fn with_all_below(tree: &Tree, path: &Arc<str>, revision: u64) -> Vec<Arc<str>> {
    let below = tree.below(path).filter(|node| node.seen < revision).map(|node| node.path.clone());
    std::iter::once(path.clone()).chain(below).collect()
}

fn parent_within<'a>(path: &'a str, root: &str) -> Option<&'a str> {
    let (parent, _) = path.rsplit_once('/').filter(|_| path != root)?;
    Some(if parent.is_empty() { "/" } else { parent })
}
