//! Spare segments: files that were filled with zeros in advance, so that an append never waits for new
//! blocks, or old segments to reuse.
//!
//! They are also the log's reserve. While the disk is too full for a new one, the current segment still has
//! room for the records of elections, and [`super::Log::space`] reports that nothing more should be proposed.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::oneshot;

use super::segment::Segment;
use super::{LogError, Shared, Space};
use crate::storage::disk::{Access, Disk, DiskFile, Turn, Worker, is_no_space};

/// How many spares are kept. Others are removed.
const KEPT: usize = 2;
/// How much is written and synced at once. A longer sync would delay the appends to another file.
const STEP_BYTES: u64 = 256 << 10;
/// The same when appends wait for the spare, so that there is nothing to delay.
pub(super) const URGENT_STEP_BYTES: u64 = 8 << 20;
/// The pause between steps, so that filling a spare takes only part of the disk's time.
const PAUSE: Duration = Duration::from_millis(5);
const PREFIX: &str = "spare-";
const PARTIAL: &str = "partial";

/// A file that can become a segment. It contains zeros, or old records that no longer count.
pub(super) struct Spare {
    pub(super) path: PathBuf,
    pub(super) file: Arc<dyn DiskFile>,
    pub(super) size: u64,
}

#[derive(Default)]
pub(super) struct Spares {
    ready: Vec<Spare>,
    /// The size of the spare that is needed.
    wanted: Option<u64>,
    /// Whether the writer is waiting for it.
    urgent: bool,
    /// Whether the log is written in large groups, for which zeros would double the writes and save little.
    pub(super) is_bulk: bool,
    pub(super) shortage: Option<Space>,
    last_number: u64,
}

impl Spares {
    /// Finds the spares in a log's folder.
    pub(super) fn open(disk: &dyn Disk, folder: &Path, size: u64) -> Result<Self, LogError> {
        let mut spares = Self::default();
        for name in disk.list(folder).map_err(LogError::io("list", folder))? {
            let Some(number) = name.strip_prefix(PREFIX) else {
                continue;
            };
            let path = folder.join(&name);
            let whole = number.parse::<u64>().ok();
            spares.last_number = spares.last_number.max(whole.unwrap_or(0));
            let file = disk.open(&path, Access::Write).map_err(LogError::io("open", &path))?;
            let length = file.length().map_err(LogError::io("read", &path))?;
            if whole.is_some() && length == size && spares.ready.len() < KEPT {
                spares.ready.push(Spare { path, file, size });
            } else {
                Self::discard(disk, &path);
            }
        }
        Ok(spares)
    }

    /// Returns a spare of at least `size` bytes.
    pub(super) fn take(&mut self, size: u64) -> Option<Spare> {
        let at = self.ready.iter().position(|spare| spare.size >= size)?;
        Some(self.ready.swap_remove(at))
    }

    /// Requests a spare. Returns whether the maker has to be woken.
    pub(super) fn want(&mut self, size: u64, urgent: bool) -> bool {
        let unmet = self.ready.iter().all(|spare| spare.size < size);
        let news = unmet && (self.wanted.is_none_or(|wanted| wanted < size) || (urgent && !self.urgent));
        if unmet {
            self.wanted = Some(self.wanted.unwrap_or(0).max(size));
            self.urgent |= urgent;
        }
        news
    }

    /// Keeps a segment's file for reuse, or removes it.
    pub(super) fn retire(&mut self, disk: &dyn Disk, folder: &Path, segment: Arc<Segment>, size: u64) {
        // A reader that still holds the segment must find the old contents in it.
        let segment = match Arc::try_unwrap(segment) {
            Ok(segment) if segment.size == size && self.ready.len() < KEPT => segment,
            Ok(segment) => return Self::discard(disk, &segment.path),
            Err(segment) => return Self::discard(disk, &segment.path),
        };
        let path = self.new_path(folder);
        match disk.rename(&segment.path, &path) {
            Ok(()) => {
                self.ready.push(Spare { path, file: segment.file, size });
                if self.wanted.is_some_and(|wanted| wanted <= size) && self.shortage.take().is_some() {
                    (self.wanted, self.urgent) = (None, false);
                }
            }
            Err(_) => Self::discard(disk, &segment.path),
        }
    }

    /// Removes a file that isn't needed. If that fails, the next start tries again.
    pub(super) fn discard(disk: &dyn Disk, path: &Path) {
        if let Err(error) = disk.remove(path)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(path = %path.display(), %error, "cannot remove a log file that is no longer needed");
        }
    }

    /// Removes the spares of a log that is not open.
    pub(super) fn discard_all(disk: &dyn Disk, folder: &Path) -> io::Result<()> {
        let spares = disk.list(folder)?.into_iter().filter(|name| name.starts_with(PREFIX));
        spares.for_each(|name| Self::discard(disk, &folder.join(name)));
        Ok(())
    }

    /// Forgets the spares whose files are not among these.
    pub(super) fn retain(&mut self, names: &[String]) {
        self.ready.retain(|spare| names.iter().any(|name| spare.path.ends_with(name)));
    }

    pub(super) fn bytes(&self) -> u64 {
        self.ready.iter().map(|spare| spare.size).sum()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ready.is_empty()
    }

    fn new_path(&mut self, folder: &Path) -> PathBuf {
        self.last_number += 1;
        folder.join(format!("{PREFIX}{:06}", self.last_number))
    }
}

