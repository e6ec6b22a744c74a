//! The log of a replica: entries, the vote and the purge point. They are on disk before they are
//! acknowledged.
//!
//! The log consists of *segments*, files of fixed size that are filled with zeros in advance and reused after
//! a purge, so that an append doesn't change the file system's metadata. A separate thread writes everything
//! that is queued at once, syncs once and then calls back (guarantees G-1, G-3). `docs/formats.md` shows the
//! bytes.

mod error;
mod record;
mod segment;
mod witness;
mod lineage;
mod control;
pub(crate) mod vote_rules;
mod tail;
mod reader;
mod spares;
mod recovery;
mod sync_time;
mod writer;
mod votes;
mod copies;
mod storage;
mod after_snapshot;
mod scrub;
mod bad_sectors;
mod salvage;
mod rewrite;
#[cfg(test)]
mod fuzz;

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bramah_metrics::{Histogram, HistogramValues};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot, watch};

pub(crate) use self::control::{CONTROL_NAME, identity_in};
use self::copies::Copies;
pub use self::error::{LogError, REPLACE_OPTION};
pub(crate) use self::lineage::{Run, Span, trace};
pub(crate) use self::record::{Entry, LogId, weight};
pub(crate) use self::recovery::Needed;
use self::recovery::{Active, Recovered, recover};
pub(crate) use self::salvage::Salvage;
pub(crate) use self::scrub::ScrubPosition;
use self::segment::{PAGE_BYTES, Segment, encode_head, segment_name};
use self::spares::{SpareMaker, Spares, URGENT_STEP_BYTES, ZeroFill};
use self::sync_time::SyncTime;
use self::tail::Tail;
use self::writer::Writer;
use crate::entry_times::EntryTimes;
use crate::storage::disk::{Disk, DiskFile, Lock, Wake};

/// Which replica a log belongs to. A log of another cell or replica is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Identity {
    /// The cell ID.
    pub cell_id: u64,
    /// The replica's number in its cell.
    pub replica: u64,
}

/// The log's size limits and intervals.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct LogOptions {
    /// The length of a segment: a multiple of 4 KiB, at least 16 KiB. If it is large, the first segment of a
    /// new log is shorter, so that a replica starts quickly, and each later one is twice as long as the one
    /// before.
    pub segment_bytes: u64,
    /// How many bytes of entries that are on disk are at most kept in memory, too.
    pub cache_bytes: u64,
    /// A read returns at most this many bytes of entries, but at least one entry.
    pub read_bytes: u64,
    /// How many bytes may wait for the disk. Beyond that, `append` waits.
    pub queue_bytes: u64,
    /// How often the log checks whether a full disk has space again.
    pub retry_interval: Duration,
    /// How long the log must be idle before it records that all of it is on disk.
    pub mark_delay: Duration,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            cache_bytes: 32 << 20,
            read_bytes: 1 << 20,
            queue_bytes: 256 << 20,
            retry_interval: Duration::from_secs(1),
            mark_delay: Duration::from_millis(50),
        }
    }
}

/// The size of a new log's first segment.
const FIRST_SEGMENT_BYTES: u64 = 8 << 20;
const LEAST_SEGMENT_BYTES: u64 = 16 << 10;

/// Whether the log can accept more entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Space {
    /// It can.
    Enough,
    /// The disk is full. The remaining space is reserved for deletions and elections: propose nothing else.
    /// The log returns to `Enough` by itself when there is space again.
    Short {
        /// Free bytes on the disk.
        free: u64,
        /// How many free bytes are needed.
        needed: u64,
    },
}

/// What may use the reserve of a full log, and by what the reserve is divided to get the part that it must leave.
#[derive(Clone, Copy)]
pub(crate) enum Reserve {
    /// A leader's entries that delete data or revoke a right.
    Remedies = 2,
    /// All entries from a leader, which has its own limits. The rest is for elections.
    Following = 8,
}

/// What the log has done since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct LogCounts {
    /// How often segments and the control file were synced.
    pub syncs: u64,
    /// How many bytes of records were written.
    pub written_bytes: u64,
}

/// How far the log has come. Both are 0 in a new log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogProgress {
    /// The newest entry that was appended, whether it is on disk or not.
    pub(crate) last: u64,
    /// The newest entry that is known to be committed.
    pub(crate) committed: u64,
}

/// The log of a replica. Clones refer to the same log. It closes when the last clone is dropped, or by
/// [`Log::close`], which also waits until it has closed.
#[derive(Clone)]
pub struct Log {
    shared: Arc<Shared>,
    handle: Arc<Handle>,
    /// See [`Log::without_batches`].
    omits_batches: bool,
}

