//! Passes the events of the keyspace to watches (guarantee V-3).
//!
//! A watch is *live* or *behind*. The hub puts each new event into the queues of the live watches that want it, and all
//! of them share its encoding. A watch that begins in the past, or whose client does not read, is behind. It then reads
//! the history at the speed of its client until it is live again. Only a compaction can take events from it, and that
//! cancels it.

mod message;
mod index;
mod pacing;
mod stream;
mod hub;

pub(crate) use hub::{Hub, Watcher};
pub(crate) use message::{Content, Unsent};
pub(crate) use stream::WatchOptions;
