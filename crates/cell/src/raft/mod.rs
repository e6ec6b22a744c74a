//! openraft's side of a replica: the state machine that it drives, who leads, and how the log of a new cell
//! begins.
//!
//! # How a large state stays cheap
//!
//! - Snapshots are whole, and the log is their increment. The next one is due when the log is as large as the
//!   last one (`cell/policy/background.rs`), so their cost is proportional to the writes. The same holds for
//!   digests.
//! - Both work a fifth of the time (`cell/storage/pacing.rs`), unless the log grows so fast that their copy
//!   of the state would keep much memory (`snapshot_builder`). Large ones wait for a member that is busy or
//!   behind.
//! - Freeing a state or a file takes seconds, so other threads do it (`cell/storage/disk/reclaim.rs`).
//! - A start checks the log, reads the snapshot and decodes it on three threads. A new replica decodes its
//!   first snapshot while that arrives (`preload`).
//! - Lists get their counts from the inner nodes of the key index (`machine/keyspace/index`). A long response
//!   lets other calls run in between, and pauses while writes are late (`server-front/admission/brake.rs`).
//! - Replicas report their memory limits in probes, and the leader writes the smallest into the state
//!   (`cell/leader/capacity.rs`). All replicas then refuse the same writes.
//! - Old views keep overwritten values, so code that keeps a view while it waits needs a `ViewPermit`
//!   (`cell/pressure.rs`).
//! - Scattered values pin memory pages. Near the limit, the replica copies them together (`defragment`,
//!   `machine/capacity/relocation.rs`).

mod state_capture;
mod long_entries;
mod state_machine;
mod snapshot_codec;
mod snapshot_builder;
mod preload;
mod defragment;
mod adapter;
mod leadership;
mod first_entry;
mod server_state;

pub(crate) use adapter::{CellRaft, RESTART_TO_INSTALL, StateMachineAdapter};
pub(crate) use defragment::defragment;
pub(crate) use first_entry::{begin_log, has_history};
pub use leadership::Leadership;
pub use leadership::is_majority;
pub(crate) use leadership::role;
pub use long_entries::LongEntries;
pub(crate) use preload::{Preload, Preloaded};
pub(crate) use server_state::{ServerStates, follow_server_state};
pub(crate) use snapshot_builder::run_paced;
pub(crate) use state_machine::{AppliedState, StateMachine};
