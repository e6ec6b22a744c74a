//! Counts the connections of clients, and their bytes.

use std::sync::atomic::AtomicU64;

/// The connections of all clients.
#[derive(Debug, Default)]
pub struct Traffic {
    /// Connections that are open now.
    pub connections: AtomicU64,
    /// HTTP/1.1 connections that were refused, because there were too many.
    pub http1_refused: AtomicU64,
    pub received_bytes: AtomicU64,
    pub sent_bytes: AtomicU64,
}
