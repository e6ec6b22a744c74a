//! Counts of queries and answers, for metrics.

use std::sync::atomic::{AtomicU64, Ordering};

/// Counts since the start, except where stated otherwise.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Counts {
    /// Messages received over UDP.
    pub udp_queries: u64,
    /// Messages received over TCP.
    pub tcp_queries: u64,
    /// Accepted TCP connections.
    pub tcp_connections: u64,
    /// Messages that were malformed or not queries.
    pub malformed: u64,
    /// Refused queries.
    pub refused: u64,
    /// Answers that did not fit and were marked as truncated.
    pub truncated: u64,
    /// Forwarded queries.
    pub forwarded: u64,
    /// Forwarded queries without an answer, and queries that were not forwarded because there were too many.
    pub forwarding_failed: u64,
    /// Tables that were built.
    pub tables: u64,
    /// Names, strings and instances that are omitted from the current table, because DNS cannot represent
    /// them or there are too many.
    pub left_out: u64,
    /// The revision that is served now.
    pub revision: u64,
}

macro_rules! counters {
    ($($name:ident),*) => {
        /// The same counts, which many threads change.
        #[derive(Debug, Default)]
        pub(crate) struct Counters { $(pub(crate) $name: AtomicU64),* }

        impl Counters {
            pub(crate) fn now(&self) -> Counts {
                Counts { $($name: self.$name.load(Ordering::Relaxed)),* }
            }

            /// Adds the counts of one thread.
            pub(crate) fn add(&self, counts: &Counts) {
                $(if counts.$name != 0 { self.$name.fetch_add(counts.$name, Ordering::Relaxed); })*
            }
        }
    };
}

counters!(
    udp_queries,
    tcp_queries,
    tcp_connections,
    malformed,
    refused,
    truncated,
    forwarded,
    forwarding_failed,
    tables,
    left_out,
    revision
);

impl Counters {
    pub(crate) fn one(counter: &AtomicU64) {
        counter.fetch_add(1, Ordering::Relaxed);
    }
}
