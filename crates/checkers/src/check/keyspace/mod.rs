//! Checks the keyspace: its calls are linearizable and done at most once, and its watches miss nothing.
//!
//! Revisions name the order of all writes, so no search is needed. The changes of each revision are given. A model
//! derives from them what every answer and every event must be, and each revision must be the work of one call, or the
//! end of a lease.

mod records;
mod model;
mod calls;
mod watches;

pub use records::{
    Call, Change, Compaction, Message, Outcome, Records, Reply, Request, Revision, Step, Watch, WatchOptions,
};

use super::Report;

/// The name of the lock whose keys the replicas write on behalf of its clients, so that no recorded call explains them.
pub const RECIPES: &[u8] = b"recipe";

/// The reports about calls and about watches.
pub fn check(records: &Records) -> [Report; 2] {
    let model = model::Model::of(&records.revisions);
    [calls::check(records, &model), watches::check(records, &model)]
}
