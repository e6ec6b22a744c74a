//! Where backups and the archive are kept.

use std::fmt::Debug;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bramah_cell::backup::{Backup, BackupHeader, Segment};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{TryStreamExt, stream};

use crate::folder::{Folder, Reserve};
use crate::name::{StoredBackup, StoredSegment};
#[cfg(feature = "s3")]
use crate::s3::{Bucket, S3Bucket};

/// No head of a backup is longer.
const MAX_HEAD_BYTES: u64 = 65 << 10;

/// No segment is nearly as long.
const MAX_SEGMENT_BYTES: u64 = 256 << 20;

/// How many segments are removed at the same time.
const REMOVALS_AT_ONCE: usize = 8;

/// A custom backup store, such as an in-memory store for tests. Each object is held in memory as a whole, and is
/// encoded on the caller's runtime. An object name contains at most one slash, which follows the folder name.
pub trait BackupStore: Debug + Send + Sync {
    /// Lists the object names in a folder, without the folder name. `""` is the top level.
    fn names(&self, folder: &str) -> BoxFuture<'static, io::Result<Vec<String>>>;

    /// Stores an object atomically.
    fn put(&self, name: &str, bytes: Bytes) -> BoxFuture<'static, io::Result<()>>;

    /// Fetches an object.
    fn get(&self, name: &str) -> BoxFuture<'static, io::Result<Bytes>>;

    /// Removes an object.
    fn remove(&self, name: &str) -> BoxFuture<'static, io::Result<()>>;
}

/// Where backups and the archive are kept.
#[derive(Clone, Debug)]
pub struct BackupTarget(Place);

#[derive(Clone, Debug)]
enum Place {
    Folder(Folder),
    #[cfg(feature = "s3")]
    Bucket(Bucket),
    Other(Arc<dyn BackupStore>),
}

impl BackupTarget {
    /// A folder, which must exist. It should not be on the disk of the replica.
    pub fn folder(path: impl Into<PathBuf>) -> Self {
        Self(Place::Folder(Folder::new(path.into())))
    }

    /// A bucket in an S3-compatible store.
    ///
    /// # Errors
    /// If the settings are invalid. No request is sent to the store yet.
    #[cfg(feature = "s3")]
    pub fn s3(bucket: &S3Bucket) -> io::Result<Self> {
        Ok(Self(Place::Bucket(Bucket::new(bucket)?)))
    }

    /// A custom store.
    pub fn other(store: Arc<dyn BackupStore>) -> Self {
        Self(Place::Other(store))
    }

    /// Checks, without changing anything, that this process may write to the folder or list the bucket. For a folder,
    /// this call blocks.
    ///
    /// # Errors
    /// If it may not. The message says why.
    pub async fn check(&self) -> io::Result<()> {
        match &self.0 {
            Place::Folder(folder) => folder.check(),
            _ => self.backups().await.map(drop),
        }
    }

    /// Reads and checks the backup with this name.
    ///
    /// # Errors
    /// If it cannot be fetched, or is not a complete backup.
    pub async fn read(&self, name: &str) -> io::Result<Backup> {
        match &self.0 {
            Place::Folder(folder) => folder.read(name).await,
            #[cfg(feature = "s3")]
            Place::Bucket(bucket) => bucket.read(name).await,
            Place::Other(store) => Backup::read(&*store.get(name).await?).map_err(io::Error::other),
        }
    }

    /// Stores a backup atomically under this name.
    ///
    /// # Errors
    /// If writing to the folder or the store fails.
    pub async fn write(&self, name: &str, backup: Backup) -> io::Result<()> {
        match &self.0 {
            Place::Folder(folder) => folder.store(name, backup, Reserve::Checked).await,
            #[cfg(feature = "s3")]
            Place::Bucket(bucket) => bucket.store(name, backup).await,
            Place::Other(store) => {
                let mut bytes = Vec::new();
                backup.write(&mut bytes)?;
                store.put(name, bytes.into()).await
            }
        }
    }

    /// The scheduled backups of all cells.
    pub(crate) async fn backups(&self) -> io::Result<Vec<StoredBackup>> {
        let names = match &self.0 {
            Place::Folder(folder) => folder.names("").await?,
            #[cfg(feature = "s3")]
            Place::Bucket(bucket) => bucket.names().await?,
            Place::Other(store) => store.names("").await?,
        };
        Ok(StoredBackup::among(&names))
    }

