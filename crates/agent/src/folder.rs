//! The file in the data folder. It has tokens, so only the agent's user can read it. All of this blocks.

use std::fs::{DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Consul's own files may be in the same folder, and stay as they are.
const NAME: &str = "bramah-agent.json";

pub struct Folder {
    pub file: PathBuf,
    /// It is locked for as long as it is open.
    folder: File,
}

impl Folder {
    /// Creates the folder if it is missing. The error `WouldBlock` means that another agent uses it.
    pub fn open(path: &Path) -> io::Result<Folder> {
        DirBuilder::new().recursive(true).mode(0o700).create(path)?;
        let folder = File::open(path)?;
        match folder.try_lock() {
            Err(busy @ TryLockError::WouldBlock) => Err(busy.into()),
            // Some file systems have no locks.
            Ok(()) | Err(TryLockError::Error(_)) => Ok(Folder { file: path.join(NAME), folder }),
        }
    }

    /// `None` for a new host.
    pub fn read(&self) -> io::Result<Option<Vec<u8>>> {
        match std::fs::read(&self.file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => read.map(Some),
        }
    }

    /// After a crash, the file has either the old contents or the new ones.
    pub fn save(&self, contents: &[u8]) -> io::Result<()> {
        let new = self.file.with_extension("new");
        // One that is left over may have other permissions, or be a link.
        let _ = std::fs::remove_file(&new);
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&new)?;
        file.write_all(contents)?;
        file.sync_all()?;
        std::fs::rename(new, &self.file)?;
        self.folder.sync_all()
    }
}