/// Fills a file with zeros step by step.
pub(super) struct ZeroFill {
    pub(super) spare: Spare,
    filled: u64,
}

impl ZeroFill {
    pub(super) fn begin(disk: &dyn Disk, path: PathBuf, size: u64) -> io::Result<Self> {
        let free = disk.free_bytes(path.parent().unwrap_or(&path))?;
        if free < size {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let file = disk.open(&path, Access::Create)?;
        Ok(Self { spare: Spare { path, file, size }, filled: 0 })
    }

    /// Writes this many more bytes. Returns true when the whole file has been filled and synced.
    pub(super) fn step(&mut self, bytes: u64) -> io::Result<bool> {
        let to = self.spare.size.min(self.filled + bytes);
        self.spare.file.fill_with_zeros(self.filled, to)?;
        self.spare.file.sync_data()?;
        // Cached zeros would be in large folios, and each small append would then dirty a whole one.
        self.spare.file.evict(self.filled, to);
        self.filled = to;
        Ok(self.filled == self.spare.size)
    }

    /// Only reserves the rest of the file.
    fn allocate(&self) -> io::Result<()> {
        self.spare.file.allocate(self.filled, self.spare.size)?;
        self.spare.file.sync_data()
    }
}

/// The worker that creates spares.
pub(super) struct SpareMaker {
    pub(super) shared: Arc<Shared>,
    pub(super) making: Option<ZeroFill>,
    /// Dropped last, which signals that the folder is no longer in use.
    pub(super) _gone: oneshot::Sender<()>,
}

impl Worker for SpareMaker {
    fn turn(&mut self, _rested: bool) -> Turn {
        // The maker can't stop earlier, because the writer may need a spare to finish its work.
        if self.shared.tail.lock().failed.is_some() {
            self.give_up();
            return Turn::Done;
        }
        let (wanted, urgent) = {
            let spares = self.shared.spares.lock();
            (spares.wanted, spares.urgent)
        };
        let Some(size) = wanted else { return Turn::Wait };
        match self.advance(size, if urgent { URGENT_STEP_BYTES } else { STEP_BYTES }) {
            Ok(true) => Turn::Again,
            Ok(false) if urgent => Turn::Again,
            Ok(false) => Turn::WaitAtMost(PAUSE),
            Err(error) => {
                self.report(&error, size);
                Turn::WaitAtMost(self.shared.options.retry_interval)
            }
        }
    }
}

impl SpareMaker {
    fn advance(&mut self, size: u64, step: u64) -> io::Result<bool> {
        if self.making.as_ref().is_some_and(|making| making.spare.size < size) {
            self.give_up();
        }
        let making = match &mut self.making {
            Some(making) => making,
            None if self.shared.bytes_on_disk() + size > self.shared.most_bytes.load(Ordering::Relaxed) => {
                return Err(io::Error::other("the log has its share of the disk, and waits for a snapshot"));
            }
            None => {
                let path = self.shared.spares.lock().new_path(&self.shared.folder);
                self.making.insert(ZeroFill::begin(&*self.shared.disk, path.with_extension(PARTIAL), size)?)
            }
        };
        if self.shared.spares.lock().is_bulk {
            making.allocate()?;
        } else if !making.step(step)? {
            return Ok(false);
        }
        let whole = making.spare.path.with_extension("");
        self.shared.disk.rename(&making.spare.path, &whole)?;
        if let Some(making) = self.making.take() {
            let mut spares = self.shared.spares.lock();
            spares.ready.push(Spare { path: whole, ..making.spare });
            (spares.wanted, spares.urgent, spares.shortage) = (None, false, None);
        }
        self.shared.wake_writer();
        Ok(true)
    }

    /// A full disk is not a failure: the maker tries again until there is space (guarantee G-8).
    fn report(&mut self, error: &io::Error, size: u64) {
        self.give_up();
        let free = self.shared.disk.free_bytes(&self.shared.folder).ok();
        let assumed = if is_no_space(error) { 0 } else { size };
        let shortage = Space::Short { free: free.unwrap_or(assumed), needed: size };
        let mut spares = self.shared.spares.lock();
        if spares.shortage.is_none() {
            let reason = if is_no_space(error) {
                "the disk is full, so free some space"
            } else {
                "the log cannot grow"
            };
            tracing::warn!(folder = %self.shared.folder.display(), %error, free, needed = size, "{reason}: this replica will soon stop accepting writes, and resumes without a restart");
        }
        spares.shortage = Some(shortage);
        drop(spares);
        self.shared.wake_writer();
    }

    fn give_up(&mut self) {
        if let Some(making) = self.making.take() {
            Spares::discard(&*self.shared.disk, &making.spare.path);
        }
    }
}
