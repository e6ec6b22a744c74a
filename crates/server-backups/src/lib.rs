//! Scheduled backups with the archive of the log, in a folder or an object store, and the way back from those to a state.
//!
//! # How a moment is restored
//!
//! 1. The leader reads applied entries from its log (`cell/backup/segment.rs`), removes their secrets
//!    (`machine/restore/secrets.rs`), and `archive` stores them beside the backups. Probes report its progress, and
//!    every replica keeps the entries that are not archived yet (`cell/policy/background.rs`).
//! 2. `rebuild` picks the newest backup before the moment, and the segments that continue it.
//!    `cell/backup/replay.rs` applies them with the same code as a replica.
//! 3. `machine/restore/new_cell.rs` gives the state a new history, and `cell/recovery` writes it into a data folder.
//!    `roll_call.rs` decides which member does this.
//!
//! **Unstable.** This is a part of `bramah-server`, which exports what programs may use. All else can change in any release.

mod name;
mod folder;
#[cfg(feature = "s3")]
mod s3;
mod target;
mod stock;
mod room;
mod archive;
mod merge;
mod schedule;
mod catalog;
mod rebuild;
mod verify;
mod deletions;

pub use catalog::{Span, StoredHistory};
pub use deletions::{Deletion, Store, store_of};
pub use name::StoredBackup;
pub use rebuild::Rebuilt;
#[cfg(feature = "s3")]
pub use s3::S3Bucket;
pub use schedule::{BackupSchedule, flush, follow};
pub use target::{BackupStore, BackupTarget};
pub use verify::Verified;
