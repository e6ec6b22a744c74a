//! Background tasks that keep a replica healthy.

mod confirmed_answers;
mod found_addresses;
mod scrub;
mod state_digests;

pub(crate) use confirmed_answers::{Confirmations, forget_confirmed_answers};
pub(crate) use found_addresses::{parse_addresses, store_addresses};
pub(crate) use scrub::scrub;
pub(crate) use state_digests::{StateDigests, compare_states, stop_if_wrong};
