//! How a call gets from the port or the gateway to its service. Nothing here changes the keyspace itself.

pub(crate) mod door;
pub(crate) mod denials;
mod dispatch;
pub(crate) mod grpc;
pub(crate) mod interfaces;
