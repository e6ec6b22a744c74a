//! Writes a backup to a file that is either complete or missing.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::{Backup, BackupHeader};

/// The end of the name until the file is complete.
const PARTIAL: &str = ".partial";
/// How much is written between syncs, so that a log on the same disk does not wait for a whole backup.
const SYNC_BYTES: u64 = 4 << 20;
/// A backup leaves this much of a disk free, or a twentieth of a small one, because a replica on the same disk
/// takes no writes without space.
const LEAST_FREE_BYTES: u64 = 512 << 20;
/// From this age on, an unfinished file was left by a process that has died.
const LEFT_BEHIND: Duration = Duration::from_secs(24 * 3_600);

/// A backup that is being written. Dropping it before it is finished removes the partial file. An existing
/// file with the target name is left unchanged.
#[derive(Debug)]
pub struct BackupFile {
    path: PathBuf,
    partial: PathBuf,
    file: File,
    length: u64,
    synced: u64,
    placed: bool,
    keeps_reserve: bool,
}

impl BackupFile {
    /// Creates the file under a temporary name, accessible only to its owner.
    ///
    /// # Errors
    /// If the file cannot be created, or the path exists and is not a file.
    pub fn create(path: &Path) -> io::Result<Self> {
        if std::fs::metadata(path).is_ok_and(|known| !known.is_file()) {
            let text = format!("{} exists and is not a file; specify a file name", path.display());
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, text));
        }
        let name = path.file_name().ok_or_else(|| {
            let text = format!("{} is not a file name", path.display());
            io::Error::new(io::ErrorKind::InvalidInput, text)
        })?;
        Self::remove_left_behind(folder_of(path), &format!("{}.", name.to_string_lossy()));
        Self::begin(path)
    }

    /// Writes a file that is not a backup, such as an archive segment, with the same safeguards.
    ///
    /// # Errors
    /// If the disk is nearly full, or the operating system refuses an operation.
    pub fn write_whole(path: &Path, bytes: &[u8]) -> io::Result<()> {
        let mut file = Self::begin(path)?;
        bytes.chunks(SYNC_BYTES as usize).try_for_each(|part| file.write_all(part))?;
        file.sync()?;
        file.place()
    }

    fn begin(path: &Path) -> io::Result<Self> {
        let mut name = path.file_name().unwrap_or_default().to_owned();
        name.push(format!(".{}{PARTIAL}", std::process::id()));
        let partial = path.with_file_name(name);
        // An earlier process with this number may have left it.
        let _ = std::fs::remove_file(&partial);
        let file = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&partial);
        let file = file.map_err(|error| named("create", &partial, error))?;
        Ok(Self {
            path: path.to_owned(),
            partial,
            file,
            length: 0,
            synced: 0,
            placed: false,
            keeps_reserve: true,
        })
    }

    /// Reads the file back to verify it, and renames it to its final name. The contents and the name survive
    /// a power failure.
    ///
    /// # Errors
    /// If it is not a complete backup, or the operating system refuses an operation.
    pub fn finish(mut self) -> io::Result<BackupHeader> {
        self.sync()?;
        let written = File::open(&self.partial).map_err(|error| named("read", &self.partial, error))?;
        let header = Backup::verify(io::BufReader::new(written)).map_err(io::Error::other)?;
        self.place().map(|()| header)
    }

    fn place(&mut self) -> io::Result<()> {
        std::fs::rename(&self.partial, &self.path).map_err(|error| named("rename", &self.partial, error))?;
        self.placed = true;
        let folder = folder_of(&self.path);
        let synced = File::open(folder).and_then(|folder| folder.sync_all());
        synced.map_err(|error| named("sync", folder, error))
    }

    /// Whether a file name belongs to an unfinished file.
    pub fn is_partial(name: &str) -> bool {
        name.ends_with(PARTIAL)
    }

    /// Removes abandoned unfinished files whose names have this prefix.
    pub fn remove_left_behind(folder: &Path, begin: &str) {
        for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
            let name = entry.file_name();
            if !name.to_str().is_some_and(|name| name.starts_with(begin) && Self::is_partial(name)) {
                continue;
            }
            let modified = entry.metadata().and_then(|metadata| metadata.modified());
            if modified.is_ok_and(|at| at.elapsed().is_ok_and(|age| age > LEFT_BEHIND)) {
                // If this fails, the next backup tries again.
                let _ = std::fs::remove_file(entry.path());
            }
        }
    }

    /// How many bytes were written.
    pub fn length(&self) -> u64 {
        self.length
    }

    fn sync(&mut self) -> io::Result<()> {
        self.file.sync_data().map_err(|error| named("sync", &self.partial, error))?;
        self.synced = self.length;
        if !self.keeps_reserve {
            return Ok(());
        }
        let statistics = rustix::fs::statvfs(folder_of(&self.path))?;
        let bytes = |blocks: u64| blocks.saturating_mul(statistics.f_frsize);
        check_space(bytes(statistics.f_bavail), bytes(statistics.f_blocks), folder_of(&self.path))
    }
}

