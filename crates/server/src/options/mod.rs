//! The options of a replica beside its [`ServerConfig`](crate::ServerConfig).

mod etcd;
mod server;
mod encryption;

pub use etcd::EtcdOptions;
pub use server::{PortTls, ServerOptions};
