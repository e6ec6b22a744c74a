//! openraft's side of a replica: the state machine that it drives, who leads, and how the log of a new cell
//! begins.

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
pub(crate) use leadership::{is_majority, role};
pub use long_entries::LongEntries;
pub(crate) use preload::{Preload, Preloaded};
pub(crate) use server_state::{ServerStates, follow_server_state};
pub(crate) use snapshot_builder::run_paced;
pub(crate) use state_machine::{AppliedState, StateMachine};
