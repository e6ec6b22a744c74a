//! The messages between the cache of a session and the leader, which share the stream of the session (guarantee S-3).

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use bramah_cell::{CacheLink, Cell};
use bramah_machine::SessionId;
use bramah_wire::limits::{MAX_CACHE_REQUEST_BYTES, MAX_PATHS_PER_CACHE_REQUEST};
use bramah_wire::v1;
use prost::Message;

use super::replies::{Backlog, Outbox, Outgoing, cache_bytes};
use crate::front::translate;

/// How much may wait for a client that does not read. Further messages are dropped: the client notices the gap, and the
/// leader waits for the end of the lease.
const MAX_BACKLOG_BYTES: usize = 4 << 20;

/// Connects a stream with the leader once its client sends the first message of a cache.
#[derive(Default)]
pub(super) struct CacheStream(OnceLock<CacheLink>);

impl CacheStream {
    pub(super) fn link(
        &self,
        cell: &Cell,
        session: SessionId,
        out: &Outbox,
        backlog: &Arc<Backlog>,
    ) -> &CacheLink {
        self.0.get_or_init(|| {
            let (out, backlog) = (out.clone(), Arc::clone(backlog));
            cell.link_cache(session, move |reply| {
                if backlog.cache_bytes.load(Ordering::Relaxed) < MAX_BACKLOG_BYTES {
                    backlog.cache_bytes.fetch_add(cache_bytes(&reply), Ordering::Relaxed);
                    out.send(Outgoing::Cache(reply));
                }
            })
        })
    }
}

pub(super) fn reason_to_refuse(request: &v1::CacheRequest) -> Option<v1::Failure> {
    let is_too_large = request.evicted.len() + request.register.len() > MAX_PATHS_PER_CACHE_REQUEST
        || request.encoded_len() > MAX_CACHE_REQUEST_BYTES;
    let why = "a cache message can have at most 1,024 paths and 256 KiB: send several messages";
    is_too_large.then(|| translate::invalid(why))
}
