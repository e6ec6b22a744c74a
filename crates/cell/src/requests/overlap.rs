//! When rounds of consensus overlap. The links decide, because the duration of a round also grows with the load.

use std::time::Duration;

use crate::peers::Links;

/// With a round trip this long, a round mostly waits. Shorter ones mostly use the processor, so overlapping them gains nothing.
const MOSTLY_WAITING: Duration = Duration::from_micros(800);

/// Into how many parts overlapping rounds divide the time of one. A caller waits for half a part on average.
pub(super) const OVERLAPS: u32 = 8;

/// The time from one round of the leader to the next, if they should overlap.
pub(super) fn spacing(links: &Links) -> Option<Duration> {
    links.fastest_majority().filter(|round_trip| *round_trip >= MOSTLY_WAITING).map(|it| it / OVERLAPS)
}
