//! The task that keeps a client's session: it owns the stream to the cell, extends the lease, and moves the session
//! between replicas.
//!
//! [`Session`](state::Session) holds the whole state of the task. Fields that belong together are a struct in a file
//! of its own, and only that file changes them. Each module uses only those above it.

mod doubt;
mod end_state;
mod identity;
mod leader;
mod opening;
mod own_calls;
mod reconnect;
mod placement;

mod state;

mod history;

mod connections;
mod ends;
mod run;

pub(crate) use opening::Opening;
pub(crate) use state::{Session, TaskContext};
