//! The disk of a simulated machine, with its faults.

use std::collections::BTreeMap;
use std::hash::Hasher;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bramah_cell::disk::Disk;
use bramah_cell::disk::simulated::{
    Fate, Faults, Kind, Operation, SimulatedDisk, Tasks, UnsyncedPiece, Verdict,
};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use twox_hash::XxHash3_64;

/// Part of every error that a fault causes: if a replica ends with another error, it had no reason.
const INJECTED: &str = "a fault of the storm";
/// After a failed sync or write of durable data, a running replica must end within this time, in
/// milliseconds.
const LONGEST_DENIAL_MS: u64 = 5_000;
/// Where a replica keeps its log, and the size of its segments.
const LOG_FOLDER: &str = "/data/log";
const SEGMENT_BYTES: u64 = 32 << 10;
/// The error of a bad sector.
const EIO: i32 = 5;
/// The worker that writes and syncs the log.
const WRITER: &str = "log-writer";
/// How long a disk takes for the operations of a worker in one turn, in microseconds.
const USUAL_US: (u64, u64) = (60, 900);

/// What happened to unsynced sectors in a power failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Losses {
    /// Sectors as last synced.
    pub lost: u64,
    /// Sectors as last written.
    pub kept: u64,
    /// Sectors with a part of each.
    pub torn: u64,
}

/// Why a replica may have ended by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Explanation {
    /// It noticed a flipped bit.
    Damage,
    /// The disk failed, and may work again.
    Passing,
    /// It was to be repaired, but no other replica answered: its operator tries again.
    Alone,
    /// It was to begin with an empty folder on a full disk: its operator frees space.
    NoRoom,
    /// No fault of the storm explains it.
    None,
}

/// The disk of a simulated machine.
#[derive(Clone)]
pub struct HostDisk {
    disk: SimulatedDisk,
    inner: Arc<Inner>,
}

struct Inner {
    state: Mutex<State>,
    slowest_ms: AtomicU64,
    sync_ms: AtomicU64,
    hangs_until_ms: AtomicU64,
    random: Mutex<StdRng>,
    trace: Mutex<XxHash3_64>,
}

#[derive(Default)]
struct State {
    /// How many times each step was done.
    steps: BTreeMap<String, u64>,
    aims: Vec<PlannedPowerCut>,
    /// The step that will fail the next time.
    fails_next: Option<&'static str>,
    cut: Option<String>,
    failures: Vec<Failure>,
    /// The durable data whose write or sync failed, and since when the process has had time to notice it.
    failed: Option<(String, u64)>,
    damaged: bool,
    was_exchanged: bool,
    /// Whether a read has failed, which a scrub takes for damage.
    misread: bool,
    /// A page that cannot be read, for as long as its file has this name.
    bad_page: Option<(PathBuf, Range<u64>)>,
    /// The number of the present shortage of space, and how many writes had been refused before it.
    full: Option<(u64, u64)>,
    shortages: u64,
}

/// An error of a disk in the future.
#[derive(Clone, Copy, Debug)]
pub struct Failure {
    /// How many operations of the same kind succeed before it.
    pub after: u64,
    /// What fails.
    pub what: Fails,
    /// How much of a write reaches the disk.
    pub landed: u64,
}

/// The operations that fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fails {
    /// Changes: a part of a write reaches the disk, and the data of a sync may be lost.
    Changing,
    /// Reads, with an error.
    Reading,
    /// Reads, without an error: a bit is flipped.
    ReadingTruly,
}

impl Failure {
    fn concerns(&self, operation: &Operation<'_>) -> bool {
        match self.what {
            Fails::Changing => operation.changes(),
            Fails::Reading | Fails::ReadingTruly => matches!(operation.kind, Kind::Read { .. }),
        }
    }

    fn verdict(&self) -> Verdict {
        let error = || io::Error::other(format!("the disk failed ({INJECTED})"));
        match self.what {
            Fails::Changing => Verdict::FailInPart { error: error(), landed: self.landed },
            Fails::Reading => Verdict::Fail(error()),
            Fails::ReadingTruly => Verdict::Flip { byte: self.landed / 8, bit: (self.landed % 8) as u8 },
        }
    }
}

struct PlannedPowerCut {
    step: String,
    times: u64,
    done: bool,
}

