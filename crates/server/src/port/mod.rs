//! The port for clients: accepts connections, and serves gRPC and HTTP on them.

mod places;
mod liveness;
mod http2;
mod connection;
mod cork;
mod metering;
mod services;
mod protocols;
mod serve;

pub(crate) use connection::connections;
pub(crate) use places::within_descriptors;
pub(crate) use protocols::grpc_server;
pub(crate) use serve::Port;
