//! File access. Everything that is stored goes through two small traits, so that a simulation can replace the
//! disk.
//!
//! The calls of a [`Disk`] block. Code that must not block leaves them to a [`Worker`] (the log's writer) or
//! to [`run`] (readers). [`RealDisk`], which is used in production, runs each worker on a thread. A
//! simulation runs its workers itself, without threads and with its own clock.

#[cfg(feature = "simulation")]
pub mod simulated;
mod platform;
mod reclaim;
mod real;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

pub use real::RealDisk;
#[cfg(feature = "simulation")]
pub(crate) use simulated::simulated_delay;

/// How much longer a sync took than the time that passed during it. On a real disk this is nothing.
#[cfg(not(feature = "simulation"))]
pub(crate) const fn simulated_delay() -> Duration {
    Duration::ZERO
}

/// The earlier name of [`simulated`].
#[cfg(feature = "simulation")]
#[deprecated(note = "use `simulated`")]
pub mod imagined {
    pub use super::simulated::*;
    pub use super::simulated::{CrashStates as Wreck, SimulatedDisk as ImaginedDisk};
}

/// How a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Access {
    /// An existing file, for reading.
    Read,
    /// An existing file, for reading and writing.
    Write,
    /// A new file, for reading and writing. An existing file of that name is emptied.
    Create,
}

/// Where a path leads.
#[derive(Clone, Copy, Debug)]
pub struct Place {
    /// The id of the mount, or else the device.
    pub(crate) mount: u64,
    /// The device and the inode.
    pub(crate) directory: (u64, u64),
}

/// The file system of a real or simulated disk. All calls block.
pub trait Disk: Send + Sync + 'static {
    /// Opens a file.
    fn open(&self, path: &Path, access: Access) -> io::Result<Arc<dyn DiskFile>>;

    /// Creates a folder and its parents. It may exist already. Only the owner may enter a new one.
    fn create_directory(&self, path: &Path) -> io::Result<()>;

    /// Creates a subfolder in one of the replica's folders. It is accessible to the same users as its parent.
    fn create_directory_within(&self, path: &Path) -> io::Result<()> {
        self.create_directory(path)
    }

    /// Removes the permissions of everybody but the folder's owner and group. Returns whether there were any.
    fn close_to_others(&self, _path: &Path) -> io::Result<bool> {
        Ok(false)
    }

    /// Lists the names in a folder, sorted.
    fn list(&self, path: &Path) -> io::Result<Vec<String>>;

    /// Renames a file and replaces any file with the new name. The change survives a power cut once the
    /// folder is synced.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file. The change survives a power cut once the folder is synced.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Makes creations, renames and removals in a folder survive a power cut.
    fn sync_directory(&self, path: &Path) -> io::Result<()>;

    /// How many more bytes can be written to the file system that contains `path`.
    fn free_bytes(&self, path: &Path) -> io::Result<u64>;

    /// The size of the file system that contains `path`, if it is known.
    fn size_bytes(&self, _path: &Path) -> Option<u64> {
        None
    }

    /// Where the path of a folder leads now, if that is known.
    fn place(&self, _path: &Path) -> Option<Place> {
        None
    }

    /// Locks a file against every other opener until the guard is dropped. The file is created if necessary.
    /// Fails with [`io::ErrorKind::WouldBlock`] if somebody else holds the lock.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>>;

    /// Starts a worker. It gets a first turn now, and another one after each [`Wake::wake`].
    fn start(&self, name: &str, worker: Box<dyn Worker>) -> io::Result<Arc<dyn Wake>>;

    /// The delay of a reader's next call on a disk whose calls don't block. A simulated disk uses this to
    /// model latency.
    fn latency(&self) -> Duration {
        Duration::ZERO
    }

    /// Whether calls take real time, so that async tasks must leave them to a thread.
    fn blocks(&self) -> bool;
}

/// An open file. Several threads may call it at once.
pub trait DiskFile: Send + Sync + 'static {
    /// Writes all bytes at an offset. They survive a power cut once the file is synced.
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Fills the buffer from an offset. Fails with [`io::ErrorKind::UnexpectedEof`] past the end.
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;

    /// The file's length in bytes.
    fn length(&self) -> io::Result<u64>;

    /// Truncates the file, or extends it with zeros that take no space yet.
    fn set_length(&self, length: u64) -> io::Result<()>;

    /// Writes zeros over `from..to`. Later writes to that range then change neither the file's length nor its
    /// blocks, so that syncing them doesn't touch the file system's journal and can't run out of space.
    fn fill_with_zeros(&self, from: u64, to: u64) -> io::Result<()>;

    /// Makes `from..to` read as zeros and reserves its space, without writing it if that is possible. The sync after
    /// the first write to each block then also has to write metadata.
    fn allocate(&self, from: u64, to: u64) -> io::Result<()> {
        self.fill_with_zeros(from, to)
    }

    /// Returns when everything that was written, and the length, are on the disk (`fdatasync`).
    fn sync_data(&self) -> io::Result<()>;

    /// Hints that the synced bytes in `from..to` will not be read soon, so that they may leave the page cache.
    fn evict(&self, _from: u64, _to: u64) {}
}

