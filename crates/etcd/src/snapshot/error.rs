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
    /// It is another kind of file.
    #[error("it is not a snapshot of etcd")]
    Foreign,
    /// It is shorter than it says.
    #[error("it is incomplete: it has {has} of {needs} bytes")]
    Incomplete {
        /// Its length.
        has: u64,
        /// The length of its database.
        needs: u64,
    },
    /// It contradicts itself.
    #[error("it is damaged: {0}")]
    Damaged(&'static str),
    /// It may contain things that this program does not know.
    #[error("it has the storage version {0:?}; this program reads those of etcd 3.4 to 3.7")]
    Newer(String),
    /// A record does not fit into a request.
    #[error("{} has {bytes} bytes, but a cell takes at most 1.5 MiB", name_of(.version))]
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
