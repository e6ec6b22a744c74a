//! What applications use: the client, and everything that it offers.
//!
//! Each module uses only those above it.

pub(crate) mod client;

pub(crate) mod routing;

mod routed_calls;

pub(crate) mod builder;
#[cfg(feature = "tls")]
pub(crate) mod secure;
mod environment;
pub(crate) mod request;
pub(crate) mod session_events;
pub(crate) mod watch;

pub(crate) mod counter;
pub(crate) mod files;
pub(crate) mod traffic;
pub(crate) mod status;

pub(crate) mod mirrors;
mod mounts;
mod switch;
pub(crate) mod undone_switches;

pub(crate) mod admin;
pub(crate) mod backup;
pub(crate) mod health;
pub(crate) mod members;
mod operator_call;
pub(crate) mod other_sessions;
pub(crate) mod access;
pub(crate) mod http_api;

pub(crate) mod sequencer;

pub(crate) mod handle;
pub(crate) mod locking;
pub(crate) mod txn;

pub(crate) mod lock;
pub(crate) mod cache;
