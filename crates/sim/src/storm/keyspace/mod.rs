//! Clients of etcd's protocol, which run in each application beside those of the tree.

mod messages;
mod connection;
mod worker;
mod lease_holder;
mod watcher;

pub(super) use connection::Connection;
pub(super) use lease_holder::{SHORTEST_TTL, hold_leases};
pub(super) use watcher::{Watches, watch};
pub(super) use worker::{ALL_KEYS, work};
