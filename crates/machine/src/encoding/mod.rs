//! The bytes of log entries and snapshots, including the forms of older cell versions (docs/formats.md).
//!
//! Nothing here opens a file or executes a command. Bytes that a release has written never change their meaning.

pub(crate) mod tagged;
pub(crate) mod conditions;
pub(crate) mod batch;
pub(crate) mod snapshot;