impl Faults for Inner {
    fn before(&self, operation: &Operation<'_>) -> Verdict {
        let mut state = self.state.lock();
        let name = operation.name();
        let verdict = state.verdict(operation, &name);
        self.note(operation, &name, &verdict);
        *state.steps.entry(name).or_default() += 1;
        verdict
    }
}

impl State {
    fn verdict(&mut self, operation: &Operation<'_>, name: &str) -> Verdict {
        if let Some(done) = self.aimed_at(name) {
            let when = if done { "after" } else { "before" };
            self.cut = Some(format!("{when} \"{name}\""));
            return Verdict::CutPower { done };
        }
        if self.fails_next.take_if(|step| *step == name).is_some() {
            return Failure { after: 0, what: Fails::Changing, landed: 0 }.verdict();
        }
        if let Some((_, page)) = self.bad_page.as_ref().filter(|(path, _)| path == operation.path) {
            match operation.kind {
                Kind::Read { offset, length } if offset < page.end && page.start < offset + length => {
                    return Verdict::Fail(io::Error::from_raw_os_error(EIO));
                }
                Kind::Rename { .. } | Kind::Remove | Kind::Create => self.bad_page = None,
                _ => {}
            }
        }
        let Some(failure) = self.failure(operation) else { return Verdict::Proceed };
        match failure.what {
            Fails::Changing if must_last(operation) => self.failed = Some((name.to_owned(), 0)),
            Fails::ReadingTruly => self.damaged = true,
            Fails::Reading => self.misread = true,
            Fails::Changing => {}
        }
        failure.verdict()
    }

    /// Whether the power fails at this step, and if so, whether after it.
    fn aimed_at(&mut self, name: &str) -> Option<bool> {
        let hit = self.aims.iter().position(|aim| aim.step == name && aim.times == 0);
        self.aims
            .iter_mut()
            .filter(|aim| aim.step == name)
            .for_each(|aim| aim.times = aim.times.saturating_sub(1));
        hit.map(|at| self.aims.remove(at).done)
    }

    fn failure(&mut self, operation: &Operation<'_>) -> Option<Failure> {
        let hit = self.failures.iter().position(|it| it.concerns(operation) && it.after == 0);
        let others = self.failures.iter_mut().filter(|it| it.concerns(operation));
        others.for_each(|it| it.after = it.after.saturating_sub(1));
        hit.map(|at| self.failures.remove(at))
    }
}

impl HostDisk {
    pub(super) fn new(seed: u64) -> Self {
        Self::traced(seed, XxHash3_64::with_seed(0))
    }

    fn traced(seed: u64, trace: XxHash3_64) -> Self {
        let inner = Arc::new(Inner {
            state: Mutex::default(),
            slowest_ms: AtomicU64::new(0),
            sync_ms: AtomicU64::new(0),
            hangs_until_ms: AtomicU64::new(0),
            random: Mutex::new(StdRng::seed_from_u64(seed)),
            trace: Mutex::new(trace),
        });
        let slow = Arc::clone(&inner);
        let tasks = Tasks::new(Arc::new(move |worker| slow.delay(worker)));
        Self { disk: SimulatedDisk::new(Arc::clone(&inner) as Arc<dyn Faults>, Arc::new(tasks)), inner }
    }

    /// The disk for a new process.
    pub(super) fn begin(&self) -> Arc<dyn Disk> {
        self.disk.shared()
    }

    /// The process was killed, but the machine keeps running.
    pub(super) fn kill(&mut self) {
        self.disk = self.disk.kill();
        self.inner.state.lock().failed = None;
    }

    /// The process ended by itself.
    pub(super) fn died(&mut self) {
        self.kill();
    }

    /// The machine lost power: each unsynced piece of data is lost, kept or torn.
    pub(super) fn lose_power(&mut self, random: &mut StdRng) -> Losses {
        let crash_states = self.disk.crash_states();
        let names_kept = random.random_range(0..=crash_states.unsynced_names());
        let mut losses = Losses::default();
        let style = random.random_range(0..4);
        self.disk = self.disk.found(&crash_states, names_kept, &mut |piece| {
            let fate = fate(piece, style, random);
            match fate {
                Fate::Keep => losses.kept += 1,
                Fate::Lose => losses.lost += 1,
                Fate::Torn(_) | Fate::Version(_) => losses.torn += 1,
            }
            fate
        });
        let mut state = self.inner.state.lock();
        (state.cut, state.failed) = (None, None);
        losses
    }

