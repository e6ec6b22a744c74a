//! Packet loss, as it shows above TCP: the share of round trips that waited for a retransmission.
//!
//! The mean round trip hides it. A link that loses a fifth of its packets is only 70 ms slower on average, but it
//! stops for several seconds every few minutes.

use std::time::Duration;

/// A round trip has stalled if it exceeds the usual jitter by this. Linux retransmits after 200 ms at the earliest.
const STALL: Duration = Duration::from_millis(150);

/// Fewer stalls than this may be a single incident.
const MIN_STALLS: u32 = 4;

/// Below this share, several losses in a row are too rare to matter.
const MIN_PERCENT: u32 = 8;

/// How many of a link's recent round trips stalled.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stalls {
    pub(super) stalled: u32,
    pub(super) round_trips: u32,
}

pub(super) fn is_stall(round_trip: Duration, fastest: Duration) -> bool {
    round_trip > fastest + fastest / 2 + STALL
}

impl Stalls {
    /// The share that stalled, or 0 if it is insignificant.
    pub(super) fn percent(self) -> u32 {
        let percent = (self.stalled * 100).checked_div(self.round_trips);
        percent.filter(|percent| self.stalled >= MIN_STALLS && *percent >= MIN_PERCENT).unwrap_or(0)
    }

    /// A link whose share exceeds this is worse than this link, and not just less lucky. Where ten stalls are
    /// expected, the chance of seeing none is below 1 in 20,000.
    pub(super) fn upper_percent(self) -> u32 {
        ((self.stalled * 3 + 10) * 100).div_ceil(self.round_trips.max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_samples_prove_neither_loss_nor_its_absence() {
        let of = |stalled, round_trips| Stalls { stalled, round_trips };
        assert_eq!([of(0, 0), of(3, 4), of(5, 300), of(5, 25)].map(Stalls::percent), [0, 0, 0, 20]);
        assert_eq!([of(0, 10), of(0, 200), of(10, 100)].map(Stalls::upper_percent), [100, 5, 40]);
    }
}
