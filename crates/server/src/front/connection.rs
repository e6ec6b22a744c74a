//! What a request knows of its connection.

use std::net::SocketAddr;

use crate::admission::Share;
use crate::identity::authenticator::Certified;

/// The client port puts this into the extensions of each request.
#[derive(Clone)]
pub(crate) struct Connection {
    /// The address of the client. Behind a trusted proxy, it has the port of the proxy's connection.
    pub(crate) remote: SocketAddr,
    pub(crate) certified: Certified,
    pub(crate) memory: Share,
    /// Whether it came to `etcd.listen`.
    pub(crate) is_at_etcd_port: bool,
}

impl Connection {
    pub(crate) fn of(extensions: &http::Extensions) -> &Connection {
        extensions.get().expect("the client port adds it to every request")
    }
}

/// In the extensions of a response: a session has begun on this stream, and decides what the stream costs.
#[derive(Clone)]
pub(crate) struct SessionBegan;
