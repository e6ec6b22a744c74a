//! Names and ids: of nodes, sessions, handles, held locks, principals and histories.
//!
//! These are plain values. Nothing here knows whether what it names exists.

pub(crate) mod path;
pub(crate) mod scope;
pub(crate) mod id;
pub(crate) mod sequencer;
pub(crate) mod principal;
pub(crate) mod history;
pub(crate) mod store;
