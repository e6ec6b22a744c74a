//! Watches the instances of services, and reports the changes (guarantees ).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bramah_wire::registry::{of_drained_path, of_path};
use futures_util::FutureExt;

use super::scan::{self, Entry, Key, Scope, Table};
use super::snapshot::{Change, Snapshot, Update};
use crate::api::client::Client;
use crate::api::watch::Watch;
use crate::error::Error;
use crate::session::runtime::Runtime;
use crate::session::watch_events::{self, EventKind, WatchEvent};

/// How many events can wait. A whole large service may change at once.
const BUFFER: usize = 32_768;
/// The most instances in one update.
const BATCH: usize = 8_192;

/// Reports all instances of a service, and then the changes, created by
/// [`Registry::watch`](super::Registry::watch).
///
/// Changes that arrive while the watch is reading earlier ones are batched into one update. The watch reads
/// only the changed instances, and reads them concurrently. It reads the whole list again only if events may
/// have been missed.
#[derive(Debug)]
pub struct ServiceWatch {
    client: Client,
    scope: Scope,
    watch: Option<Watch>,
    table: Table,
    snapshot: Snapshot,
    /// The instances that events were about, and that were not read since.
    changed: BTreeMap<Key, LastEvent>,
    /// The newest revision of an event.
    newest_event: u64,
    /// The whole list must be read.
    must_scan: bool,
    /// The whole list was read at least once.
    has_scanned: bool,
    reads: Arc<Counts>,
}

/// The newest event about an instance.
#[derive(Clone, Copy, Debug)]
struct LastEvent {
    revision: u64,
    is_deletion: bool,
    /// One of the events since the last read has drained it, or ended that.
    changes_drain: bool,
}

#[derive(Debug, Default)]
struct Counts {
    listings: AtomicU64,
    instances: AtomicU64,
}

/// What a watch has read from the cell so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reads {
    /// The number of listings.
    pub listings: u64,
    /// The number of instances.
    pub instances: u64,
}

impl ServiceWatch {
    pub(super) async fn begin(client: Client, scope: Scope, from: Option<u64>) -> Result<Self, Error> {
        let watch = Self::watch(&client, &scope, from).await?;
        Ok(Self {
            client,
            scope,
            newest_event: from.unwrap_or(watch.begun_at()),
            watch: Some(watch),
            table: Table::new(),
            snapshot: Snapshot::default(),
            changed: BTreeMap::new(),
            must_scan: from.is_none(),
            has_scanned: false,
            reads: Arc::default(),
        })
    }

    async fn watch(client: &Client, scope: &Scope, from: Option<u64>) -> Result<Watch, Error> {
        let kinds =
            [EventKind::Created, EventKind::ContentsModified, EventKind::Deleted, EventKind::AclChanged];
        let request = client.watch(scope.path()).subtree().kinds(kinds).buffer(BUFFER);
        match from {
            // The changes of one revision may have come in two updates. It does no harm if one comes again.
            Some(revision) => request.after_revision(revision.saturating_sub(1)).await,
            None => request.await,
        }
    }

    /// What this watch has read from the cell so far.
    #[must_use]
    pub fn reads(&self) -> Reads {
        self.reads.now()
    }

    /// Makes the next update a full one.
    pub(super) fn relist(&mut self) {
        self.must_scan = true;
    }

    pub(super) fn runtime(&self) -> &Runtime {
        self.client.runtime()
    }

    pub(super) fn counts(&self) -> impl Fn() -> Reads + Send + Sync + use<> {
        let reads = self.reads.clone();
        move || reads.now()
    }

    /// Returns all instances at first, and then the changes. Cancel-safe. After an error that is
    /// [retryable](Error::is_retryable), the watch continues where it was.
    ///
    /// # Errors
    /// The errors of [`Client::watch`], [`Client::list`] and [`Client::get`].
    pub async fn next(&mut self) -> Result<Update, Error> {
        loop {
            if let Some(update) = self.step().await? {
                return Ok(update);
            }
        }
    }

    /// Waits for events, and reads what they are about. None: no instance has changed.
    async fn step(&mut self) -> Result<Option<Update>, Error> {
        self.take_events().await?;
        if self.must_scan {
            return Ok(Some(Update::Full(self.read_all().await?)));
        }
        let changes = self.read_changed().await?;
        Ok((!changes.is_empty()).then_some(Update::Delta { revision: self.snapshot.revision, changes }))
    }

    /// As [`ServiceWatch::next`], for callers who want the whole state instead of the changes. None: nothing has
    /// changed, and there are no further events.
    pub(super) async fn next_snapshot(&mut self) -> Result<Option<Arc<Snapshot>>, Error> {
        Ok(self.step().await?.map(|_| Arc::new(self.snapshot.clone())))
    }

