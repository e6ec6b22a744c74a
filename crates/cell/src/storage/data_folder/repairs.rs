//! What a data folder needs for its repair, and its record of repairs (guarantees G-4, G-17).

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::{
    DataFolder, Entrance, FolderError, IDENTITY, LOG, Owner, REPLACING, SNAPSHOTS, Stage, io_error, lock,
    read_identity, read_small, replace_file, write_identity, write_marker,
};
use crate::storage::disk::{self, Access, Disk};
use crate::storage::log::{CONTROL_NAME, LogError, Salvage, identity_in};
use crate::storage::snapshots::{SnapshotName, SnapshotStore};

const REPAIRS: &str = "repairs";
const REPAIRS_NEW: &str = "repairs.new";
/// The folder with the files that could not be repaired the last time.
const DAMAGED: &str = "damaged";
/// Those files are kept if they take at most one part in this many of the disk, which the capacity does not count on.
const DAMAGED_SHARE: u64 = 8;

/// How often a replica has repaired its data folder.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Repairs {
    /// The number of repairs since the folder was created.
    pub count: u64,
    /// The wall-clock time of the last one, in milliseconds since 1970.
    pub last_ms: u64,
    /// What was found then, and what was done.
    pub last: String,
    /// Whether this process has had to create the folder again then.
    pub was_deleted: bool,
}

impl Repairs {
    /// The record of a folder. It is only for people, so it is empty if it cannot be read. Blocks.
    pub(crate) fn of(disk: &dyn Disk, folder: &Path) -> Repairs {
        let text = String::from_utf8(read_small(disk, &folder.join(REPAIRS)).unwrap_or_default());
        let parse = |text: String| {
            let [count, time, last] = text.splitn(3, ' ').collect::<Vec<_>>()[..] else { return None };
            Some(Repairs {
                count: count.parse().ok()?,
                last_ms: time.parse().ok()?,
                last: last.trim_end().to_owned(),
                was_deleted: false,
            })
        };
        text.ok().and_then(parse).unwrap_or_default()
    }

    /// Logs and stores a further repair. Blocks.
    pub(crate) fn add(self, disk: &dyn Disk, folder: &Path, now_ms: u64, what: String) -> Repairs {
        let count = self.count.saturating_add(1);
        tracing::warn!(repairs = count, "repaired the data folder: {what}");
        if let Err(error) =
            replace_file(disk, folder, (REPAIRS_NEW, REPAIRS), &format!("{count} {now_ms} {what}\n"))
        {
            tracing::warn!(%error, "cannot store the number of repairs");
        }
        Repairs { count, last_ms: now_ms, last: what, was_deleted: false }
    }
}

impl DataFolder {
    /// Locks a folder whose identity file is lost, for a recovery. Its log knows all but the name of the cell. Blocks.
    pub(crate) fn open_unidentified(
        disk: Arc<dyn Disk>,
        path: &Path,
        cell: &str,
    ) -> Result<Self, FolderError> {
        let lock = lock(&*disk, path)?;
        let what = "it is lost, and so is the control file of the log".to_owned();
        let found = identity_in(&*disk, &path.join(LOG))
            .ok_or(FolderError::Damaged { path: path.join(IDENTITY), what })?;
        let owner = Owner { cell: cell.to_owned(), cell_id: found.cell_id, replica: found.replica };
        let entrance = super::read_marker(&*disk, path)?;
        let later_lock = parking_lot::Mutex::default();
        let (id, place) = Default::default();
        Ok(Self { id, place, disk, path: path.to_owned(), owner, lock, new: false, entrance, later_lock })
    }

    /// The replica that the folder belongs to.
    pub(crate) fn owner(&self) -> &Owner {
        &self.owner
    }

    /// What is intact of the log and the snapshot, and the name of the newest snapshot. Blocks.
    pub(crate) fn salvage(&self) -> io::Result<(Salvage, SnapshotStore, Option<SnapshotName>)> {
        let disk = || Arc::clone(&self.disk);
        let (snapshots, named) = SnapshotStore::salvage(disk(), &self.path.join(SNAPSHOTS), self.identity())?;
        let index = named.map_or(0, |(index, _)| index);
        Ok((Salvage::read(disk(), &self.path.join(LOG), self.identity(), index)?, snapshots, named))
    }

    /// The error for a log that does not reach back to the snapshot.
    pub(crate) fn lacks_snapshot(&self, purged: u64) -> LogError {
        let what = format!("no snapshot has the entries up to {purged}, which the log no longer has");
        LogError::Damaged { path: self.path.join(SNAPSHOTS), offset: 0, what, folder: self.path.clone() }
    }

