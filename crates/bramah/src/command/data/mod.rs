//! The commands that read and write data.

mod large_tree;
mod nodes;
pub mod get;
pub mod set;
pub mod ls;
pub mod tree;
pub mod stat;
pub mod mkdir;
pub mod rm;
pub mod cp;
pub mod counter;
pub mod txn;
pub mod watch;

// Release 0.1.2 has the functions under these paths.
#[doc(hidden)]
pub use self::{get::run as get, ls::run as ls, rm::run as rm, set::run as set};