    /// Where a fault cut the power, if it was not handled yet.
    pub(super) fn power_cut_at(&self) -> Option<String> {
        self.inner.state.lock().cut.take()
    }

    /// Durable data whose write or sync failed some time ago, although the process continues. `runs`: the
    /// process has time to notice it.
    pub(super) fn ignored_failure(&self, now_ms: u64, runs: bool) -> Option<String> {
        let mut state = self.inner.state.lock();
        let (_, since) = state.failed.as_mut()?;
        if *since == 0 || !runs {
            *since = now_ms;
        }
        let over = now_ms - *since > LONGEST_DENIAL_MS;
        state.failed.take_if(|_| over).map(|(what, _)| what)
    }

    /// Ends all faults.
    pub(super) fn heal(&mut self) {
        self.inner.slowest_ms.store(0, Ordering::Relaxed);
        self.disk.set_capacity(None);
        let mut state = self.inner.state.lock();
        state.full = None;
        state.aims.clear();
        state.fails_next = None;
        state.failures.clear();
    }

    /// Two runs have this number in common only if the same operations were done on the disk in the same
    /// order.
    pub(super) fn fingerprint(&self) -> u64 {
        self.inner.trace.lock().finish()
    }

    /// Replaces the disk by an empty one.
    pub(super) fn wipe(&mut self) {
        let seed = self.inner.random.lock().random();
        let trace = self.inner.trace.lock().clone();
        *self = Self::traced(seed, trace);
        self.note_exchange();
    }

    /// Records that the replica has run on another disk.
    pub(super) fn note_exchange(&self) {
        self.inner.state.lock().was_exchanged = true;
    }

    /// What a snapshot of the disk at this moment holds.
    pub(super) fn copy(&self) -> Self {
        Self { disk: self.disk.copy(), inner: Arc::clone(&self.inner) }
    }

    /// Whether the folder identifies its replica. A replica whose first start failed may have left other
    /// files.
    pub(super) fn holds_a_replica(&self) -> bool {
        self.disk.files().iter().any(|path| path.ends_with("identity"))
    }

    /// What the storm did that explains why a replica ended with this error.
    pub(super) fn explains_end(&self, why: &str) -> Explanation {
        let state = self.inner.state.lock();
        if why.contains("the state of replica") {
            // Its digest differs from that of the others (guarantee G-9), which no fault of the storm
            // explains.
            return Explanation::None;
        }
        if why.contains("no replica of the cell answers") {
            return Explanation::Alone;
        }
        if state.was_exchanged && why.contains("is an earlier folder") {
            return Explanation::Damage;
        }
        // If it fails in another way, it did not recognise the damage (guarantee G-4).
        if state.damaged && why.contains("damaged") {
            return Explanation::Damage;
        }
        // A full disk must not end a replica that has a log (guarantee G-8), but without space for a log it
        // cannot start.
        if state.full.is_some() && why.contains("no storage space") && !self.has_a_log() {
            return Explanation::NoRoom;
        }
        if why.contains(INJECTED) { Explanation::Passing } else { Explanation::None }
    }

    fn has_a_log(&self) -> bool {
        let of_entries = |path: &PathBuf| path.to_string_lossy().contains("/segment-");
        self.disk.files().iter().any(|path| of_entries(path) && !self.disk.contents(path).is_empty())
    }

    /// The names of all steps that storage operations have done so far.
    pub fn step_names(&self) -> Vec<String> {
        self.inner.state.lock().steps.keys().cloned().collect()
    }

    /// Cuts the power at the `times`-th step of this name from now on, before or after it.
    pub fn cut_power_at(&self, step: &str, times: u64, done: bool) {
        self.inner.state.lock().aims.push(PlannedPowerCut { step: step.to_owned(), times, done });
    }

    /// The next step of this name fails, once.
    pub(super) fn fail_next(&self, step: &'static str) {
        self.inner.state.lock().fails_next = Some(step);
    }

    /// Whether such a step has yet to come.
    pub(super) fn is_to_fail(&self) -> bool {
        self.inner.state.lock().fails_next.is_some()
    }

    /// Changes the duration of each sync.
    pub(super) fn set_sync(&self, sync_ms: u64) {
        self.inner.sync_ms.store(sync_ms, Ordering::Relaxed);
    }

    /// Makes writes to the log wait until this simulated time.
    pub(super) fn hang_until(&self, until_ms: u64) {
        self.inner.hangs_until_ms.store(until_ms, Ordering::Relaxed);
    }

