//! The port for clients: accepts connections, and serves gRPC and HTTP on them.

mod places;
mod connection;
mod services;
mod protocols;
mod serve;

pub(crate) use serve::{ServeOptions, serve};