/// Holds a lock until dropped.
pub trait Lock: Send + Sync {
    /// Writes a note into the locked file, for other processes that fail to lock it.
    fn note(&self, text: &str) -> io::Result<()>;
}

/// Work that is done in turns, by one caller at a time, outside async tasks.
pub trait Worker: Send + 'static {
    /// Does the pending work. `rested` means that the timeout which the last turn requested has passed
    /// without a wake-up.
    fn turn(&mut self, rested: bool) -> Turn;
}

/// When a worker wants its next turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Turn {
    /// Immediately.
    Again,
    /// When it is woken.
    Wait,
    /// When it is woken, or after this time.
    WaitAtMost(Duration),
    /// Never. The worker is dropped.
    Done,
}

/// Wakes a worker. It may be called from anywhere, including the worker's own turn.
pub trait Wake: Send + Sync {
    /// Gives the worker a turn that begins after this call. Costs little if the worker is already awake.
    fn wake(&self);
}

/// Runs blocking work from an async task: on a thread if the disk blocks, otherwise in place.
pub async fn run<R: Send + 'static>(
    disk: &Arc<dyn Disk>,
    work: impl FnOnce() -> io::Result<R> + Send + 'static,
) -> io::Result<R> {
    if disk.blocks() {
        return tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?;
    }
    let before = disk.latency();
    let after = disk.latency();
    if before.is_zero() && after.is_zero() {
        return work();
    }
    // As on a thread, the work is done even if nobody waits for the result any more.
    let slowly = async move {
        tokio::time::sleep(before).await;
        let done = work();
        tokio::time::sleep(after).await;
        done
    };
    tokio::spawn(slowly).await.map_err(io::Error::other)?
}

/// Does two blocking jobs, in parallel if the disk takes real time.
pub(crate) fn both<A: Send, B>(
    disk: &dyn Disk,
    first: impl FnOnce() -> A + Send,
    second: impl FnOnce() -> B,
) -> (A, B) {
    if !disk.blocks() {
        return (first(), second());
    }
    std::thread::scope(|scope| {
        let first = scope.spawn(first);
        let second = second();
        (first.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)), second)
    })
}

/// Drops a value that takes long to free, without delaying the calling task.
pub(crate) fn drop_in_background(disk: &dyn Disk, value: impl Send + 'static) {
    if disk.blocks() {
        tokio::task::spawn_blocking(move || drop(value));
    }
}

/// Creates a folder inside one of the replica's and syncs its name. An existing folder is synced too, because
/// whoever created it may have stopped before doing so. POSIX promises nothing about a folder whose parent
/// was never synced, whatever was synced inside it.
pub(crate) fn make_folder(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    disk.create_directory_within(path)?;
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    match disk.sync_directory(parent.unwrap_or(Path::new("."))) {
        // A folder that can't be opened was created earlier, by somebody else.
        Err(error) if error.kind() != io::ErrorKind::PermissionDenied => Err(error),
        _ => Ok(()),
    }
}

/// Advice on an error with a replica's files, where there is any. Those who start a replica as root, or
/// restore its folder, often leave files that belong to root.
pub(crate) fn advice(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied => {
            "; the data folder and everything in it must belong to the user that runs the replica: create it \
             if necessary, and run `chown -R USER FOLDER` as root"
        }
        _ => "",
    }
}

/// Whether an error means that the disk is full. Unlike other disk failures, this may be temporary.
pub fn is_no_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Whether the disk is full, or the process may open no more files. Both may be temporary.
pub(crate) fn is_exhausted(error: &io::Error) -> bool {
    use rustix::io::Errno;
    let outermost: &(dyn std::error::Error + 'static) = error;
    let causes = std::iter::successors(Some(outermost), |error| error.source());
    let mut numbers = causes.filter_map(|cause| Errno::from_io_error(cause.downcast_ref()?));
    is_no_space(error) || numbers.any(|number| [Errno::MFILE, Errno::NFILE].contains(&number))
}

/// Whether a read failed because the disk or the file system has lost the data, as with a bad sector. ext4, XFS and Btrfs
/// report their own checksums with these numbers too.
pub(crate) fn is_unreadable(error: &io::Error) -> bool {
    use rustix::io::Errno;
    Errno::from_io_error(error).is_some_and(|number| [Errno::IO, Errno::BADMSG].contains(&number))
}

/// The names in a folder. A folder that is missing has none.
pub(crate) fn names_in(disk: &dyn Disk, folder: &Path) -> io::Result<Vec<String>> {
    match disk.list(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        names => names,
    }
}
