//! The options of a replica beside its [`ServerConfig`](crate::ServerConfig).

mod etcd;
mod server;
mod encryption;

pub(crate) use encryption::is_loopback;
pub use etcd::EtcdOptions;
pub use server::{PortTls, ServerOptions};
