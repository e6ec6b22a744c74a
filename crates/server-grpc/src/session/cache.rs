//! The messages between the cache of a session and the leader, which share the stream of the session (guarantee S-3).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bramah_cell::CacheLink;
use bramah_server_front::translate;
use bramah_wire::limits::{MAX_CACHE_REQUEST_BYTES, MAX_PATHS_PER_CACHE_REQUEST};
use bramah_wire::v1;
use prost::Message;

use super::Client;
use super::replies::{Outgoing, cache_bytes};

/// How much may wait for a client that does not read. Further messages are dropped: the client notices the gap, and the
/// leader waits for the end of the lease.
const MAX_BACKLOG_BYTES: usize = 4 << 20;

/// Connects the stream of a client with the leader.
pub(super) fn link(client: &Client) -> CacheLink {
    let out = client.out.clone();
    let backlog = Arc::clone(&client.backlog);
    client.front.cell.link_cache(client.session, move |reply| {
        if backlog.cache_bytes.load(Ordering::Relaxed) < MAX_BACKLOG_BYTES {
            backlog.cache_bytes.fetch_add(cache_bytes(&reply), Ordering::Relaxed);
            out.send(Outgoing::Cache(reply));
        }
    })
}

pub(super) fn reason_to_refuse(request: &v1::CacheRequest) -> Option<v1::Failure> {
    let is_too_large = request.evicted.len() + request.register.len() > MAX_PATHS_PER_CACHE_REQUEST
        || request.encoded_len() > MAX_CACHE_REQUEST_BYTES;
    let why = "a cache message can have at most 1,024 paths and 256 KiB: send several messages";
    is_too_large.then(|| translate::invalid(why))
}
