//! Backups: streams for clients, scheduled ones with the archive of the log in a folder or an object store, and the
//! way back from those to a state.

mod pieces;
mod name;
mod folder;
#[cfg(feature = "s3")]
mod s3;
mod target;
mod report;
mod archive;
mod merge;
mod schedule;
mod catalog;
mod rebuild;
mod verify;
mod deletions;

pub use catalog::{Span, StoredHistory};
pub use deletions::{Deletion, Store};
pub use name::StoredBackup;
pub(crate) use pieces::Pieces;
pub use rebuild::Rebuilt;
pub(crate) use report::{BackupReports, TOPIC};
#[cfg(feature = "s3")]
pub use s3::S3Bucket;
pub use schedule::BackupSchedule;
pub(crate) use schedule::{flush, follow};
pub use target::{BackupStore, BackupTarget};
pub use verify::Verified;
