//! Backups in a folder.

use std::fs::{DirBuilder, DirEntry, File};
use std::io::{self, BufReader, Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bramah_cell::backup::{Backup, BackupFile};
use bramah_cell::disk::{Disk, RealDisk};
use bramah_cell::internal::waive_reserve;
use bramah_server_front::backups::Pieces;
use bytes::Bytes;
use rustix::fs::{Access, access};
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// The timeout for one operation. A folder of another machine may hang.
const STEP_LIMIT: Duration = Duration::from_secs(120);

/// How many threads may work on one folder, or hang in it.
const MAX_THREADS: usize = 32;

/// Who sees to it that a backup leaves room on its disk.
#[derive(Clone, Copy)]
pub(crate) enum Reserve {
    /// The backup fails if the disk is nearly full.
    Checked,
    /// The backup may take all free space, because the caller frees more afterwards.
    KeptByCaller,
}

/// A folder that exists. It is not created, because a disk that is not mounted would go unnoticed.
#[derive(Clone, Debug)]
pub(crate) struct Folder {
    path: PathBuf,
    threads: Arc<Semaphore>,
}

impl Folder {
    pub(crate) fn new(path: PathBuf) -> Self {
        Self { path, threads: Arc::new(Semaphore::new(MAX_THREADS)) }
    }

    async fn aside<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let path = self.path.clone();
        let done = async {
            let thread = Arc::clone(&self.threads).acquire_owned().await.map_err(io::Error::other)?;
            tokio::task::spawn_blocking(move || (work(&path), drop(thread)).0)
                .await
                .map_err(io::Error::other)?
        };
        timeout(STEP_LIMIT, done).await.unwrap_or_else(|_| {
            let text = format!("the folder {} did not respond within {STEP_LIMIT:?}", self.path.display());
            Err(io::Error::new(io::ErrorKind::TimedOut, text))
        })
    }

    /// Blocks.
    pub(crate) fn check(&self) -> io::Result<()> {
        std::fs::read_dir(&self.path).map_err(|error| explain("read", &self.path, &error))?;
        access(&self.path, Access::WRITE_OK | Access::EXEC_OK)
            .map_err(|error| explain("write to", &self.path, &error.into()))
    }

    /// The names in the folder, or in a folder within it, which need not exist.
    pub(crate) async fn names(&self, within: &str) -> io::Result<Vec<String>> {
        self.list(within, |entry| entry.file_name().into_string().ok()).await
    }

    /// The name and the size of each file in the folder, or in a folder within it.
    pub(crate) async fn sizes(&self, within: &str) -> io::Result<Vec<(String, u64)>> {
        self.list(within, |entry| Some((entry.file_name().into_string().ok()?, entry.metadata().ok()?.len())))
            .await
    }

    async fn list<T: Send + 'static>(
        &self,
        within: &str,
        describe: fn(DirEntry) -> Option<T>,
    ) -> io::Result<Vec<T>> {
        let within = within.to_owned();
        let list = move |path: &Path| {
            let folder = if within.is_empty() { path.to_owned() } else { path.join(&within) };
            let entries = match std::fs::read_dir(&folder) {
                Err(error) if error.kind() == io::ErrorKind::NotFound && path.is_dir() => {
                    return Ok(Vec::new());
                }
                entries => entries.map_err(|error| explain("read", path, &error))?,
            };
            let described = entries.filter_map(|entry| entry.map(describe).transpose());
            described.collect::<io::Result<_>>().map_err(|error| explain("read", &folder, &error))
        };
        self.aside(list).await
    }

    /// Removes the unfinished files that nobody will finish, of the backups whose names begin like this and of their
    /// archive.
    pub(crate) async fn tidy(&self, begin: String, archive: String) -> io::Result<()> {
        let tidy = move |path: &Path| {
            BackupFile::remove_left_behind(path, &begin);
            BackupFile::remove_left_behind(&path.join(archive), "");
            Ok(())
        };
        self.aside(tidy).await
    }

    pub(crate) async fn store(&self, name: &str, backup: Backup, reserve: Reserve) -> io::Result<()> {
        let name = name.to_owned();
        let mut pieces = Pieces::of(backup, ());
        let mut file = self.aside(move |path| BackupFile::create(&path.join(name))).await?;
        if let Reserve::KeptByCaller = reserve {
            waive_reserve(&mut file);
        }
        while let Some(piece) = pieces.next().await {
            file = self.aside(move |_| file.write_all(&piece?).map(|()| file)).await?;
        }
        // This reads the whole file again, which has no fixed duration.
        tokio::task::spawn_blocking(move || file.finish().map(drop)).await.map_err(io::Error::other)?
    }

    /// The device of the folder's file system, and its free bytes.
    pub(crate) async fn file_system(&self) -> io::Result<(u64, u64)> {
        self.aside(|path| Ok((std::fs::metadata(path)?.dev(), RealDisk.free_bytes(path)?))).await
    }

    pub(crate) async fn put(&self, within: &str, name: &str, bytes: Bytes) -> io::Result<()> {
        let within = within.to_owned();
        let name = name.to_owned();
        self.aside(move |path| BackupFile::write_whole(&subfolder(path, &within)?.join(name), &bytes)).await
    }

    /// Creates an empty file. Unlike [`Folder::put`], this works on a nearly full disk.
    pub(crate) async fn mark(&self, within: &str, name: &str) -> io::Result<()> {
        let within = within.to_owned();
        let name = name.to_owned();
        self.aside(move |path| File::create(subfolder(path, &within)?.join(name)).map(drop)).await
    }

    /// The first bytes of a file.
    pub(crate) async fn get(&self, name: &str, most: u64) -> io::Result<Bytes> {
        let name = name.to_owned();
        let read = move |path: &Path| {
            let mut bytes = Vec::new();
            File::open(path.join(name))?.take(most).read_to_end(&mut bytes)?;
            Ok(bytes.into())
        };
        self.aside(read).await
    }

    pub(crate) async fn read(&self, name: &str) -> io::Result<Backup> {
        let path = self.path.join(name);
        let read = move || Backup::read(BufReader::new(File::open(path)?)).map_err(io::Error::other);
        tokio::task::spawn_blocking(read).await.map_err(io::Error::other)?
    }

    pub(crate) async fn remove(&self, name: &str) -> io::Result<()> {
        let name = name.to_owned();
        self.aside(move |path| std::fs::remove_file(path.join(name))).await
    }
}

/// Creates a folder within `path`, unless it exists.
fn subfolder(path: &Path, name: &str) -> io::Result<PathBuf> {
    let folder = path.join(name);
    match DirBuilder::new().mode(0o700).create(&folder) {
        Ok(()) => File::open(path)?.sync_all()?,
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        Err(error) => return Err(explain("write to", path, &error)),
    }
    Ok(folder)
}

fn explain(verb: &str, folder: &Path, error: &io::Error) -> io::Error {
    let text = format!(
        "can't {verb} the folder {}: {error}; it must exist and belong to the user that runs the replica",
        folder.display()
    );
    io::Error::new(error.kind(), text)
}