    pub(super) fn hangs(&self, now_ms: u64) -> bool {
        now_ms < self.inner.hangs_until_ms.load(Ordering::Relaxed)
    }

    /// Flips a bit of the newest snapshot while the replica is running. Returns `false` if there is no
    /// snapshot.
    pub(super) fn damage_snapshot(&self, random: &mut StdRng) -> bool {
        let of_snapshot = |path: &PathBuf| {
            let name = path.file_name().map(|name| name.to_string_lossy()).unwrap_or_default();
            name.starts_with("snapshot-") && !name.ends_with(".partial")
        };
        let Some(path) = self.disk.files().into_iter().filter(of_snapshot).max() else { return false };
        let length = self.disk.contents(&path).len() as u64;
        self.inner.state.lock().damaged = true;
        length > 0 && self.disk.flip(&path, random.random_range(0..length), random.random_range(0..8))
    }

    /// Where the log has the entries that a later record shows to be synced, by their indexes (`docs/formats.md`).
    pub(super) fn synced_entries(&self) -> BTreeMap<u64, (PathBuf, Range<u64>)> {
        let mut entries = BTreeMap::new();
        let mut segments = self.disk.files();
        segments.retain(|path| path.starts_with(LOG_FOLDER));
        segments.sort();
        for path in segments {
            let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
            let Some(Ok(sequence)) = name.strip_prefix("segment-").map(str::parse::<u64>) else { continue };
            let bytes = self.disk.contents(&path);
            let mut at = 4_096;
            let mut unsynced = Vec::new();
            while let Some(header) = bytes.get(at as usize..at as usize + 56) {
                let field = |at: usize, length| {
                    header[at..at + length].iter().rfold(0, |sum, it| sum << 8 | u64::from(*it))
                };
                if field(8, 4) != sequence {
                    break;
                }
                let synced =
                    unsynced.extract_if(.., |(_, place): &mut (u64, Range<u64>)| place.end <= field(48, 4));
                entries.extend(synced.map(|(index, place)| (index, (path.clone(), place))));
                if (1..=3).contains(&field(12, 1)) {
                    entries.remove(&field(16, 8));
                    unsynced.push((field(16, 8), at..at + 56 + field(0, 4)));
                }
                at += 56 + field(0, 4).next_multiple_of(8);
            }
        }
        entries
    }

    /// Inverts one bit of each of these bytes. A second call undoes that.
    pub(super) fn garble(&self, path: &Path, bytes: Range<u64>) {
        self.inner.state.lock().damaged = true;
        bytes.for_each(|at| _ = self.disk.flip(path, at, (at % 8) as u8));
    }

    /// Makes the page with this byte unreadable.
    pub(super) fn lose_page(&self, path: &Path, offset: u64) {
        let mut state = self.inner.state.lock();
        let start = offset - offset % 4_096;
        (state.damaged, state.bad_page) = (true, Some((path.to_owned(), start..start + 4_096)));
    }

    /// Turns the rest of a file into zeros.
    pub(super) fn lose_end(&self, path: &Path, offset: u64) {
        self.inner.state.lock().damaged = true;
        let mut bytes = self.disk.contents(path);
        bytes.iter_mut().skip(offset as usize).for_each(|byte| *byte = 0);
        self.disk.set_contents(path, &bytes);
    }

    /// Whether a fault has given the replica a reason for a repair.
    pub(super) fn explains_repair(&self) -> bool {
        let state = self.inner.state.lock();
        state.damaged || state.misread || state.was_exchanged
    }

    /// Adds an operation that fails.
    pub fn fail(&self, failure: Failure) {
        self.inner.state.lock().failures.push(failure);
    }

    /// Makes each turn up to this many milliseconds longer.
    pub fn slow_down(&self, slowest_ms: u64) {
        self.inner.slowest_ms.store(slowest_ms, Ordering::Relaxed);
    }

    /// Ends [`HostDisk::slow_down`], unless it was called again since.
    pub fn speed_up(&self, slowest_ms: u64) {
        let _ = self.inner.slowest_ms.compare_exchange(slowest_ms, 0, Ordering::Relaxed, Ordering::Relaxed);
    }

    /// Limits the free space to this many bytes. Returns a number for ending the shortage.
    pub fn leave_only(&self, bytes: u64) -> u64 {
        self.disk.set_capacity(Some(self.disk.used() + bytes));
        let mut state = self.inner.state.lock();
        state.shortages += 1;
        state.full = Some((state.shortages, self.disk.refused()));
        state.shortages
    }