/// The state that the handles share with the workers.
struct Shared {
    disk: Arc<dyn Disk>,
    folder: PathBuf,
    identity: Identity,
    options: LogOptions,
    tail: Mutex<Tail>,
    spares: Mutex<Spares>,
    /// Notified of each change.
    reached: watch::Sender<LogProgress>,
    /// Notified when the queue becomes shorter, and after a purge.
    room: Notify,
    /// Why nothing can be written any more.
    broken: watch::Sender<Option<String>>,
    copies: OnceLock<Copies>,
    /// The first entry of the last read that damage has kept from a member.
    lost: watch::Sender<u64>,
    /// How many bytes the newest segment has left, part of which is reserved for elections on a full disk.
    room_bytes: AtomicU64,
    reserve_bytes: AtomicU64,
    /// No further file is created while the files of the log take this much.
    most_bytes: AtomicU64,
    syncs: AtomicU64,
    written_bytes: AtomicU64,
    sync_time: Mutex<SyncTime>,
    /// The duration of each sync of appended entries.
    sync_times: Histogram,
    entry_syncs: EntryTimes,
    writer: OnceLock<Arc<dyn Wake>>,
    maker: OnceLock<Arc<dyn Wake>>,
    /// Held until the last worker has ended.
    _guard: Option<Arc<dyn Lock>>,
}

/// Closes the log when it is dropped.
struct Handle {
    shared: Arc<Shared>,
    /// Each resolves when a worker has ended.
    gone: tokio::sync::Mutex<Vec<oneshot::Receiver<()>>>,
}

impl Shared {
    fn wake_writer(&self) {
        if let Some(writer) = self.writer.get() {
            writer.wake();
        }
    }

    fn wake_maker(&self) {
        if let Some(maker) = self.maker.get() {
            maker.wake();
        }
    }

    fn bytes_on_disk(&self) -> u64 {
        let segments: u64 = self.tail.lock().segments.values().map(|segment| segment.size).sum();
        segments + self.spares.lock().bytes() + 2 * PAGE_BYTES as u64
    }

    /// Has the writer restore the folder and the control file, and leave the present segments behind.
    fn note_damage(&self, what: String) {
        self.tail.lock().note_damage(what);
        self.wake_writer();
    }

    fn close(&self) {
        self.tail.lock().closing = true;
        self.wake_writer();
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.close();
    }
}

impl Log {
    /// Reports each change of the newest appended and committed entries from now on.
    pub(crate) fn reached(&self) -> watch::Receiver<LogProgress> {
        self.shared.reached.subscribe()
    }

    /// Waits until the log can't be written any more, and returns the reason. Appends report it too; this is
    /// for a replica that has nothing to append.
    pub async fn broken(&self) -> String {
        let mut broken = self.shared.broken.subscribe();
        let why = broken.wait_for(Option::is_some).await.map(|why| why.clone().unwrap_or_default());
        match why {
            Ok(why) => why,
            // The log was closed without an error.
            Err(_) => std::future::pending().await,
        }
    }

    /// Opens the log in `folder`. If the folder has none and `create` is set, an empty log is created. Reads
    /// the whole log, and so blocks. `guard` is held until nothing of the log uses the folder any more.
    pub fn open(
        disk: Arc<dyn Disk>,
        folder: &Path,
        identity: Identity,
        options: LogOptions,
        create: bool,
        guard: Option<Arc<dyn Lock>>,
    ) -> Result<Self, LogError> {
        Self::open_part(disk, folder, identity, options, create, guard, None)
    }