    /// Moves the log and the snapshots into a subfolder, in place of earlier ones. The replica then starts as with an empty
    /// folder. Returns the subfolder, or `None` if the files were deleted to make room for a new copy. Blocks.
    pub(crate) fn set_aside(
        disk: &dyn Disk,
        path: &Path,
        owner: &Owner,
        entrance: Entrance,
    ) -> Result<Option<String>, FolderError> {
        let _lock = lock(disk, path)?;
        let aside = path.join(DAMAGED);
        // The leader takes a voter for a learner while an earlier repair is unfinished.
        let entrance = super::read_marker(disk, path)
            .ok()
            .flatten()
            .filter(|it| *it != Entrance::Joining)
            .map_or(entrance, |_| Entrance::Replacing);
        // First, so that the replica never votes with a part of its files.
        let mark = || {
            write_marker(disk, path, entrance)?;
            // With neither an identity nor a log, the folder would look like that of another program.
            read_identity(disk, path)
                .map(drop)
                .or_else(|_| write_identity(disk, path, owner, Stage::InUse, 0))
        };
        match mark() {
            Err(FolderError::Io { source, .. }) if disk::is_no_space(&source) => {
                make_room(disk, path).map_err(io_error("make room in", path))?;
                mark()?;
            }
            written => written?,
        }
        let move_all = || {
            disk::make_folder(disk, &aside)?;
            files_in(disk, &aside)?.iter().try_for_each(|name| disk.remove(&aside.join(name)))?;
            for folder in [LOG, SNAPSHOTS].map(|name| path.join(name)) {
                disk::make_folder(disk, &folder)?;
                for name in files_in(disk, &folder)? {
                    disk.rename(&folder.join(&name), &aside.join(&name))?;
                }
                disk.sync_directory(&folder)?;
            }
            let names = files_in(disk, &aside)?;
            let lengths = names.iter().map(|name| disk.open(&aside.join(name), Access::Read)?.length());
            let bytes = lengths.sum::<io::Result<u64>>()?;
            let has_room = bytes > 0
                && bytes
                    <= disk.free_bytes(path)?.min(disk.size_bytes(path).unwrap_or(u64::MAX) / DAMAGED_SHARE);
            if !has_room {
                names.iter().try_for_each(|name| disk.remove(&aside.join(name)))?;
            }
            disk.sync_directory(&aside).map(|()| has_room)
        };
        let is_kept = move_all().map_err(io_error("move files to", &aside))?;
        write_identity(disk, path, owner, Stage::New, 0)?;
        Ok(is_kept.then(|| aside.display().to_string()))
    }

    /// Whether the path leads to another file system, or to another data folder, than the files that are open. Blocks.
    pub(crate) fn is_displaced(&self) -> bool {
        let Some(before) = *self.place.lock() else { return false };
        let is_gone =
            |path: &&Path| self.disk.list(path).is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
        let now = self.path.ancestors().find(|path| !is_gone(path)).and_then(|path| self.disk.place(path));
        // A folder that was only deleted leaves no identity.
        now.is_some_and(|now| {
            now.directory != before.directory
                && (now.mount != before.mount || read_identity(&*self.disk, &self.path).is_ok())
        })
    }

    /// Keeps the folder at the path from voting until it is readmitted. Returns false if it is not this replica's. Blocks.
    pub(crate) fn require_readmission(&self) -> Result<bool, FolderError> {
        match DataFolder::owner_of(&*self.disk, &self.path)? {
            Some(owner) if owner == self.owner => {
                write_marker(&*self.disk, &self.path, Entrance::Replacing).map(|()| true)
            }
            _ => Ok(false),
        }
    }

    /// Writes the identity again if it is missing or damaged, and returns what was wrong. Blocks.
    ///
    /// # Errors
    /// Also if the path now leads to the folder of another replica, which must not be touched.
    pub(crate) fn restore_identity(&self, has_entered: bool) -> Result<Option<String>, FolderError> {
        let disk = &*self.disk;
        let path = &*self.path;
        let finding = match read_identity(disk, path) {
            Ok((found, stage, _)) => {
                return super::check_is_usable(path, &found, stage, self.owner.clone()).map(|()| None);
            }
            Err(FolderError::Damaged { .. }) => "was damaged",
            Err(error) if error.is_missing() => "was missing",
            Err(error) => return Err(error),
        };
        // If the folder above is gone too, the disk is probably no longer mounted.
        let above = path.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."));
        disk.list(above).map_err(io_error("list", above))?;
        disk.create_directory(path)
            .and_then(|()| disk.sync_directory(above))
            .map_err(io_error("create", path))?;
        // This fails if the old lock file is still there.
        if let Ok(lock) = lock(disk, path) {
            *self.later_lock.lock() = Some(lock);
        }
        if let Some(entrance) = self.entrance.filter(|_| !has_entered) {
            write_marker(disk, path, entrance)?;
        }
        *self.place.lock() = disk.place(path);
        self.record(Stage::InUse)?;
        Ok(Some(format!("{} {finding}", path.join(IDENTITY).display())))
    }

    /// Records that a leader lacks a committed entry. The replica does not start from this folder again. Blocks.
    pub(crate) fn contradicted(&self, index: u64) -> Result<(), FolderError> {
        self.record(Stage::Contradicted(index))
    }

    /// Refuses a folder in which that was recorded. Blocks.
    pub(crate) fn check_not_contradicted(&self) -> Result<(), FolderError> {
        match read_identity(&*self.disk, &self.path)? {
            (_, Stage::Contradicted(index), _) => {
                Err(FolderError::Contradicted { path: self.path.clone(), index })
            }
            _ => Ok(()),
        }
    }
}

/// The names in a folder, without the subfolders that other programs have left there.
fn files_in(disk: &dyn Disk, folder: &Path) -> io::Result<Vec<String>> {
    let mut names = disk::names_in(disk, folder)?;
    names.retain(|name| disk.list(&folder.join(name)).is_err());
    Ok(names)
}

/// Deletes the log and the snapshots on a full disk. An empty marker needs no block, and is the most cautious one.
fn make_room(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    disk.open(&path.join(REPLACING), Access::Create)?.sync_data()?;
    disk.sync_directory(path)?;
    for folder in [LOG, SNAPSHOTS, DAMAGED].map(|name| path.join(name)) {
        // A log without its control file is damaged, so an interrupted repair begins again.
        let mut names = files_in(disk, &folder)?;
        names.sort_by_key(|name| name != CONTROL_NAME);
        for name in names {
            let file = folder.join(name);
            // The disk may free the blocks of a removed file only later.
            disk.open(&file, Access::Write)?.set_length(0)?;
            disk.remove(&file)?;
        }
    }
    Ok(())
}
