//! Fills an empty folder with the data of a new cell. Either all of it is there in the end, or the folder is as
//! it was before.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::successor::{self, PARTIAL};
use super::{FolderError, IDENTITY, LOCK, Owner, io_error, lock, sync_path};
use crate::storage::disk::{Disk, Lock};

/// An empty folder that becomes a data folder. Dropping it before removes whatever was written.
pub(crate) struct EmptyFolder {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    /// Whether the folder itself is new.
    created: bool,
    filled: bool,
    _lock: Arc<dyn Lock>,
}

impl EmptyFolder {
    /// Creates the folder if necessary, and locks it. Blocks.
    ///
    /// # Errors
    /// If it contains anything.
    pub(crate) fn open(disk: Arc<dyn Disk>, path: &Path) -> Result<Self, FolderError> {
        let created = match check(&*disk, path) {
            Err(error) if error.is_missing() => true,
            checked => checked.map(|()| false)?,
        };
        disk.create_directory(path).map_err(io_error("create", path))?;
        let lock = lock(&*disk, path)?;
        // Another process may have filled it just before.
        check(&*disk, path)?;
        let folder = Self { disk, path: path.to_owned(), created, filled: false, _lock: lock };
        // The data must not be open to others, whoever created the folder. A folder of somebody else is refused
        // when the first file is created.
        let _ = folder.disk.close_to_others(path);
        sync_path(&*folder.disk, path)?;
        Ok(folder)
    }

    /// Creates a folder for the contents and returns its path. Blocks.
    pub(crate) fn prepare(&self) -> io::Result<PathBuf> {
        successor::prepare(&*self.disk, &self.path)
    }

    /// Puts the contents in place. If a crash interrupts this, [`crate::recovery::finish`] completes it. Blocks.
    pub(crate) fn fill(mut self) -> Result<Owner, FolderError> {
        self.filled = true;
        let done = successor::succeed(&*self.disk, &self.path)?;
        // There were no earlier contents.
        let _ = std::fs::remove_dir(&done.before);
        Ok(done.owner)
    }
}

impl Drop for EmptyFolder {
    fn drop(&mut self) {
        if self.filled {
            return;
        }
        // What remains has no effect, and the next attempt removes it.
        let _ = std::fs::remove_dir_all(self.path.join(PARTIAL));
        let _ = self.disk.remove(&self.path.join(LOCK));
        if self.created {
            let _ = std::fs::remove_dir(&self.path);
        }
    }
}

fn check(disk: &dyn Disk, path: &Path) -> Result<(), FolderError> {
    let names = disk.list(path).map_err(io_error("list", path))?;
    if !names.iter().any(|name| name == IDENTITY) && successor::is_ready(disk, path) {
        return Err(FolderError::HalfRecovered { path: path.to_owned() });
    }
    // An interrupted attempt leaves the first two.
    let expected = [LOCK, PARTIAL, "lost+found"];
    match names.into_iter().find(|name| !expected.contains(&name.as_str())) {
        Some(name) => Err(FolderError::NotEmpty { path: path.to_owned(), name }),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::disk::RealDisk;

    fn open(path: &Path) -> Result<EmptyFolder, FolderError> {
        EmptyFolder::open(Arc::new(RealDisk), path)
    }

    /// Nothing of a failed attempt remains, and nothing that was there before is touched.
    #[test]
    fn a_failed_attempt_leaves_everything_as_it_was() {
        let place = tempfile::tempdir().expect("a temporary folder");
        let path = place.path().join("data");
        let folder = open(&path).expect("it is new");
        let prepared = folder.prepare().expect("there is room");
        std::fs::write(prepared.join("half"), "").expect("there is room");
        assert!(matches!(open(&path), Err(FolderError::InUse { .. })));
        drop(folder);
        assert!(!path.exists());

        std::fs::create_dir_all(path.join(PARTIAL)).expect("a new folder");
        drop(open(&path).expect("an interrupted attempt does not count"));
        assert_eq!(std::fs::read_dir(&path).expect("it existed before").count(), 0);

        std::fs::write(path.join("letter"), "").expect("there is room");
        let refused = open(&path).err();
        assert!(
            matches!(&refused, Some(FolderError::NotEmpty { name, .. }) if name == "letter"),
            "{refused:?}"
        );
        assert_eq!(std::fs::read_dir(&path).expect("it existed before").count(), 1, "no lock is left");
    }
}
