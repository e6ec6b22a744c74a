//! The port for clients: accepts connections, and serves gRPC and HTTP on them.
//!
//! # How an HTTP request works
//!
//! `server/http/router.rs` finds the route, identifies the caller, throttles a client that exceeds its rate,
//! and restricts cross-origin requests. The handler builds the operation that a gRPC client would send, and
//! `server/front/calls.rs` executes it. Both protocols therefore have the same permissions, errors, metrics
//! and audit log. Unary calls that arrive together are submitted as one batch (`server/front/batcher.rs`).
//! For locks, the replica takes the steps of the client library (`server/http/api/handles.rs`).
//!
//! The dashboard uses only this API. For its overview, each replica asks the others for their status once a
//! second, over the peer port (`server/overview`).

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
