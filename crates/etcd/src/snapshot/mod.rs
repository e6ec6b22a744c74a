//! The etcd snapshot file: a bbolt database followed by its SHA-256 (docs/etcd-moving.md).
//!
//! [`Writer`] writes a snapshot from a keyspace, [`Reader`] yields the records of a snapshot, and [`Batches`] packs
//! records into import steps. None of them holds more than a few pages or one step in memory.

mod error;
mod pages;
mod bolt_writer;
mod bolt_reader;
mod schema;
mod writer;
mod reader;
mod batches;
#[cfg(test)]
mod tests;

pub use batches::{Batches, import_request};
pub use error::Error;
pub use reader::Reader;
pub use schema::STORAGE_VERSION;
pub use writer::Writer;
