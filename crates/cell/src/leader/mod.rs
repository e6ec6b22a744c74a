//! What the leader proposes by itself, because time has passed or because an ACL or the memory of a member has changed.

mod duty;
mod capacity;
mod expire_sessions;
mod locks_and_acls;

pub(crate) use capacity::set_capacity;
pub use duty::while_leading;
pub(crate) use expire_sessions::expire_sessions;
pub(crate) use locks_and_acls::{close_handles, end_lock_delays};
