//! The watches of one client, and what waits to be sent for them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::Waker;

use bramah_machine::keyspace::{KeyRange, Store, Version};
use bramah_machine::planted::{self, Bug};
use bramah_server_front::admission::{Charge, NoMemory, Share};

use super::index::is_other;
use super::message::{Content, Event, Message, NO_WATCH};

/// How much memory the events in the queues of a stream may keep. Beyond this its watches fall behind.
const QUEUED_BYTES: u64 = 16 << 20;

/// The charge for the queues of a stream changes in steps of this size. The first one is part of the cost of its call.
const QUEUE_STEP_BYTES: u64 = 4 << 10;

/// The memory of a watch without its range, also in the index.
const WATCH_BYTES: usize = 384;

/// A message takes further revisions until it has this size. Many clients accept no more than 4 MiB.
const MESSAGE_BYTES: u64 = 512 << 10;

/// How much of the history one step of a watch that is behind looks at, in versions.
const SCANNED_AT_ONCE: usize = 4_096;

/// What a client wants to watch.
#[derive(Clone, Debug, Default)]
pub(crate) struct WatchOptions {
    pub(crate) range: KeyRange,
    /// The first revision; 0 for the next one.
    pub(crate) start: i64,
    pub(crate) without_puts: bool,
    pub(crate) without_deletions: bool,
    pub(crate) with_previous: bool,
    pub(crate) in_fragments: bool,
    pub(crate) with_progress: bool,
}

pub(super) struct Watch {
    pub(super) options: WatchOptions,
    /// No event before this revision is wanted. If the watch is behind, it continues here.
    next: i64,
    is_live: bool,
    queue: VecDeque<Arc<Event>>,
    /// Whether it had events since progress was last due.
    had_events: bool,
}

impl Watch {
    fn passes_filters(&self, version: &Version) -> bool {
        if version.is_deletion() { !self.options.without_deletions } else { !self.options.without_puts }
    }

    /// Whether progress up to a revision may be told. A client resumes after it, so it must not be before the start.
    fn has_reached(&self, revision: i64) -> bool {
        self.is_live && self.options.start <= revision && self.next <= revision + 1
    }

    fn message(&mut self, watch: i64, revision: i64, events: Vec<Arc<Event>>) -> Message {
        self.had_events = true;
        let WatchOptions { with_previous, in_fragments, .. } = self.options;
        Message { watch, revision, content: Content::Events { events, with_previous, in_fragments } }
    }
}

pub(super) struct Stream {
    pub(super) watches: BTreeMap<i64, Watch>,
    /// The memory of the watches, and that of their queues.
    watches_charge: Charge,
    queues_charge: Charge,
    /// How many of the ranges are neither a key nor a prefix.
    pub(super) other_ranges: usize,
    /// Messages without events. They are sent first, so that no event overtakes the creation of its watch.
    pub(super) notices: VecDeque<Message>,
    /// The watches that have events in their queues, and those that are behind. Both may name watches that have ended.
    ready: VecDeque<i64>,
    behind: VecDeque<i64>,
    /// The size of the events that were queued since all queues were empty, and the place of the newest.
    queued_bytes: u64,
    newest: (i64, u64),
    /// The client has asked for progress when the keyspace had this revision.
    pub(super) progress_wanted: Option<i64>,
    pub(super) waker: Option<Waker>,
    /// Where the search for a free id continues.
    next_id: i64,
}

fn bytes_of(range: &KeyRange) -> usize {
    WATCH_BYTES + range.start.len() + range.end.len()
}

/// What a stream can do next.
pub(super) enum Due {
    Notice(Message),
    Queued(i64),
    History(i64),
}

impl Stream {
    pub(super) fn new(memory: &Share) -> Stream {
        Stream {
            watches: BTreeMap::new(),
            watches_charge: memory.lasting_charge(),
            queues_charge: memory.empty_charge(),
            other_ranges: 0,
            notices: VecDeque::new(),
            ready: VecDeque::new(),
            behind: VecDeque::new(),
            queued_bytes: 0,
            newest: (0, 0),
            progress_wanted: None,
            waker: None,
            next_id: 0,
        }
    }

