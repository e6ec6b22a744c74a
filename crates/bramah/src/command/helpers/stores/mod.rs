//! How commands reach all three stores. They ask the HTTP API about a store, and change it through the store's own protocol.

mod names;
mod api;
mod consul;
mod keys;
pub(crate) mod holders;

pub(crate) use bramah_server::internal::stores::Store;

pub(crate) use self::api::{Answers, Api};
pub(crate) use self::consul::Consul;
pub(crate) use self::keys::{Key, Keys};
pub(crate) use self::names::{flag_of, key, name_in, named_key, node, note_consul_directory};
