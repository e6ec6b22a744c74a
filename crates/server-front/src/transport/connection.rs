//! What a request knows of its connection.

use std::net::SocketAddr;

use crate::admission::Share;
use crate::identity::authenticator::Certified;

/// The client port puts this into the extensions of each request.
#[derive(Clone)]
pub struct Connection {
    /// The address of the client. Behind a trusted proxy, it has the port of the proxy's connection.
    pub remote: SocketAddr,
    pub certified: Certified,
    pub memory: Share,
    pub entrance: Entrance,
}

/// The ports on which a replica accepts clients.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Entrance {
    /// The client port.
    Clients,
    /// The setting `etcd.listen`.
    Etcd,
    /// The setting `consul.listen`.
    Consul,
}

impl Connection {
    pub fn of(extensions: &http::Extensions) -> &Connection {
        extensions.get().expect("the client port adds it to every request")
    }
}

/// In the extensions of a response: a session has begun on this stream, and decides what the stream costs.
#[derive(Clone)]
pub struct SessionBegan;
