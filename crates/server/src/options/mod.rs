//! The options of a replica beside its [`ServerConfig`](crate::ServerConfig).

mod server;
mod encryption;

pub use server::ServerOptions;
