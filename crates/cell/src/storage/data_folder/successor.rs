//! Replaces the contents of a data folder with those of another cell. The new contents are prepared inside
//! the folder, because a mounted disk has no room next to its top directory.
//!
//! The old contents stay in a subfolder that is named after the new cell. If a crash interrupts the
//! replacement at any step, the folder is the old one, the new one, or one without an identity, in which no
//! replica starts.

use std::io;
use std::path::{Path, PathBuf};

use super::{
    DataFolder, FolderError, IDENTITY, LOCK, LOG, Owner, REPLACING, SNAPSHOTS, io_error, lock, read_identity,
};
use crate::storage::disk::{self, Disk};

/// The folder in which the new contents are being prepared.
pub(super) const PARTIAL: &str = "successor.partial";
/// The folder with finished contents that only have to be moved into place.
const READY: &str = "successor";
/// The folder with the old contents. The number of the new cell follows this prefix.
const BEFORE: &str = "before-";

/// Whether a folder without an identity contains one that is ready to replace it.
pub(super) fn is_ready(disk: &dyn Disk, folder: &Path) -> bool {
    read_identity(disk, &folder.join(READY)).is_ok()
}

/// The result of replacing a folder's contents.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Succession {
    /// The replica that the folder now belongs to.
    pub owner: Owner,
    /// Where the old contents are.
    pub before: PathBuf,
}

impl DataFolder {
    /// Creates an empty data folder for the new contents and returns its path. Blocks.
    pub(crate) fn prepare_successor(&self) -> io::Result<PathBuf> {
        prepare(&*self.disk, &self.path)
    }

    /// Replaces the folder's contents with the prepared ones. Neither may be in use. Blocks.
    pub(crate) fn succeed(self) -> Result<Succession, FolderError> {
        succeed(&*self.disk, &self.path)
    }

    /// Completes a replacement that a crash interrupted. Returns `None` if there was none. Blocks.
    pub(crate) fn finish_succession(disk: &dyn Disk, path: &Path) -> Result<Option<Succession>, FolderError> {
        if !is_ready(disk, path) {
            return Ok(None);
        }
        match DataFolder::owner_of(disk, path) {
            Ok(Some(_)) => return Ok(None),
            Ok(None) | Err(FolderError::Damaged { .. }) => {}
            Err(error) => return Err(error),
        }
        let _lock = lock(disk, path)?;
        take_place(disk, path).map(Some)
    }
}

/// See [`DataFolder::prepare_successor`].
pub(super) fn prepare(disk: &dyn Disk, folder: &Path) -> io::Result<PathBuf> {
    // Contents that were ready are removed too, because the replica may have continued since.
    for left in [PARTIAL, READY] {
        match std::fs::remove_dir_all(folder.join(left)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    let partial = folder.join(PARTIAL);
    disk::make_folder(disk, &partial)?;
    Ok(partial)
}

/// See [`DataFolder::succeed`].
pub(super) fn succeed(disk: &dyn Disk, folder: &Path) -> Result<Succession, FolderError> {
    let partial = folder.join(PARTIAL);
    let ready = folder.join(READY);
    disk.rename(&partial, &ready).map_err(io_error("rename", &partial))?;
    disk.sync_directory(folder).map_err(io_error("sync", folder))?;
    take_place(disk, folder)
}

fn take_place(disk: &dyn Disk, folder: &Path) -> Result<Succession, FolderError> {
    let ready = folder.join(READY);
    let (owner, ..) = read_identity(disk, &ready)?;
    let before = folder.join(format!("{BEFORE}{:016x}", owner.cell_id));
    disk::make_folder(disk, &before).map_err(io_error("create", &before))?;
    let holds = |at: &Path, name: &str| {
        disk.list(at).map(|names| names.iter().any(|found| found == name)).map_err(io_error("list", at))
    };
    let move_to = |from: PathBuf, to: PathBuf| disk.rename(&from, &to).map_err(io_error("rename", &from));
    let sync = |path: &Path| disk.sync_directory(path).map_err(io_error("sync", path));
    // Files that have been moved are no longer in the other folder. The identity is the first to leave and
    // the last to arrive.
    for name in [IDENTITY, REPLACING, LOG, SNAPSHOTS] {
        let is_old = name == REPLACING || holds(&ready, name)?;
        if is_old && holds(folder, name)? {
            move_to(folder.join(name), before.join(name))?;
            sync(&before)?;
            sync(folder)?;
        }
    }
    for name in [LOG, SNAPSHOTS, IDENTITY] {
        if holds(&ready, name)? {
            move_to(ready.join(name), folder.join(name))?;
            sync(folder)?;
        }
    }
    // What remains in it is no longer needed.
    let _ = disk.remove(&ready.join(LOCK));
    let _ = std::fs::remove_dir(&ready);
    Ok(Succession { owner, before })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::storage::disk::RealDisk;
    use crate::storage::log::LogOptions;

    fn owner(cell_id: u64) -> Owner {
        Owner { cell: "west".to_owned(), cell_id, replica: 1 }
    }

    fn open(path: &Path, cell_id: u64) -> Result<DataFolder, FolderError> {
        DataFolder::open_by(Arc::new(RealDisk), path, owner(cell_id), None)
    }

    async fn fill(path: &Path, cell_id: u64) -> DataFolder {
        let mut folder = open(path, cell_id).expect("it is new");
        let options = LogOptions { segment_bytes: 64 << 10, ..LogOptions::default() };
        folder.open_log(options).expect("a log").close().await;
        folder.open_snapshots().expect("a folder for snapshots");
        folder
    }

    /// After a crash at any step, the folder is either refused or complete, and the replacement can be
    /// finished.
    #[tokio::test]
    async fn a_succession_survives_a_crash_at_any_step() {
        let moves = [IDENTITY, LOG, SNAPSHOTS];
        for steps in 0..=2 * moves.len() {
            let place = tempfile::tempdir().expect("a temporary folder");
            let path = place.path();
            let folder = fill(path, 1).await;
            let partial = folder.prepare_successor().expect("there is none yet");
            drop(fill(&partial, 2).await);
            drop(folder);
            let (ready, before) = (path.join(READY), path.join("before-0000000000000002"));
            std::fs::rename(&partial, &ready).expect("it is there");
            std::fs::create_dir(&before).expect("there is none yet");
            let out = moves.iter().map(|name| (path.join(name), before.join(name)));
            let back = [LOG, SNAPSHOTS, IDENTITY].map(|name| (ready.join(name), path.join(name)));
            for (from, to) in out.chain(back).take(steps) {
                std::fs::rename(from, to).expect("it is there");
            }
            let is_half = (1..2 * moves.len()).contains(&steps);
            if is_half {
                for cell_id in [1, 2] {
                    let refused = open(path, cell_id).err();
                    assert!(matches!(refused, Some(FolderError::HalfRecovered { .. })), "{refused:?}");
                }
            }
            let done = DataFolder::finish_succession(&RealDisk, path).expect("it can be finished");
            assert_eq!(done.is_some(), is_half);
            let now = if steps == 0 { 1 } else { 2 };
            assert!(open(path, now).expect("it is whole").open_log(LogOptions::default()).is_ok());
            assert_eq!(before.join(LOG).join("control").exists(), steps > 0);
        }
    }
}