    /// Takes the memory for a watch that is added next.
    pub(super) fn reserve(&mut self, range: &KeyRange) -> Result<(), NoMemory> {
        self.watches_charge.grow(bytes_of(range))
    }

    pub(super) fn free_id(&mut self) -> i64 {
        while self.watches.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    /// Adds a watch whose first event has at least the revision `next`.
    pub(super) fn add(&mut self, id: i64, options: WatchOptions, next: i64, is_live: bool) {
        self.other_ranges += usize::from(is_other(&options.range));
        self.watches.insert(id, Watch { options, next, is_live, queue: VecDeque::new(), had_events: false });
        self.behind.extend((!is_live).then_some(id));
    }

    pub(super) fn remove(&mut self, id: i64) -> Option<Watch> {
        let watch = self.watches.remove(&id)?;
        self.watches_charge.shrink(bytes_of(&watch.options.range));
        self.other_ranges -= usize::from(is_other(&watch.options.range));
        Some(watch)
    }

    pub(super) fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// The number of watches that have events in their queues.
    pub(super) fn ready_watches(&self) -> usize {
        self.ready.len()
    }

    /// Queues a new event in the range of a watch, if the watch wants it. The caller wakes the stream.
    pub(super) fn offer(&mut self, id: i64, event: &Arc<Event>) {
        let version = event.version();
        let is_wanted = |watch: &&mut Watch| {
            let is_due = version.revision >= watch.next || planted::is(Bug::WatchGoesBack);
            watch.is_live && is_due && watch.passes_filters(version)
        };
        let Some(watch) = self.watches.get_mut(&id).filter(is_wanted) else { return };
        let begins_revision =
            watch.queue.back().is_none_or(|last| last.version().revision != version.revision);
        let charged = ((self.queued_bytes + event.bytes()) / QUEUE_STEP_BYTES * QUEUE_STEP_BYTES) as usize;
        if begins_revision
            && (self.queued_bytes > QUEUED_BYTES || self.queues_charge.resize_if_free(charged).is_err())
        {
            if !planted::is(Bug::StarvedWatchLosesEvents) {
                (watch.is_live, watch.next) = (false, version.revision);
                self.behind.push_back(id);
            }
            return;
        }
        let place = (version.revision, version.index);
        let is_shared = std::mem::replace(&mut self.newest, place) == place;
        self.queued_bytes += if is_shared { size_of::<Arc<Event>>() as u64 } else { event.bytes() };
        self.ready.extend(watch.queue.is_empty().then_some(id));
        watch.queue.push_back(Arc::clone(event));
    }

    /// Drops the queues if they keep much more than their charge, which covers only the first event of the last revision.
    /// Their watches read the history instead.
    pub(super) fn drop_uncharged_events(&mut self) {
        if self.queued_bytes < self.queues_charge.bytes() as u64 + 2 * MESSAGE_BYTES {
            return;
        }
        for (id, watch) in &mut self.watches {
            if let Some(first) = std::mem::take(&mut watch.queue).front() {
                self.behind.extend(watch.is_live.then_some(*id));
                (watch.is_live, watch.next) = (false, first.version().revision);
            }
        }
        self.queued_bytes = 0;
    }

    /// Has all watches read the history from a revision on, because the hub lacks its events.
    pub(super) fn fall_behind(&mut self, revision: i64) {
        for (id, watch) in self.watches.iter_mut().filter(|(_, watch)| watch.is_live) {
            (watch.is_live, watch.next) = (false, watch.next.max(revision));
            self.behind.push_back(*id);
        }
        self.wake();
    }

    /// Tells the idle watches that asked for it that the hub has reached a revision.
    pub(super) fn note_progress(&mut self, revision: i64) {
        for (id, watch) in self.watches.iter_mut().filter(|(_, watch)| watch.options.with_progress) {
            if !std::mem::take(&mut watch.had_events) && watch.queue.is_empty() && watch.has_reached(revision)
            {
                self.notices.push_back(Message { watch: *id, revision, content: Content::Progress });
            }
        }
    }

    /// Whether the next steps depend on the revision that the hub has reached.
    pub(super) fn needs_revision(&self) -> bool {
        !self.behind.is_empty() || self.progress_wanted.is_some()
    }

    /// What to do next, when the hub has reached a revision.
    pub(super) fn next_due(&mut self, revision: i64) -> Option<Due> {
        let progress = || Message { watch: NO_WATCH, revision, content: Content::Progress };
        if let Some(notice) = self.notices.pop_front() {
            return Some(Due::Notice(notice));
        }
        if planted::is(Bug::ProgressBeforeEvents) && self.progress_wanted.take().is_some() {
            return Some(Due::Notice(progress()));
        }
        if let Some(id) = self.ready.pop_front() {
            return Some(Due::Queued(id));
        }
        self.queued_bytes = 0;
        self.queues_charge.shrink(usize::MAX);
        if let Some(id) = self.behind.pop_front() {
            return Some(Due::History(id));
        }
        self.progress_wanted.take_if(|wanted| *wanted <= revision)?;
        let all_have =
            !self.watches.is_empty() && self.watches.values().all(|watch| watch.has_reached(revision));
        all_have.then(|| Due::Notice(progress()))
    }

    /// The next message from the queue of a watch.
    pub(super) fn take_queued(&mut self, id: i64) -> Option<Message> {
        let watch = self.watches.get_mut(&id)?;
        let mut filling = Filling::default();
        let count =
            watch.queue.iter().take_while(|event| filling.admits(event.version(), event.bytes())).count();
        let events: Vec<_> = watch.queue.drain(..count).collect();
        self.ready.extend((!watch.queue.is_empty()).then_some(id));
        Some(watch.message(id, events.last()?.version().revision, events))
    }

    /// Reads the next part of the history for a watch that is behind, up to the revision that the hub has reached.
    pub(super) fn take_history(&mut self, id: i64, store: &Store, reached: i64) -> Option<Message> {
        let watch = self.watches.get_mut(&id).filter(|watch| !watch.is_live)?;
        if watch.next < store.compacted() {
            return Some(Message { watch: id, revision: 0, content: Content::Compacted(store.compacted()) });
        }
        let is_wanted = |version: &Version| {
            let is_missed = planted::is(Bug::FirstDeletionMissed) && version.revision == store.compacted();
            let is_missed = is_missed && version.is_deletion();
            watch.options.range.contains(&version.key) && watch.passes_filters(version) && !is_missed
        };
        let mut filling = Filling::default();
        let mut events = Vec::new();
        let mut next = watch.next.max(reached + 1);
        for change in
            store.events_from(watch.next, is_wanted).take_while(|change| change.version.revision <= reached)
        {
            let wanted = is_wanted(&change.version).then(|| Event::of(change.clone()));
            if !filling.admits(&change.version, wanted.as_ref().map_or(0, |event| event.bytes())) {
                next = change.version.revision;
                break;
            }
            events.extend(wanted);
        }
        (watch.next, watch.is_live) = (next, next > reached);
        self.behind.extend((!watch.is_live).then_some(id));
        (!events.is_empty()).then(|| watch.message(id, next - 1, events))
    }
}

/// Decides where a message ends, which is never within a revision.
#[derive(Default)]
struct Filling {
    revision: i64,
    bytes: u64,
    versions: usize,
}

impl Filling {
    fn admits(&mut self, version: &Version, bytes: u64) -> bool {
        let is_full = self.bytes + bytes > MESSAGE_BYTES || self.versions >= SCANNED_AT_ONCE;
        if is_full && self.versions > 0 && version.revision != self.revision {
            return false;
        }
        *self =
            Filling { revision: version.revision, bytes: self.bytes + bytes, versions: self.versions + 1 };
        true
    }
}
