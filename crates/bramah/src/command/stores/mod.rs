//! How commands reach all three stores. They ask the HTTP API about a store, and change it through the store's own protocol.

mod names;
mod api;
mod consul;
mod keys;
pub(super) mod holders;

pub(super) use bramah_server::internal::stores::Store;

pub(super) use self::api::{Answers, Api};
pub(super) use self::consul::Consul;
pub(super) use self::keys::{Key, Keys};
pub(super) use self::names::{flag_of, key, name_in, node, note_consul_directory};
