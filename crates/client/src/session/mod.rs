//! The client's session. One task owns the connection to the cell, and shares the call queue, the handles and the
//! state of their locks with the public types.
//!
//! A call waits in the `queue` until the `task` takes it. `calls` numbers it and decides when the task sends it, over
//! the stream of `link`. The task passes the reply to `calls`, which gives the answer to the caller.
//!
//! Each module uses only those above it.

pub(crate) mod addresses;
pub(crate) mod distances;
pub(crate) mod leader_lookup;
pub(crate) mod retry_budget;
pub(crate) mod runtime;
pub(crate) mod timer;
pub(crate) mod token;

pub(crate) mod events;
pub(crate) mod cache;
pub(crate) mod security;
pub(crate) mod settings;
pub(crate) mod view;
pub(crate) mod watch_events;

pub(crate) mod inbox;

pub(crate) mod lease;
pub(crate) mod link;
pub(crate) mod user;
pub(crate) mod lock_state;

pub(crate) mod calls;
pub(crate) mod trace;
pub(crate) mod handles;
pub(crate) mod watches;

pub(crate) mod queue;

pub(crate) mod sessionless;
pub(crate) mod task;