/// Lets a backup take the last free space of its disk. The caller sees to it that a replica there keeps its room.
pub fn waive_reserve(file: &mut BackupFile) {
    file.keeps_reserve = false;
}

impl Write for BackupFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = self.file.write(bytes).map_err(|error| named("write", &self.partial, error))?;
        self.length += length as u64;
        if self.length - self.synced >= SYNC_BYTES {
            self.sync()?;
        }
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for BackupFile {
    fn drop(&mut self) {
        if !self.placed {
            // If this fails, its name still says that it is no backup.
            let _ = std::fs::remove_file(&self.partial);
        }
    }
}

fn folder_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn check_space(free: u64, all: u64, folder: &Path) -> io::Result<()> {
    if free >= LEAST_FREE_BYTES.min(all / 20) {
        return Ok(());
    }
    let text = format!(
        "the disk of {} is nearly full, and a replica on it needs the remaining space: free some space, or use another disk",
        folder.display()
    );
    Err(io::Error::new(io::ErrorKind::StorageFull, text))
}

fn named(doing: &str, path: &Path, error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("can't {doing} {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(folder: &Path) -> Vec<String> {
        let entries = std::fs::read_dir(folder).expect("a folder").flatten();
        entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
    }

    /// Whatever goes wrong, the older backup stays, and nothing else.
    #[test]
    fn an_unfinished_file_takes_no_place() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let path = folder.path().join("cell.backup");
        std::fs::write(&path, "older").expect("a small file");
        let mut dropped = BackupFile::create(&path).expect("a new file");
        dropped.write_all(b"half").expect("there is room");
        assert!(names(folder.path()).iter().any(|name| BackupFile::is_partial(name)));
        drop(dropped);
        let mut cut = BackupFile::create(&path).expect("a new file");
        cut.write_all(b"brambak\n").expect("there is room");
        let error = cut.finish().expect_err("it is cut short").to_string();
        assert!(error.contains("incomplete"), "{error}");
        assert_eq!(names(folder.path()), ["cell.backup"]);
        assert_eq!(std::fs::read(&path).expect("it is there"), b"older");
        let error = BackupFile::create(folder.path()).expect_err("a folder").to_string();
        assert!(error.contains("is not a file"), "{error}");
    }

    /// Otherwise a job that is ended again and again would fill the disk.
    #[test]
    fn what_dead_processes_left_is_removed() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let two_days_ago = std::time::SystemTime::now() - 2 * LEFT_BEHIND;
        for (name, is_old) in [
            ("cell.backup.1.partial", true),
            ("cell.backup.2.partial", false),
            ("cell.backup.old", true),
            ("other.backup.1.partial", true),
        ] {
            let file = File::create(folder.path().join(name)).expect("a new file");
            if is_old {
                file.set_modified(two_days_ago).expect("it is ours");
            }
        }
        drop(BackupFile::create(&folder.path().join("cell.backup")).expect("a new file"));
        let mut left = names(folder.path());
        left.sort();
        assert_eq!(left, ["cell.backup.2.partial", "cell.backup.old", "other.backup.1.partial"]);
    }

    #[test]
    fn a_replica_keeps_room_on_the_disk() {
        let (folder, gib) = (Path::new("/backups"), 1 << 30);
        check_space(gib, 100 * gib, folder).expect("there is enough");
        check_space(gib / 8, 2 * gib, folder).expect("enough for a small disk");
        let error = check_space(gib / 4, 100 * gib, folder).expect_err("nearly full");
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        assert!(error.to_string().contains("/backups is nearly full"), "{error}");
    }
}
