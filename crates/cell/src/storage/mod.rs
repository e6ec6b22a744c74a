//! What a replica keeps on its disk: a data folder with the log and the snapshots.

pub mod disk;
pub(crate) mod pacing;
pub(crate) mod head;
pub mod log;
pub mod snapshots;
pub mod data_folder;
