//! Looks at a data folder without locking or changing it.

use std::path::Path;

use super::{DataFolder, FolderError, Owner, check_is_empty, check_is_usable, find_identity};
use crate::storage::disk::Disk;

impl DataFolder {
    /// Whether this replica of this cell could use the folder. Returns the owner, or `None` if the folder is
    /// empty or missing. Blocks.
    ///
    /// # Errors
    /// The same as [`DataFolder::open`], apart from [`FolderError::InUse`].
    pub fn inspect(
        disk: &dyn Disk,
        path: &Path,
        cell: &str,
        replica: u64,
    ) -> Result<Option<Owner>, FolderError> {
        let Some((found, stage, _)) = find_identity(disk, path)? else {
            return match check_is_empty(disk, path) {
                Err(error) if !error.is_missing() => Err(error),
                _ => Ok(None),
            };
        };
        // The number of the cell is not in the settings.
        let owner = Owner { cell: cell.to_owned(), cell_id: found.cell_id, replica };
        check_is_usable(path, &found, stage, owner).map(|()| Some(found))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::storage::disk::RealDisk;

    #[test]
    fn a_folder_is_judged_without_being_touched() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("data");
        let inspect = |cell: &str, replica| DataFolder::inspect(&RealDisk, &path, cell, replica);
        assert!(matches!(inspect("west", 1), Ok(None)));
        assert!(!path.exists(), "it was not created");
        let open = DataFolder::open(Arc::new(RealDisk), &path, "west", 7, 1).expect("a new folder");
        let owner = Owner { cell: "west".to_owned(), cell_id: 7, replica: 1 };
        assert_eq!(inspect("west", 1).expect("it is its own"), Some(owner));
        assert!(matches!(inspect("west", 2), Err(FolderError::Foreign { found_replica: 1, .. })));
        assert!(matches!(inspect("east", 1), Err(FolderError::Foreign { .. })));
        open.removed().expect("the folder is writable");
        assert!(matches!(inspect("west", 1), Err(FolderError::Removed { .. })));
        let other = folder.path().join("other");
        std::fs::create_dir(&other).expect("a folder");
        assert!(matches!(DataFolder::inspect(&RealDisk, &other, "west", 1), Ok(None)));
        std::fs::write(other.join("diary"), "").expect("a file");
        assert!(matches!(
            DataFolder::inspect(&RealDisk, &other, "west", 1),
            Err(FolderError::Unknown { .. })
        ));
    }
}