    /// Ends a shortage, unless another one has begun since. Returns whether a write was refused, or the log
    /// learned that there is no space.
    pub fn give_space(&self, shortage: u64) -> bool {
        let mut state = self.inner.state.lock();
        let Some((_, before)) = state.full.take_if(|(current, _)| *current == shortage) else { return false };
        // A log asks for the free space before it creates a segment, and accepts no more writes if there is
        // too little.
        let told_short = self.disk.least_told(Path::new(LOG_FOLDER)).is_some_and(|free| free < SEGMENT_BYTES);
        self.disk.set_capacity(None);
        told_short || self.disk.refused() > before
    }

    /// Flips one bit in a file of the replica, and returns a description.
    pub fn flip_a_bit(&self, random: &mut StdRng) -> Option<String> {
        let files: Vec<PathBuf> =
            self.disk.files().into_iter().filter(|path| !self.disk.contents(path).is_empty()).collect();
        let of_entries = |path: &&PathBuf| {
            let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
            name.starts_with("segment-") || name.starts_with("snapshot-")
        };
        let entries: Vec<&PathBuf> = files.iter().filter(of_entries).collect();
        let path = match entries.is_empty() || random.random_ratio(1, 4) {
            true if files.is_empty() => return None,
            true => &files[random.random_range(0..files.len())],
            false => entries[random.random_range(0..entries.len())],
        };
        let contents = self.disk.contents(path);
        // Mostly where there is data: zeros for later use do not count.
        let written: Vec<usize> = (0..contents.len()).filter(|at| contents[*at] != 0).collect();
        let at = match written.is_empty() {
            true => random.random_range(0..contents.len()),
            false => written[random.random_range(0..written.len())],
        };
        let bit = random.random_range(0..8);
        self.disk.flip(path, at as u64, bit);
        self.inner.state.lock().damaged = true;
        Some(format!("bit {bit} of byte {at} of {} is flipped", path.display()))
    }

    /// Whether a bit was flipped since the disk was new, noticed or not, or will be.
    pub(super) fn is_damaged(&self) -> bool {
        let state = self.inner.state.lock();
        state.damaged || state.failures.iter().any(|it| it.what == Fails::ReadingTruly)
    }
}

/// Whether a replica must end if this fails, because it cannot know any more what it has promised.
fn must_last(operation: &Operation<'_>) -> bool {
    let is_record = matches!(operation.thing(), "log segment" | "control");
    is_record && matches!(operation.kind, Kind::Write { .. } | Kind::SyncData)
}

impl Inner {
    fn note(&self, operation: &Operation<'_>, name: &str, verdict: &Verdict) {
        let mut trace = self.trace.lock();
        trace.write_u64(operation.serial);
        trace.write(name.as_bytes());
        // The lock file contains the id of the real process.
        if let (Kind::Write { bytes, .. }, false) = (operation.kind, operation.thing() == "lock file") {
            trace.write_u32(crc32c::crc32c(bytes));
        }
        trace.write_u8(u8::from(matches!(verdict, Verdict::Proceed)));
    }

    fn delay(&self, worker: &str) -> Duration {
        let mut random = self.random.lock();
        let usual = Duration::from_micros(random.random_range(USUAL_US.0..=USUAL_US.1));
        let hangs_ms = self.hangs_until_ms.load(Ordering::Relaxed).saturating_sub(crate::engine::now_ms());
        // The writer does one sync in most turns.
        let sync_ms = if worker == WRITER { self.sync_ms.load(Ordering::Relaxed) + hangs_ms } else { 0 };
        let usual = usual + Duration::from_millis(sync_ms);
        let slowest = self.slowest_ms.load(Ordering::Relaxed);
        if slowest == 0 { usual } else { usual + Duration::from_millis(random.random_range(0..=slowest)) }
    }
}

/// Depending on the style, everything is lost, everything is kept, or each piece is decided separately.
fn fate(piece: &UnsyncedPiece, style: u32, random: &mut StdRng) -> Fate {
    match style {
        0 => Fate::Lose,
        1 => Fate::Keep,
        _ => match random.random_range(0..8) {
            0..3 => Fate::Keep,
            3..6 => Fate::Lose,
            6 => Fate::Torn(random.random_range(0..512)),
            _ => Fate::Version(random.random_range(0..=piece.versions)),
        },
    }
}
