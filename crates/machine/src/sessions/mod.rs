//! Sessions and what they own: the answers that retries need, cached subtrees, handles and locks.
//!
//! These are tables. They never change a node, and never decide that a session has expired, which is the leader's job.

pub(crate) mod shares;
pub(crate) mod kept;
pub(crate) mod idempotency;
pub(crate) mod answers;
pub(crate) mod session;
pub(crate) mod declarations;
pub(crate) mod handle;
pub(crate) mod open_option;
pub(crate) mod lock_delay;
pub(crate) mod former_holders;
pub(crate) mod lock;
