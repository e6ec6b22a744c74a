//! Keeps the caches of clients consistent (guarantees C-1 to C-3, `docs/caching.md`).
//!
//! Only the leader knows who caches what. The messages of a cache enter a replica through `links`, and `relay` carries
//! them to the leader and back. There `sessions` answers them, and `holdings` says for whom a write has to wait.
//! `requests::cache_gate` holds the write back until then.
//!
//! A client registers a path with the leader before it caches an answer (`client/session/cache`). The gate
//! computes which nodes a request may touch (`machine/caching`), and invalidates them in the sessions that
//! have registered them. The write proceeds once those sessions have acknowledged, or their leases have
//! expired.

mod queue;
mod links;
mod relay;
mod holdings;
mod inherited;
mod sessions;

pub(crate) use holdings::Ticket;
pub use links::{CacheCounts, CacheLink};
pub(crate) use links::{CacheLinks, Incoming};
pub(crate) use queue::Receiver;
pub(crate) use relay::{Relay, answer_relayed};
pub(crate) use sessions::{CachingSessions, Renewal};
