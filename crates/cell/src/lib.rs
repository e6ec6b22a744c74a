//! Replicates the state of a cell. [`Cell`] is one running replica: it accepts requests, serves reads of its
//! state, and reports events and leadership changes.
//!
//! The consensus algorithm is Raft, implemented by the openraft library. This crate adds the on-disk log and
//! snapshots, peer connections, batching, forwarding to the leader, read indexes, session leases, client
//! cache invalidation, events, membership changes, disk health checks and state comparison.
//!
//! The crate implements no client protocol, and bases no decision on wall-clock time.
//!
//! Each module uses only modules that are declared above it, so the crate can be read from top to bottom.

mod activity;
mod clock;
mod memory;
mod pressure;
mod entry_times;
pub mod spans;
pub mod consensus;
mod storage;
mod error;
mod config;
mod events;
mod keyspace_feed;
mod consul_feed;
mod raft;
pub mod backup;
mod status;
mod policy;
mod peers;
mod vitals;
mod election;
mod caches;
mod requests;
mod replica;
mod leader;
mod membership;
mod upkeep;
mod repair;
mod supervisor;
mod peer_service;
mod cell;
pub mod probe;
pub mod recovery;
#[doc(hidden)]
pub mod internal;

pub use caches::{CacheCounts, CacheLink};
pub use cell::{Cell, Counts};
pub use clock::WallClock;
pub use config::{CellConfig, Tuning, World};
pub use consensus::{Member, Members, ReplicaId};
pub use error::{ProposeError, StartError};
pub use events::{
    Begun, Delivery, EventStream, Follower, Interest, Kinds, MAX_WATCHES, MAX_WATCHES_OF_ONE, Told,
    TooManyWatches, WatchCounts,
};
pub use keyspace_feed::{KeyspaceFeed, KeyspaceNews};
pub use membership::{Change, ChangeError, MAX_MEMBERS, MAX_VOTERS};
pub use memory::Memory;
pub use peers::{LinkStatus, PeerReport};
pub use policy::{Outage, OutageCause};
pub use pressure::{ViewPermit, ViewRevoked};
pub use raft::{Leadership, LongEntries};
pub use requests::leases::is_announcement;
pub use requests::{Barrier, Done, LeaseRenewal, Outcomes, Requests, Submission};
pub use status::{Digest, Status};
pub use storage::data_folder::FolderError;
pub use storage::log::LogOptions;
pub use storage::{data_folder, disk, log, snapshots};

/// The earlier name of [`snapshots`].
#[deprecated(note = "use `snapshots`")]
pub mod snapshot_store {
    pub use crate::storage::snapshots::*;
}
