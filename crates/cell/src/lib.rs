//! How the replicas of a cell agree on one state. [`Cell`] is one running replica: hand it requests, read its
//! state, follow its events and who leads.
//!
//! The consensus algorithm is Raft, by the library openraft. This crate adds what surrounds it: the log and
//! the snapshots on disk, the connections between replicas, batches, forwarding to the leader, read indexes,
//! session leases, the caches of clients, events, changes of the members, and checks of disks and states.
//!
//! The crate knows no protocol for clients, and never lets the time of day decide anything.
//!
//! Each module uses only modules that are declared above it, so the crate can be read from top to bottom.

mod clock;
mod entry_times;
pub mod spans;
pub mod consensus;
mod storage;
mod error;
mod config;
mod events;
mod keyspace_feed;
mod raft;
pub mod backup;
mod status;
mod peers;
mod election;
mod caches;
mod requests;
mod replica;
mod leader;
mod membership;
mod upkeep;
mod peer_service;
mod cell;
pub mod probe;
pub mod recovery;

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
pub use peers::{LinkStatus, PeerReport};
pub use raft::{Leadership, LongEntries};
pub use requests::leases::is_announcement;
pub use requests::{Barrier, Done, LeaseRenewal, Outcomes, Requests, Submission};
pub use status::{Digest, Status};
pub use storage::data_folder::FolderError;
pub use storage::log::LogOptions;
pub use storage::{data_folder, disk, log, snapshots};
pub use upkeep::{Outage, OutageCause};

/// The earlier name of [`snapshots`].
#[deprecated(note = "use `snapshots`")]
pub mod snapshot_store {
    pub use crate::storage::snapshots::*;
}