    pub(crate) async fn header(&self, name: &str) -> io::Result<BackupHeader> {
        BackupHeader::read_from(&*self.get(name, MAX_HEAD_BYTES).await?).map_err(io::Error::other)
    }

    /// The segments in an archive that end at the entry `from` or later.
    pub(crate) async fn segments(&self, archive: &str, from: u64) -> io::Result<Vec<StoredSegment>> {
        let names = self.archived_names(archive, from).await?;
        Ok(StoredSegment::among(&names).into_iter().filter(|segment| segment.last >= from).collect())
    }

    /// The names of at least those segments, and of the marks.
    #[cfg_attr(not(feature = "s3"), expect(unused_variables))]
    pub(crate) async fn archived_names(&self, archive: &str, from: u64) -> io::Result<Vec<String>> {
        match &self.0 {
            Place::Folder(folder) => folder.names(archive).await,
            #[cfg(feature = "s3")]
            Place::Bucket(bucket) => bucket.names_within(archive, &StoredSegment::name_from(from)).await,
            Place::Other(store) => store.names(archive).await,
        }
    }

    pub(crate) fn as_folder(&self) -> Option<&Folder> {
        if let Place::Folder(folder) = &self.0 { Some(folder) } else { None }
    }

    /// Whether this many more bytes fit. Only a folder can tell that they do not.
    pub(crate) async fn has_room(&self, bytes: u64) -> bool {
        let Some(folder) = self.as_folder() else { return true };
        folder.file_system().await.ok().is_none_or(|(_, free)| free >= bytes)
    }

    pub(crate) async fn put(&self, archive: &str, name: &str, bytes: Bytes) -> io::Result<()> {
        match &self.0 {
            Place::Folder(folder) => folder.put(archive, name, bytes).await,
            #[cfg(feature = "s3")]
            Place::Bucket(bucket) => bucket.put(&format!("{archive}/{name}"), bytes).await,
            Place::Other(store) => store.put(&format!("{archive}/{name}"), bytes).await,
        }
    }

    /// The error names the segment.
    pub(crate) async fn segment(&self, archive: &str, stored: StoredSegment) -> io::Result<Segment> {
        let name = format!("{archive}/{}", stored.name());
        let bytes = self.get(&name, MAX_SEGMENT_BYTES).await;
        let bytes = bytes.map_err(|error| io::Error::other(format!("{name} cannot be read: {error}")))?;
        let segment = Segment::decode(&bytes).ok();
        let segment =
            segment.filter(|segment| (segment.first(), segment.last()) == (stored.first, stored.last));
        segment.ok_or_else(|| io::Error::other(format!("{name} is damaged or incomplete")))
    }

    async fn get(&self, name: &str, most: u64) -> io::Result<Bytes> {
        match &self.0 {
            Place::Folder(folder) => folder.get(name, most).await,
            #[cfg(feature = "s3")]
            Place::Bucket(bucket) => bucket.get(name, most).await,
            Place::Other(store) => store.get(name).await,
        }
    }

    /// It is no error if another leader has removed it already.
    pub(crate) async fn remove(&self, name: &str) -> io::Result<()> {
        let removed = match &self.0 {
            Place::Folder(folder) => folder.remove(name).await,
            #[cfg(feature = "s3")]
            Place::Bucket(bucket) => bucket.remove(name).await,
            Place::Other(store) => store.remove(name).await,
        };
        match removed {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(io::Error::other(format!("can't remove the expired backup file {name}: {error}")))
            }
            _ => Ok(()),
        }
    }

    pub(crate) async fn remove_segments(
        &self,
        archive: &str,
        segments: impl Iterator<Item = StoredSegment>,
    ) -> io::Result<()> {
        let names = Vec::from_iter(segments.map(|segment| Ok(format!("{archive}/{}", segment.name()))));
        let remove = |name: String| async move { self.remove(&name).await };
        stream::iter(names).try_for_each_concurrent(REMOVALS_AT_ONCE, remove).await
    }

    /// Removes what replicas of the history of `like` left unfinished when they died.
    pub(crate) async fn tidy(&self, like: &StoredBackup) -> io::Result<()> {
        match &self.0 {
            Place::Folder(folder) => {
                folder.tidy(format!("{}-{:016x}-", like.cell, like.history), like.archive()).await
            }
            _ => Ok(()),
        }
    }
}
