//! Where scheduled backups go.

use std::io;
use std::path::PathBuf;

use super::folder::Folder;
use super::name::{Names, Stored};
use super::pieces::Pieces;
#[cfg(feature = "s3")]
use super::s3::{S3Bucket, Store};

/// Where scheduled backups go.
#[derive(Clone, Debug)]
pub struct BackupTarget(Place);

#[derive(Clone, Debug)]
enum Place {
    Folder(Folder),
    #[cfg(feature = "s3")]
    Store(Store),
}

impl BackupTarget {
    /// A folder, which must exist. It should not be on the disk of the replica.
    pub fn folder(path: impl Into<PathBuf>) -> Self {
        Self(Place::Folder(Folder(path.into())))
    }

    /// A bucket in a store that speaks the protocol of S3.
    ///
    /// # Errors
    /// If the settings are wrong. Nothing is sent to the store yet.
    #[cfg(feature = "s3")]
    pub fn s3(bucket: &S3Bucket) -> io::Result<Self> {
        Ok(Self(Place::Store(Store::new(bucket)?)))
    }

    /// Finds out, without changing anything, whether this process may write to the folder or list the bucket. With a
    /// folder, this blocks.
    ///
    /// # Errors
    /// If it may not; the text says why.
    pub async fn check(&self) -> io::Result<()> {
        match &self.0 {
            Place::Folder(folder) => folder.check(),
            #[cfg(feature = "s3")]
            Place::Store(store) => store.names().await.map(drop),
        }
    }

    /// The backups of the cell, oldest first.
    pub(super) async fn backups(&self, names: &Names) -> io::Result<Vec<Stored>> {
        let found = match &self.0 {
            Place::Folder(folder) => folder.names(names)?,
            #[cfg(feature = "s3")]
            Place::Store(store) => store.names().await?,
        };
        Ok(names.backups(found))
    }

    /// Stores a backup completely or not at all. `check` can end this early.
    pub(super) async fn store(
        &self,
        name: &str,
        pieces: Pieces,
        check: &dyn Fn() -> io::Result<()>,
    ) -> io::Result<()> {
        match &self.0 {
            Place::Folder(folder) => folder.store(name, pieces, check).await,
            #[cfg(feature = "s3")]
            Place::Store(store) => store.store(name, pieces, check).await,
        }
    }

    pub(super) async fn remove(&self, name: &str) -> io::Result<()> {
        match &self.0 {
            Place::Folder(folder) => folder.remove(name),
            #[cfg(feature = "s3")]
            Place::Store(store) => store.remove(name).await,
        }
    }
}
