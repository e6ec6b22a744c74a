//! The commands, one in each file, after the modules that they share. [`run`] picks the command.

pub mod table;
pub(crate) mod trace;
mod helper_connection;
pub mod tied;
pub(crate) mod job;
mod holding;
pub mod connect;
pub(crate) mod etcd_connection;
mod stores;
pub mod usage;
mod service_manager;
pub mod scheduled_backups;
pub mod snapshot;
pub mod server;
mod new_file;
pub mod cert;
pub mod dev;
mod cell_proxy;
mod route_certificates;
pub mod proxy;
pub mod agent;
mod progress;
mod large_tree;
pub mod tree;
pub mod show_tree;
pub mod counter;
pub mod txn;
pub mod watch;
pub mod lock;
pub mod elect;
pub mod queue;
pub mod session;
pub mod mirror;
pub mod cells;
pub mod quota;
mod edited_file;
pub mod token;
pub mod service;
pub mod run_service;
pub mod route;
pub mod status;
pub mod ready;
pub mod top;
pub mod check;
pub mod recover;
pub mod member;
pub mod etcd;
pub mod data;
pub mod copy;
pub mod acl;
pub mod init;
pub mod man_pages;

pub use crate::run;

/// Number of locks or sessions to request at a time.
const PAGE: u32 = 1_000;
