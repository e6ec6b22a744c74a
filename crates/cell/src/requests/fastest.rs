//! How long a round of consensus takes when nothing else delays it.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// A round that takes this long mostly waits for the network. Shorter ones mostly use the processor, so overlapping them gains nothing.
const MOSTLY_WAITING: Duration = Duration::from_micros(800);

/// Into how many parts overlapping rounds divide the time of one. A caller waits for half a part on average.
pub(super) const OVERLAPS: u32 = 8;

/// The shortest of the recent rounds, in nanoseconds; 0 before the first.
#[derive(Default)]
pub(crate) struct FastestRound(AtomicU64);

impl FastestRound {
    /// The result rises slowly, so that it follows the network and not the load.
    pub(super) fn record(&self, took: Duration) {
        let (took, before) = ((took.as_nanos() as u64).max(1_000), self.0.load(Relaxed));
        self.0.store(if before == 0 { took } else { took.min(before + before.div_ceil(64)) }, Relaxed);
    }

    /// The time from one round to the next, if they should overlap.
    pub(super) fn spacing(&self) -> Option<Duration> {
        let fastest = Duration::from_nanos(self.0.load(Relaxed));
        (fastest >= MOSTLY_WAITING).then(|| fastest / OVERLAPS)
    }
}
