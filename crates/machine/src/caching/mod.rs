//! What a leader needs to know to keep client caches consistent (guarantee C-1): which cached paths a request
//! may change, and which paths may be cached while requests are in progress. Nothing here changes the state.
//!
//! A *cached path* stands for everything that can be read there: contents, metadata, the listing of a directory with
//! the metadata of its children, that the node does not exist, and the right to read it.

mod path_map;
mod touch;
mod pending;

pub use path_map::PathMap;
pub use pending::{Footprint, PendingWrites};
pub use touch::Touch;

use crate::names::id::SessionId;
use crate::state::State;

/// The maximum cache lease. A new leader relies on its predecessors never having granted a longer one, so
/// changing this value requires a new cell version.
pub const MAX_CACHE_LEASE_MS: u32 = 5_000;

impl State {
    /// A session's cache lease in milliseconds; `None` if the session has ended. It is never longer than the
    /// session lease, so an expired session's cache is no longer used.
    pub fn cache_lease_ms(&self, session: SessionId) -> Option<u32> {
        self.session(session).map(|session| session.lease_ms.min(MAX_CACHE_LEASE_MS))
    }
}