    /// Takes the events that have come. Waits for one if there is nothing else to do.
    async fn take_events(&mut self) -> Result<(), Error> {
        if self.watch.is_none() {
            let watch = Self::watch(&self.client, &self.scope, None).await?;
            self.take(&WatchEvent::Gap { resume: watch.begun_at() });
            self.watch = Some(watch);
        }
        let result = self.take_events_of_watch().await;
        if result.is_err() {
            // The watch has ended. The next one begins with the whole list.
            self.watch = None;
        }
        result
    }

    async fn take_events_of_watch(&mut self) -> Result<(), Error> {
        let Some(watch) = &mut self.watch else { return Ok(()) };
        let mut events = Vec::new();
        if !self.must_scan && self.changed.is_empty() {
            events.push(watch.next().await?);
        }
        while self.changed.len() + events.len() < BATCH
            && let Some(event) = watch.next().now_or_never()
        {
            events.push(event?);
        }
        events.iter().for_each(|event| self.take(event));
        Ok(())
    }

    fn take(&mut self, event: &WatchEvent) {
        match event {
            WatchEvent::Gap { resume } => {
                // The scan covers the earlier events, whose revisions may be those of another history.
                (self.newest_event, self.must_scan) = (*resume, true);
                self.changed.clear();
            }
            WatchEvent::Happened(event) => {
                self.newest_event = self.newest_event.max(event.revision);
                let drained = of_drained_path(&event.path);
                let Some((service, id)) =
                    drained.or(of_path(&event.path)).filter(|(name, _)| self.scope.holds(name))
                else {
                    return;
                };
                let key = (service.into(), id.into());
                let changes_drain =
                    drained.is_some() || self.changed.get(&key).is_some_and(|last| last.changes_drain);
                let is_deletion = event.change == watch_events::Change::Deleted;
                self.changed.insert(key, LastEvent { revision: event.revision, is_deletion, changes_drain });
            }
        }
    }

    async fn read_all(&mut self) -> Result<Arc<Snapshot>, Error> {
        self.reads.listings.fetch_add(1, Relaxed);
        let scanned = scan::scan(&self.client, &self.scope, &self.table).await?;
        // One listing was counted before it began.
        self.reads.listings.fetch_add(scanned.listings.saturating_sub(1), Relaxed);
        self.reads.instances.fetch_add(scanned.reads, Relaxed);
        self.table = scanned.table;
        // The list contains all changes whose events came before it was read.
        self.snapshot = Snapshot::of(scanned.revision.max(self.newest_event), &self.table);
        (self.must_scan, self.has_scanned) = (false, true);
        Ok(Arc::new(self.snapshot.clone()))
    }

    /// Reads the instances that events were about, unless they were read since.
    async fn read_changed(&mut self) -> Result<Vec<Change>, Error> {
        let newest_event = self.newest_event;
        let mut news: Vec<(Key, Option<Entry>)> = Vec::new();
        let mut unread = Vec::new();
        for (key, last) in &self.changed {
            let known = self.table.get(key).map(|entry| entry.version.1);
            match last.is_deletion {
                _ if last.changes_drain => unread.push((key.clone(), None)),
                // It was read since, and there was a new instance with this id.
                true if known.is_some_and(|known| known > last.revision) => {}
                true => news.push((key.clone(), None)),
                false if known.is_some_and(|known| known >= last.revision) => {}
                false => unread.push((key.clone(), self.table.get(key).map(|entry| entry.is_drained))),
            }
        }
        self.reads.instances.fetch_add(unread.len() as u64, Relaxed);
        news.extend(scan::read(&self.client, unread).await?);
        // Only now, because a read may have failed.
        self.changed.clear();
        self.snapshot.revision = self.snapshot.revision.max(newest_event);
        Ok(news.into_iter().filter_map(|(key, entry)| self.learn(key, entry)).collect())
    }

    /// Takes over what was read of an instance. None: this changes nothing.
    fn learn(&mut self, key: Key, entry: Option<Entry>) -> Option<Change> {
        let (service, id) = key.clone();
        self.snapshot.apply(&service, &id, entry.as_ref());
        let now = entry.as_ref().and_then(|entry| entry.contents.as_ref().ok()).cloned();
        let before = match entry {
            Some(entry) => self.table.insert(key, entry),
            None => self.table.remove(&key),
        };
        let before = before.and_then(|entry| entry.contents.ok());
        match (before, now) {
            (before, Some(now)) => (before.as_ref() != Some(&now)).then_some(Change::Put(now)),
            // After a resumption, updates from before it may have told of an instance that is not known here.
            (before, None) => {
                (before.is_some() || !self.has_scanned).then_some(Change::Removed { service, id })
            }
        }
    }
}

impl Counts {
    fn now(&self) -> Reads {
        Reads { listings: self.listings.load(Relaxed), instances: self.instances.load(Relaxed) }
    }
}
