//! Why a snapshot cannot be read.

use std::io;

use bytes::Bytes;

/// Why a snapshot cannot be read or imported.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The file cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The file is not an etcd snapshot.
    #[error("it is not an etcd snapshot")]
    Foreign,
    /// The file is shorter than its header says.
    #[error("it is incomplete: it has {has} of {needs} bytes")]
    Incomplete {
        /// Its length.
        has: u64,
        /// The length of its database.
        needs: u64,
    },
    /// The file is inconsistent.
    #[error("it is damaged: {0}")]
    Damaged(&'static str),
    /// The file has an unsupported storage version, so it may contain unknown data.
    #[error("it has storage version {0:?}; only those of etcd 3.4 to 3.7 are supported")]
    Newer(String),
    /// A record does not fit into a request.
    #[error("{} has {bytes} bytes, but a cell accepts at most 1.5 MiB", name_of(.version))]
    TooLarge {
        /// The key and the revision, if it is a version and was decoded.
        version: Option<(Bytes, i64)>,
        /// Its size.
        bytes: u64,
    },
}

fn name_of(version: &Option<(Bytes, i64)>) -> String {
    let Some((key, revision)) = version else { return "a record".to_owned() };
    format!("the key \"{}\" at revision {revision}", key[..key.len().min(200)].escape_ascii())
}
