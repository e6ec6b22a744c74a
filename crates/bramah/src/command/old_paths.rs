//! The paths under which release 0.1.2 has the commands.

pub use super::coordinate::{agent, elect, lock, proxy, queue, route, run as run_service, service};
pub use super::data::{counter, cp as copy, tree as show_tree, txn, watch};
pub use super::helpers::{connect, scheduled_backups, table, tied};
pub use super::install::man_pages;
pub use super::operate::member::recover;
pub use super::operate::{backup as snapshot, du as usage, member, quota, ready, session, status, top};
pub use super::other_cells::{etcd, mirror};
pub use super::run_cell::{check, dev, init};
pub use super::secure::{acl, cert, token};

/// `bramah cell` and `bramah mount`.
pub mod cells {
    pub use crate::command::other_cells::cell::run as cell;
    pub use crate::command::other_cells::mount::run as mount;
}

/// `bramah server`, and what it shares with other commands.
pub mod server {
    pub use crate::command::helpers::process::Signals;
    pub use crate::command::helpers::tied::exit_with_parent;
    pub use crate::command::run_cell::server::*;
}

/// The commands for files and directories.
pub mod tree {
    pub use crate::command::data::get::in_tree as get;
    pub use crate::command::data::ls::in_tree as ls;
    pub use crate::command::data::mkdir::run as mkdir;
    pub use crate::command::data::rm::in_tree as rm;
    pub use crate::command::data::set::in_tree as set;
    pub use crate::command::data::stat::run as stat;
}
