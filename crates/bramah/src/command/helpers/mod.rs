//! What commands of several groups share.

pub mod table;
pub(crate) mod trace;
pub(crate) mod helper_connection;
pub mod tied;
pub(crate) mod job;
pub(crate) mod holding;
pub mod connect;
pub(crate) mod etcd_connection;
pub(crate) mod stores;
pub(crate) mod service_manager;
pub mod scheduled_backups;
pub(crate) mod new_file;
pub(crate) mod progress;
pub(crate) mod edited_file;
pub mod process;
pub(crate) mod contents;
pub(crate) mod wording;

/// Number of locks or sessions to request at a time.
pub(crate) const PAGE: u32 = 1_000;
