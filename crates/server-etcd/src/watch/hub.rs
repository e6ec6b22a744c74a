//! All watches of a replica, and the handle by which a call uses its own.
//!
//! Each stream has a lock of its own, which is all that it needs to send live events. Locks are taken in this order: the
//! table, streams, the state of the cell. Only the holder of the table locks several streams.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll};

use bramah_cell::internal::AwaitedEntries;
use bramah_cell::{Cell, KeyspaceNews, ViewPermit};
use bramah_etcd::Status;
use bramah_machine::State;
use bramah_machine::keyspace::{Error, KeyEvent, KeyRange};
use bramah_server_front::admission::give_way;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use super::index::{Index, WatchId};
use super::message::{Content, Event, Message, NO_WATCH};
use super::pacing::{self, CROWD};
use super::stream::{Due, Stream, WatchOptions};
use crate::caller::Caller;

/// Maximum number of watches of one stream, and of all.
const MAX_OF_STREAM: usize = 100_000;
const MAX_WATCHES: usize = 1_000_000;

/// The watches of a replica.
pub(crate) struct Hub {
    cell: Cell,
    /// The state of the cell is read under this lock, so never take it inside [`Cell::read`].
    table: Mutex<Table>,
    /// Whether the permissions of a watch have to be checked before it sends events. Once true, it stays so. It is set
    /// before the events that it concerns are queued.
    is_restricted: AtomicBool,
    has_paced_streams: Notify,
}

#[derive(Default)]
struct Table {
    /// Live watches have got all events up to here. The state of the replica may be further.
    revision: i64,
    streams: BTreeMap<u64, Arc<Mutex<Stream>>>,
    streams_opened: u64,
    index: Index,
    watches: usize,
    /// The streams that wait for a revision, in order to tell of progress.
    awaiting: BTreeSet<u64>,
    /// The streams with events that [`Hub::pace`] has yet to wake.
    paced: BTreeSet<u64>,
    /// For the values that queued events keep. One deletion can cover the whole keyspace.
    permit: ViewPermit,
}

impl Hub {
    pub(crate) fn new(cell: Cell) -> Arc<Hub> {
        Arc::new(Hub {
            table: Mutex::new(Table { permit: cell.view_permit(), ..Table::default() }),
            cell,
            is_restricted: AtomicBool::new(false),
            has_paced_streams: Notify::new(),
        })
    }

    /// The number of watches.
    pub(crate) fn count(&self) -> usize {
        self.table.lock().watches
    }

    /// Whether any caller has lacked a permission since the replica started.
    pub(crate) fn is_restricted(&self) -> bool {
        self.is_restricted.load(Relaxed)
    }

    /// Takes the events up to a revision. After a gap, watches read them from the history.
    pub(crate) fn publish(
        &self,
        KeyspaceNews { events, has_gap, revision, is_restricted, .. }: KeyspaceNews,
    ) {
        let table = &mut *self.table.lock();
        if is_restricted {
            self.is_restricted.store(true, Relaxed);
        }
        if table.permit.check().is_err() {
            table.permit = table.permit.renewed();
            table.streams.values().for_each(|stream| stream.lock().drop_uncharged_events());
        }
        if has_gap {
            table.streams.values().for_each(|stream| stream.lock().fall_behind(table.revision + 1));
        } else if table.watches > 0 {
            table.offer(events);
            if !table.paced.is_empty() {
                self.has_paced_streams.notify_one();
            }
        }
        table.revision = revision;
        for stream in std::mem::take(&mut table.awaiting) {
            if let Some(stream) = table.streams.get(&stream) {
                stream.lock().wake();
            }
        }
    }

    /// Wakes the streams of crowds of watches, for as long as it is polled.
    pub(crate) async fn pace(&self) {
        let wake = || {
            let Table { streams, paced, .. } = &mut *self.table.lock();
            let messages = std::mem::take(paced).into_iter().filter_map(|stream| {
                let mut stream = streams.get(&stream)?.lock();
                stream.wake();
                Some(stream.ready_watches())
            });
            messages.sum()
        };
        pacing::pace(&self.has_paced_streams, wake).await;
    }

