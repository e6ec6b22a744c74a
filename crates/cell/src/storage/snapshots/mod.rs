//! Snapshots on disk. They are written as a stream, put in place in one step, and sent and received in pieces
//! (guarantee G-5).
//!
//! The folder contains the newest snapshot, and possibly one that is being written (`….partial`) and one that
//! is being received (`receiving-…`). An interrupted transfer continues where it stopped, even after a
//! restart. All calls block.

mod error;
pub(crate) mod format;
mod file;
mod read_ahead;
mod write;
mod following;
mod receiving;
mod damage;
#[cfg(test)]
mod fuzz;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::type_config::alias::SnapshotMetaOf;
use parking_lot::Mutex;
use tokio::time::Instant;

pub use self::error::SnapshotError;
pub use self::file::{SnapshotBody, SnapshotFile};
pub(crate) use self::following::Verified;
use self::receiving::Arriving;
pub use self::receiving::ReceivingSnapshot;
pub use self::write::SnapshotWriter;
use crate::consensus::TypeConfig;
use crate::storage::disk::{self, Access, Disk};
use crate::storage::log::Identity;

pub(crate) type Meta = SnapshotMetaOf<TypeConfig>;

/// The index and the term in the name of a snapshot.
pub(crate) type SnapshotName = (u64, u64);

const PARTIAL: &str = ".partial";
const RECEIVING: &str = "receiving-";
/// How much is written between syncs. Syncing a whole snapshot at once would delay the log's syncs for as
/// long.
const SYNC_BYTES: u64 = 4 << 20;
/// A snapshot that does not fit on the disk is tried again within this time, if it is still wanted.
const TRIED_AGAIN: Duration = Duration::from_secs(10);

/// The snapshots of a replica. Clones refer to the same store.
#[derive(Clone)]
pub struct SnapshotStore {
    inner: Arc<Inner>,
}

struct Inner {
    disk: Arc<dyn Disk>,
    folder: PathBuf,
    cell_id: u64,
    newest: Mutex<Option<SnapshotFile>>,
    /// What is wrong with the newest snapshot.
    damage: Mutex<Option<String>>,
    /// The first damage that nobody has reported yet.
    finding: Mutex<Option<String>>,
    /// When the disk last had no room for another snapshot.
    no_room_at: Mutex<Option<Instant>>,
    /// Held while a snapshot is put in place.
    placing: Mutex<()>,
    /// Makes the names of files that are written at the same time different.
    written: AtomicU64,
    /// How many snapshots were put in place, written here or received.
    placed: AtomicU64,
    arriving: Mutex<Arriving>,
}

impl SnapshotStore {
    /// Opens the folder, which is created if necessary, and its newest snapshot. Removes files that a crash
    /// left behind.
    pub fn open(disk: Arc<dyn Disk>, folder: &Path, identity: Identity) -> io::Result<Self> {
        let cell_id = identity.cell_id;
        disk::make_folder(&*disk, folder).map_err(SnapshotError::io("create", folder))?;
        let names = disk.list(folder).map_err(SnapshotError::io("list", folder))?;
        for name in names.iter().filter(|name| name.ends_with(PARTIAL)) {
            remove(&*disk, &folder.join(name));
        }
        let receiving: Vec<_> = names.iter().filter(|name| name.starts_with(RECEIVING)).collect();
        if receiving.len() > 1 {
            receiving.iter().for_each(|name| remove(&*disk, &folder.join(name)));
        }
        let mut found: Vec<(u64, u64, &String)> = names.iter().filter_map(|name| place_of(name)).collect();
        found.sort_unstable();
        let newest = match found.pop() {
            Some((_, _, name)) => {
                let path = folder.join(name);
                let file = disk.open(&path, Access::Read).map_err(SnapshotError::io("open", &path))?;
                Some(SnapshotFile::open(&path, file, cell_id)?)
            }
            None => None,
        };
        // The newest snapshot was complete on disk before it got its name.
        found.iter().for_each(|(_, _, name)| remove(&*disk, &folder.join(name)));
        disk.sync_directory(folder).map_err(SnapshotError::io("sync", folder))?;
        Ok(Self::with_newest(disk, folder, cell_id, newest))
    }

    fn with_newest(disk: Arc<dyn Disk>, folder: &Path, cell_id: u64, newest: Option<SnapshotFile>) -> Self {
        Self {
            inner: Arc::new(Inner {
                disk,
                folder: folder.to_owned(),
                cell_id,
                newest: Mutex::new(newest),
                damage: Mutex::default(),
                finding: Mutex::default(),
                no_room_at: Mutex::default(),
                placing: Mutex::new(()),
                written: AtomicU64::new(0),
                placed: AtomicU64::new(0),
                arriving: Mutex::default(),
            }),
        }
    }

    /// The size of all snapshots, including those that are being written or received. Blocks.
    pub(crate) fn bytes_on_disk(&self) -> io::Result<u64> {
        let Inner { disk, folder, .. } = &*self.inner;
        // A file may be renamed or removed meanwhile.
        let length =
            |name: String| disk.open(&folder.join(name), Access::Read).and_then(|file| file.length()).ok();
        Ok(disk.list(folder)?.into_iter().filter_map(length).sum())
    }

