//! Lets writes go before bulk work: long lists, watches that catch up, and the steps of a compaction.
//!
//! Bulk work runs at full speed until writes take longer than usual, whether they lack CPU time or bandwidth. What is
//! usual depends on the disks and the network, so it is the shortest recent latency, as in LEDBAT (RFC 6817).

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

/// A write is late if it takes this much longer than twice the usual latency.
const TOLERANCE: Duration = Duration::from_millis(10);

/// The usual latency is the shortest one of the last one or two windows. After that, bulk work no longer waits for a
/// load that keeps all writes slow.
const WINDOW: Duration = Duration::from_secs(10);

/// How long a late write counts if no other one follows.
const MEMORY: Duration = Duration::from_millis(100);

/// How long a page of a listing, or half a mebibyte of a long response, waits at most.
pub(super) const MAX_PAUSE: Duration = Duration::from_millis(8);

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Whether the writes of this replica's clients are late, in whichever protocol.
#[derive(Default)]
pub struct Congestion(Mutex<Option<Latencies>>);

struct Latencies {
    /// The shortest ones of the previous window and of the current one.
    shortest: [Duration; 2],
    window_ends: Instant,
    late_until: Instant,
}

impl Congestion {
    /// Notes that a write has its answer after this time.
    pub fn note_answer(&self, latency: Duration) {
        let now = Instant::now();
        let mut latencies = self.0.lock();
        let Latencies { shortest: [previous, current], window_ends, late_until } =
            latencies.get_or_insert(Latencies { shortest: [latency; 2], window_ends: now, late_until: now });
        if now >= *window_ends {
            (*previous, *current, *window_ends) = (*current, latency, now + WINDOW);
        }
        *current = latency.min(*current);
        *late_until = if latency > 2 * *previous.min(current) + TOLERANCE { now + MEMORY } else { now };
    }

    fn is_congested(&self) -> bool {
        self.0.lock().as_ref().is_some_and(|latencies| Instant::now() < latencies.late_until)
    }

    /// Waits while writes are late, for at most `limit`.
    pub async fn wait(&self, limit: Duration) {
        let deadline = Instant::now() + limit;
        while self.is_congested() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
    }
}
