//! The ports for clients: accepts connections, speaks HTTP/1.1 or HTTP/2 on them, and passes each request to one of the
//! protocols that the port was given. It limits connections and meters memory for all of them.
//!
//! **Unstable.** This is a part of `bramah-server`, which exports what programs may use. All else can change in any release.

mod places;
mod liveness;
mod http2;
mod connection;
mod cork;
mod metering;
mod services;
mod protocols;
mod serve;

pub use connection::connections;
pub use places::within_descriptors;
pub use protocols::grpc_server;
pub use serve::{Door, Ports};