    /// The newest complete snapshot. Does not block.
    pub fn newest(&self) -> Option<SnapshotFile> {
        self.inner.newest.lock().clone()
    }

    /// How many snapshots have become the newest one since the store was opened, written here or received.
    pub fn count(&self) -> u64 {
        self.inner.placed.load(Ordering::Relaxed)
    }

    /// The damage found in the newest snapshot, if any. A damaged snapshot must be replaced by another one.
    /// Does not block.
    pub fn damage(&self) -> Option<String> {
        self.inner.damage.lock().clone()
    }

    /// Records that the disk had no room for a snapshot that was written or received.
    pub(crate) fn note_no_room(&self) {
        *self.inner.no_room_at.lock() = Some(Instant::now());
    }

    /// Whether a snapshot is waiting for room on the disk.
    pub(crate) fn waits_for_room(&self) -> bool {
        self.inner.no_room_at.lock().is_some_and(|at| at.elapsed() < TRIED_AGAIN)
    }

    /// How many more bytes can be written to the disk. Check this before writing a snapshot that could wait.
    pub fn free_bytes(&self) -> io::Result<u64> {
        let Inner { disk, folder, .. } = &*self.inner;
        Ok(disk.free_bytes(folder).map_err(SnapshotError::io("check the free space in", folder))?)
    }

    /// Makes a received snapshot the newest one and removes older ones. Does nothing if it already is. A
    /// snapshot older than the newest one is refused.
    pub fn adopt(&self, file: &SnapshotFile) -> io::Result<()> {
        let inner = &*self.inner;
        let _placing = inner.placing.lock();
        let newest = inner.newest.lock().clone();
        if let Some(newest) = &newest {
            if newest.is_same(file) {
                return Ok(());
            }
            if newest.meta().last_log_id > file.meta().last_log_id {
                let message = format!("{file:?} is older than {newest:?}, which is in use");
                return Err(SnapshotError::Refused(message).into());
            }
        }
        let path = inner.folder.join(name_of(file.meta()));
        inner.disk.rename(file.path(), &path).map_err(SnapshotError::io("rename", file.path()))?;
        Ok(self.set_newest(path, file, newest.as_ref())?)
    }

    /// The file already has its name. The folder is synced before the older snapshot is removed.
    fn set_newest(
        &self,
        path: PathBuf,
        file: &SnapshotFile,
        older: Option<&SnapshotFile>,
    ) -> Result<(), SnapshotError> {
        let inner = &*self.inner;
        inner.disk.sync_directory(&inner.folder).map_err(SnapshotError::io("sync", &inner.folder))?;
        let placed = file::Inner {
            path,
            file: Arc::clone(&file.inner.file),
            meta: file.meta().clone(),
            ..*file.inner
        };
        let placed = SnapshotFile { inner: Arc::new(placed) };
        if let Some(older) = older.filter(|older| older.path() != placed.path()) {
            remove(&*inner.disk, older.path());
        }
        *inner.newest.lock() = Some(placed);
        inner.placed.fetch_add(1, Ordering::Relaxed);
        *inner.damage.lock() = None;
        *inner.no_room_at.lock() = None;
        Ok(())
    }
}

/// The names sort in the order of the snapshots.
fn name_of(meta: &Meta) -> String {
    let (index, term) = meta.last_log_id.map_or((0, 0), |log_id| (log_id.index, log_id.leader_id.term));
    format!("snapshot-{index}-{term}")
}

/// The index and term in a snapshot's name, or `None` for other files.
fn place_of(name: &String) -> Option<(u64, u64, &String)> {
    let (index, term) = name.strip_prefix("snapshot-")?.split_once('-')?;
    Some((index.parse().ok()?, term.parse().ok()?, name))
}

/// Removes a file that isn't needed. If that fails, the next start tries again.
fn remove(disk: &dyn Disk, path: &Path) {
    // A real disk frees a large file in steps when its last handle is closed. Without a handle, it would stall.
    let _handle = disk.blocks().then(|| disk.open(path, Access::Read));
    if let Err(error) = disk.remove(path)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(path = %path.display(), %error, "cannot remove a snapshot file that is no longer needed");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::disk::RealDisk;

    /// The lack of room is reported as long as somebody keeps trying, and only until a snapshot fits.
    #[tokio::test(start_paused = true)]
    async fn a_snapshot_that_finds_no_room_is_remembered() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let identity = Identity { cell_id: 1, replica: 1 };
        let store = SnapshotStore::open(Arc::new(RealDisk), folder.path(), identity).expect("a new folder");
        assert!(!store.waits_for_room());
        store.note_no_room();
        assert!(store.waits_for_room());
        store.write(Meta::default(), |_| Ok(())).expect("there is room");
        assert!(!store.waits_for_room());
        assert_eq!(store.count(), 1);
        store.note_no_room();
        tokio::time::advance(TRIED_AGAIN).await;
        assert!(!store.waits_for_room(), "nobody wants it any more");
    }
}