    /// The same, but reads only the `needed` part. [`Log::continue_after_snapshot`] has to follow, which purges the rest.
    pub(crate) fn open_part(
        disk: Arc<dyn Disk>,
        folder: &Path,
        identity: Identity,
        options: LogOptions,
        create: bool,
        guard: Option<Arc<dyn Lock>>,
        needed: Option<Needed>,
    ) -> Result<Self, LogError> {
        let options = LogOptions {
            segment_bytes: round_segment(options.segment_bytes),
            read_bytes: options.read_bytes.max(1),
            ..options
        };
        let mut recovered = recover(&*disk, folder, identity, create, needed)?;
        let mut spares = Spares::open(&*disk, folder, options.segment_bytes)?;
        for segment in recovered.retired.drain(..) {
            spares.retire(&*disk, folder, segment, options.segment_bytes);
        }
        let active = match recovered.active.take() {
            Some(active) => active,
            None => first_segment(&*disk, folder, identity, &options, &mut recovered)?,
        };
        let shared = Arc::new(Shared {
            disk,
            folder: folder.to_owned(),
            identity,
            options,
            tail: Mutex::new(recovered.tail),
            spares: Mutex::new(spares),
            reached: watch::Sender::default(),
            room: Notify::new(),
            broken: watch::Sender::default(),
            copies: OnceLock::new(),
            lost: watch::Sender::default(),
            room_bytes: AtomicU64::new(0),
            reserve_bytes: AtomicU64::new(0),
            most_bytes: AtomicU64::new(u64::MAX),
            syncs: AtomicU64::new(0),
            written_bytes: AtomicU64::new(0),
            sync_time: Mutex::new(SyncTime::of(recovered.control.took)),
            sync_times: Histogram::default(),
            entry_syncs: EntryTimes::default(),
            writer: OnceLock::new(),
            maker: OnceLock::new(),
            _guard: guard,
        });
        let (writer_gone, writer_end) = oneshot::channel();
        let (maker_gone, maker_end) = oneshot::channel();
        let start = |name, worker| {
            shared.disk.start(name, worker).map_err(LogError::io("start a thread for", folder))
        };
        let maker = SpareMaker { shared: Arc::clone(&shared), making: None, _gone: maker_gone };
        let _ = shared.maker.set(start("log-maker", Box::new(maker))?);
        let writer = Writer::new(Arc::clone(&shared), recovered.control, active, writer_gone);
        let _ = shared.writer.set(start("log-writer", Box::new(writer))?);
        let handle =
            Arc::new(Handle { shared: Arc::clone(&shared), gone: vec![writer_end, maker_end].into() });
        Ok(Self { shared, handle, omits_batches: false })
    }

    /// Whether the log can accept more. Costs little: check it before each proposal and before accepting
    /// entries from a leader.
    pub fn space(&self) -> Space {
        let shared = &self.shared;
        let shortage = {
            let spares = shared.spares.lock();
            spares.shortage.filter(|_| spares.is_empty())
        };
        let Some(shortage) = shortage else { return Space::Enough };
        let room = shared.room_bytes.load(Ordering::Relaxed).saturating_sub(self.bytes_waiting());
        if room < shared.reserve_bytes.load(Ordering::Relaxed) { shortage } else { Space::Enough }
    }

    /// Whether a log that is [short](Space::Short) of space still takes this many bytes for this purpose.
    pub(crate) fn has_reserve(&self, bytes: u64, purpose: Reserve) -> bool {
        let room = self.shared.room_bytes.load(Ordering::Relaxed).saturating_sub(self.bytes_waiting());
        room >= bytes + self.shared.reserve_bytes.load(Ordering::Relaxed) / purpose as u64
    }

    /// Whether only its [limit](Log::limit_to) keeps the log from taking more, which the next snapshot ends.
    pub(crate) fn waits_for_snapshot(&self) -> bool {
        let Shared { most_bytes, options, .. } = &*self.shared;
        matches!(self.space(), Space::Short { free, .. } if free >= most_bytes.load(Ordering::Relaxed) / 4)
            && self.bytes_on_disk() + options.segment_bytes > most_bytes.load(Ordering::Relaxed)
    }

    /// Reports a full disk that can't hold the log's next file, even while the log can still accept more.
    pub(crate) fn shortage(&self) -> Option<Space> {
        self.shared.spares.lock().shortage
    }

    /// The size of all files of the log, including spare ones.
    pub fn bytes_on_disk(&self) -> u64 {
        self.shared.bytes_on_disk()
    }

    /// Keeps the files of the log below this size. Beyond it, the log behaves as on a full disk until it is purged.
    pub(crate) fn limit_to(&self, bytes: u64) {
        // The newest segment is never purged, and needs a successor.
        self.shared.most_bytes.store(bytes.max(4 * self.shared.options.segment_bytes), Ordering::Relaxed);
    }

    /// The size of the entries from `index` on.
    pub fn bytes_since(&self, index: u64) -> u64 {
        self.shared.tail.lock().bytes_since(index)
    }

    /// The last index up to `within.end` that has this many bytes of log behind it, or else `within.start`.
    pub(crate) fn last_before(&self, bytes: u64, within: Range<u64>) -> u64 {
        let mut low = within.start;
        let mut high = within.end;
        while low < high {
            let middle = high - (high - low) / 2;
            match self.bytes_since(middle + 1) >= bytes {
                true => low = middle,
                false => high = middle - 1,
            }
        }
        low
    }

    /// The index of the last entry, or 0.
    pub(crate) fn last_index(&self) -> u64 {
        self.shared.tail.lock().next().saturating_sub(1)
    }