    /// Opens a stream without watches.
    pub(crate) fn watcher(self: &Arc<Self>, caller: &Caller) -> Watcher {
        let mut table = self.table.lock();
        table.streams_opened += 1;
        let number = table.streams_opened;
        let stream = Arc::new(Mutex::new(Stream::new(&caller.memory)));
        table.streams.insert(number, Arc::clone(&stream));
        Watcher {
            hub: Arc::clone(self),
            number,
            stream,
            caller: caller.clone(),
            continuing: caller.continuing(),
            _awaits_entries: AwaitedEntries::of(&self.cell),
        }
    }
}

impl Table {
    fn offer(&mut self, changes: Vec<KeyEvent>) {
        // A stream stays locked until it has all events, so that it never sends a part of a revision. The flag says
        // whether to wake it at once.
        let mut receivers: BTreeMap<u64, (MutexGuard<'_, Stream>, bool)> = BTreeMap::new();
        let mut watches: Vec<WatchId> = Vec::new();
        for change in changes {
            watches.clear();
            watches.extend(self.index.watches_of(&change.version.key));
            if watches.is_empty() {
                continue;
            }
            let event = Event::of(change);
            for of_stream in watches.chunk_by(|one, other| one.0 == other.0) {
                let number = of_stream[0].0;
                let (stream, is_urgent) =
                    receivers.entry(number).or_insert_with(|| (self.streams[&number].lock(), false));
                of_stream.iter().for_each(|(_, id)| stream.offer(*id, &event));
                *is_urgent |= watches.len() < CROWD;
            }
        }
        for (number, (mut stream, is_urgent)) in receivers {
            if is_urgent {
                stream.wake();
            } else {
                self.paced.insert(number);
            }
        }
    }

    fn has_room(&self, stream: &Stream, range: &KeyRange) -> bool {
        self.watches < MAX_WATCHES
            && stream.watches.len() < MAX_OF_STREAM
            && self.index.admits(range, stream.other_ranges)
    }

    fn forget(&mut self, stream: u64, id: i64, range: &KeyRange) {
        self.index.remove(range, (stream, id));
        self.watches -= 1;
    }

    /// Returns whether the watch existed.
    fn remove(&mut self, stream: u64, id: i64) -> bool {
        let watch = self.streams[&stream].lock().remove(id);
        watch.map(|watch| self.forget(stream, id, &watch.options.range)).is_some()
    }
}

/// A refusal in the words of etcd's Go client, which compares the reason with these.
fn reason(error: Error) -> String {
    let Status { code, message } = error.into();
    format!("rpc error: code = {code:?} desc = {message}")
}

/// One stream of watches, which end when this is dropped. Only the task that polls it may use it.
pub(crate) struct Watcher {
    hub: Arc<Hub>,
    number: u64,
    stream: Arc<Mutex<Stream>>,
    caller: Caller,
    continuing: Caller,
    _awaits_entries: AwaitedEntries,
}

impl Watcher {
    /// Creates a watch, with the id that the client has chosen unless that is 0. A message tells the result.
    pub(crate) fn create(&self, id: i64, mut options: WatchOptions) {
        // Copies, so that the watch does not keep the buffer of its connection.
        let start = if options.range.start.is_empty() { &[0] } else { &*options.range.start };
        options.range =
            KeyRange { start: Bytes::copy_from_slice(start), end: options.range.end.to_vec().into() };
        // Locked first, so that the hub cannot pass `revision`. Otherwise a watch from the next revision would begin
        // behind, where a compaction can cancel it.
        let table = &mut *self.hub.table.lock();
        let (revision, compacted, permitted) = self.hub.cell.read(|state| {
            let store = state.keyspace().store();
            let permitted = match state.is_left_by_switch(&options.range, options.start) {
                true => Err(Error::PermissionDenied),
                false => permit(&self.caller, state, &options.range),
            };
            (store.revision(), store.compacted(), permitted)
        });
        let stream = &mut *self.stream.lock();
        let is_full = !table.has_room(stream, &options.range);
        let reached = table.revision;
        let refusal = match permitted {
            _ if options.start < 0 => Some(Status::from(Error::Compacted).to_string()),
            Err(error) => Some(reason(error)),
            _ if options.range.is_empty() => Some("mvcc: watcher range is empty".to_owned()),
            _ if id != 0 && stream.watches.contains_key(&id) => {
                Some("mvcc: duplicate watch ID provided on the WatchStream".to_owned())
            }
            _ if is_full => Some(reason(Error::TooManyRequests)),
            Ok(()) => stream.reserve(&options.range).err().map(|_| reason(Error::TooManyRequests)),
        };
        if let Some(reason) = refusal {
            return stream.notices.push_back(Message {
                watch: NO_WATCH,
                revision,
                content: Content::Refused(reason),
            });
        }
        let id = if id == 0 { stream.free_id() } else { id };
        let range = options.range.clone();
        let next = if options.start == 0 { revision + 1 } else { options.start };
        stream.add(id, options, next, next > reached && next >= compacted);
        stream.notices.push_back(Message { watch: id, revision, content: Content::Created });
        table.index.insert(&range, (self.number, id));
        table.watches += 1;
    }

