//! Background tasks that keep a replica healthy.

mod turns;
mod confirmed_answers;
mod disk_health;
mod found_addresses;
mod log_compaction;
mod outage;
mod pulse;
mod state_digests;

pub(crate) use confirmed_answers::{Confirmations, forget_confirmed_answers};
pub(crate) use disk_health::{DiskHealth, watch_disk};
pub(crate) use found_addresses::{parse_addresses, store_addresses};
pub(crate) use log_compaction::{compact_log, needed_at_start};
pub(crate) use outage::watch_outage;
pub use outage::{Outage, OutageCause};
pub(crate) use pulse::beat;
pub(crate) use state_digests::{StateDigests, compare_states, stop_if_wrong};