    /// Whether the entry with this index has been purged.
    pub(crate) fn is_purged(&self, index: u64) -> bool {
        self.shared.tail.lock().purged.is_some_and(|purged| index <= purged.index)
    }

    /// Waits until the entry with this index is on disk: in the log, or in the snapshot for which it was purged.
    pub(crate) async fn until_stored(&self, index: u64) {
        self.shared.until(|tail| tail.is_stored(index)).await;
    }

    /// The number of bytes waiting to be written to disk.
    pub fn bytes_waiting(&self) -> u64 {
        self.shared.tail.lock().queued_bytes
    }

    /// Shrinks the cache and the queue, or restores their sizes.
    pub(crate) fn save_memory(&self, saves: bool) {
        let mut tail = self.shared.tail.lock();
        tail.saves_memory = saves;
        tail.shrink(self.shared.options.cache_bytes);
    }

    /// Whether new entries should wait, to save memory. `append` itself does not wait for this, because that would delay
    /// heartbeats and votes.
    pub(crate) fn is_congested(&self) -> bool {
        self.shared.tail.lock().is_congested(self.shared.options.queue_bytes)
    }

    pub(crate) async fn wait_while_congested(&self) {
        self.shared.until(|tail| !tail.is_congested(self.shared.options.queue_bytes)).await;
    }

    /// Whether nothing waits for the disk.
    pub(crate) fn is_idle(&self) -> bool {
        self.shared.tail.lock().waiting.since().is_none()
    }

    /// How long the oldest unwritten data has been waiting for the disk.
    pub fn longest_wait(&self) -> Duration {
        self.shared.tail.lock().waiting.since().map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// How long it usually takes to sync appended entries.
    pub fn sync_time(&self) -> Duration {
        self.shared.sync_time.lock().usual()
    }

    /// How long each write and sync of appended entries took since the log was opened.
    pub fn sync_times(&self) -> HistogramValues {
        self.shared.sync_times.values()
    }

    /// When the latest entries were written and synced.
    pub(crate) fn entry_syncs(&self) -> &EntryTimes {
        &self.shared.entry_syncs
    }

    /// The longest recent sync, including one in progress.
    pub fn longest_sync(&self) -> Duration {
        self.shared.sync_time.lock().longest()
    }

    /// What the log has done so far.
    pub fn counts(&self) -> LogCounts {
        LogCounts {
            syncs: self.shared.syncs.load(Ordering::Relaxed),
            written_bytes: self.shared.written_bytes.load(Ordering::Relaxed),
        }
    }

    /// Writes what is queued and releases the folder. Later calls fail. On a full disk, data that does not
    /// fit stays unwritten, and its callbacks report that.
    pub async fn close(&self) {
        self.shared.close();
        let mut workers = self.handle.gone.lock().await;
        // Each stays in the list until it is gone, so that a call after a cancelled one waits too.
        while let Some(gone) = workers.last_mut() {
            // An error means that the sender has been dropped, which is what this waits for.
            let _ = gone.await;
            workers.pop();
        }
    }
}

fn round_segment(bytes: u64) -> u64 {
    let bytes = bytes.clamp(LEAST_SEGMENT_BYTES, segment::MAX_SEGMENT_BYTES);
    bytes - bytes % PAGE_BYTES as u64
}

/// Creates the first segment of a new log immediately, because waiting for a spare would take longer.
fn first_segment(
    disk: &dyn Disk,
    folder: &Path,
    identity: Identity,
    options: &LogOptions,
    recovered: &mut Recovered,
) -> Result<Active, LogError> {
    // A replica that replaces its data on a full disk has only the room that its old files took.
    let room = disk.free_bytes(folder).map_or(u64::MAX, |free| round_segment(free / 2));
    let size = options.segment_bytes.min(FIRST_SEGMENT_BYTES).min(room);
    let new = folder.join("segment.partial");
    let path = folder.join(segment_name(1));
    let make = || -> io::Result<Arc<dyn DiskFile>> {
        let mut making = ZeroFill::begin(disk, new.clone(), size)?;
        while !making.step(URGENT_STEP_BYTES)? {}
        let spare = making.spare;
        spare.file.write_all_at(&encode_head(identity, 1, 0, size), 0)?;
        spare.file.sync_data()?;
        disk.rename(&new, &path)?;
        disk.sync_directory(folder)?;
        Ok(spare.file)
    };
    let file = make().map_err(LogError::io("create", &path))?;
    recovered.control.data.last_segment = 1;
    recovered.control.save()?;
    let segment = Arc::new(Segment::new(identity, 1, size, path, file));
    recovered.tail.segments.insert(1, Arc::clone(&segment));
    Ok(Active { segment, end: PAGE_BYTES as u64, sealed: false })
}