    pub(crate) fn cancel(&self, id: i64) {
        let revision = self.revision_of_state();
        let mut table = self.hub.table.lock();
        if table.remove(self.number, id) {
            let notice = Message { watch: id, revision, content: Content::Cancelled(String::new()) };
            self.stream.lock().notices.push_back(notice);
        }
    }

    /// Tells of progress once all watches have sent the events that the state has now.
    pub(crate) fn request_progress(&self) {
        let revision = self.revision_of_state();
        self.stream.lock().progress_wanted = Some(revision);
    }

    /// Tells the idle watches that asked for it of progress.
    pub(crate) fn note_progress(&self) {
        let table = self.hub.table.lock();
        self.stream.lock().note_progress(table.revision);
    }

    fn revision_of_state(&self) -> i64 {
        self.hub.cell.read(|state| state.keyspace().store().revision())
    }

    pub(crate) async fn next(&self) -> Message {
        std::future::poll_fn(|context| self.poll_next(context)).await
    }

    pub(crate) fn poll_next(&self, context: &mut Context<'_>) -> Poll<Message> {
        let mut stream = self.stream.lock();
        let mut table =
            stream.needs_revision().then(|| MutexGuard::unlocked(&mut stream, || self.hub.table.lock()));
        let reached = table.as_ref().map_or(0, |table| table.revision);
        let is_restricted = self.hub.is_restricted();
        let message = match stream.next_due(reached) {
            Some(Due::Notice(notice)) => return Poll::Ready(notice),
            Some(Due::Queued(id)) if !is_restricted => stream.take_queued(id),
            Some(Due::Queued(id)) => self
                .hub
                .cell
                .read(|state| self.refusal(&stream, id, state))
                .or_else(|| stream.take_queued(id)),
            Some(Due::History(id)) => {
                let state = self.hub.cell.view();
                self.refusal(&stream, id, &state)
                    .or_else(|| stream.take_history(id, state.keyspace().store(), reached))
            }
            None => {
                stream.waker = Some(context.waker().clone());
                if let Some(table) = table.as_mut().filter(|_| stream.progress_wanted.is_some()) {
                    table.awaiting.insert(self.number);
                }
                return Poll::Pending;
            }
        };
        drop((stream, table));
        let Some(message) = message else {
            // Other calls get their turn before this one searches on.
            return give_way(context);
        };
        if !matches!(message.content, Content::Events { .. }) {
            self.hub.table.lock().remove(self.number, message.watch);
        }
        Poll::Ready(message)
    }

    /// The end of a watch whose caller may no longer read its range.
    fn refusal(&self, stream: &Stream, id: i64, state: &State) -> Option<Message> {
        let error = permit(&self.continuing, state, &stream.watches.get(&id)?.options.range).err()?;
        Some(Message { watch: id, revision: 0, content: Content::Cancelled(reason(error)) })
    }
}

fn permit(caller: &Caller, state: &State, range: &KeyRange) -> Result<(), Error> {
    caller.access(state)?.permit_read(range)
}

impl Drop for Watcher {
    fn drop(&mut self) {
        let mut table = self.hub.table.lock();
        table.awaiting.remove(&self.number);
        table.streams.remove(&self.number);
        for (id, watch) in &self.stream.lock().watches {
            table.forget(self.number, *id, &watch.options.range);
        }
    }
}
