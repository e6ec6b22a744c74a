//! Reads the HTTP/2 frames of a connection before the server does, where the h2 library has no option: `authority`
//! repairs a header that h2 would refuse, and `unread` counts what h2 buffers.
//!
//! Some constants here model the internals of h2, so check them when h2 is upgraded.

mod hpack;
mod authority;
mod unread;

pub(crate) use unread::{CONNECTION_WINDOW, Inspected, OpenBody, Unread};

/// The beginning of every HTTP/2 connection. The HTTP server sends no pings until it has all of it.
pub(crate) const HTTP2_BEGINNING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
