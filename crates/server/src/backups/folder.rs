//! Scheduled backups in a folder.

use std::io::{self, Write};
use std::path::PathBuf;

use bramah_cell::backup::BackupFile;
use rustix::fs::{Access, access};

use super::name::Names;
use super::pieces::Pieces;

/// A folder that exists. It is not created, because a disk that is not mounted would go unnoticed.
#[derive(Clone, Debug)]
pub(super) struct Folder(pub(super) PathBuf);

impl Folder {
    pub(super) fn check(&self) -> io::Result<()> {
        std::fs::read_dir(&self.0).map_err(|error| self.explain("read", &error))?;
        access(&self.0, Access::WRITE_OK | Access::EXEC_OK)
            .map_err(|error| self.explain("write to", &error.into()))
    }

    fn explain(&self, verb: &str, error: &io::Error) -> io::Error {
        let text = format!(
            "can't {verb} the folder {}: {error}; it must exist and belong to the user that runs the replica",
            self.0.display()
        );
        io::Error::new(error.kind(), text)
    }

    /// The names in the folder. Removes unfinished backups that nobody will finish.
    pub(super) fn names(&self, names: &Names) -> io::Result<Vec<String>> {
        let explain = |error| self.explain("read", &error);
        let mut found = Vec::new();
        for entry in std::fs::read_dir(&self.0).map_err(explain)? {
            found.extend(entry.map_err(explain)?.file_name().into_string());
        }
        BackupFile::remove_left_behind(&self.0, names.begin());
        Ok(found)
    }

    pub(super) async fn store(
        &self,
        name: &str,
        mut pieces: Pieces,
        check: &dyn Fn() -> io::Result<()>,
    ) -> io::Result<()> {
        let mut file = BackupFile::create(&self.0.join(name))?;
        while let Some(piece) = pieces.next().await {
            check()?;
            file.write_all(&piece?)?;
        }
        check()?;
        file.finish().map(drop)
    }

    pub(super) fn remove(&self, name: &str) -> io::Result<()> {
        std::fs::remove_file(self.0.join(name))
    }
}
