//! Recognises copies of calls, so that a replica can send a call again when the leader changes (guarantee V-2).
//!
//! Clients of etcd do not number their calls, so each running replica numbers those that it sends. The state keeps no
//! answers for them: the sender applies the first copy itself, and takes the reply from there.

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

/// How many senders are remembered. A replica becomes a new one each time it starts.
const MAX_SENDERS: usize = 256;

/// Maximum number of gaps between the numbers of a sender. Beyond it, the calls of the oldest gap are never done.
const MAX_GAPS: usize = 4_096;

#[derive(Clone, Debug, Default)]
pub(crate) struct Senders {
    pub(crate) by_id: OrdMap<u64, Sender>,
    /// How many calls all senders have made.
    pub(crate) calls: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sender {
    /// The value of [`Senders::calls`] at its last call.
    last_call: u64,
    /// All numbers up to this one are used.
    floor: u64,
    /// The first and last number of each further run of used ones, in their order.
    runs: Vec<(u64, u64)>,
}

impl Senders {
    /// Notes a call, and returns whether it is the first copy. The sender no longer waits for calls up to `settled`.
    pub(crate) fn admit(&mut self, id: u64, number: u64, settled: u64) -> bool {
        if self.by_id.len() >= MAX_SENDERS && !self.by_id.contains_key(&id) {
            let oldest = self.by_id.iter().min_by_key(|(_, sender)| sender.last_call);
            self.by_id.remove(&oldest.map_or(id, |(oldest, _)| *oldest));
        }
        self.calls = self.calls.wrapping_add(1);
        let sender = self.by_id.entry(id).or_default();
        sender.last_call = self.calls;
        sender.raise_floor(settled);
        sender.add(number)
    }
}

impl Sender {
    fn raise_floor(&mut self, floor: u64) {
        self.floor = self.floor.max(floor);
        while let Some(&(_, last)) =
            self.runs.first().filter(|(first, _)| first.saturating_sub(1) <= self.floor)
        {
            self.floor = self.floor.max(last);
            self.runs.remove(0);
        }
    }

    fn add(&mut self, number: u64) -> bool {
        let place = self.runs.partition_point(|(first, _)| *first <= number);
        let before = place.checked_sub(1).map_or(&mut self.floor, |before| &mut self.runs[before].1);
        if number <= *before {
            return false;
        }
        match number - 1 == *before {
            true => *before = number,
            false => self.runs.insert(place, (number, number)),
        }
        if self.runs.len() > MAX_GAPS {
            self.raise_floor(self.runs[0].1);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_number_is_admitted_once_in_any_order() {
        let mut senders = Senders::default();
        for number in [3, 1, 7, 2, 8, 5, 6, 4] {
            assert!(senders.admit(1, number, 0), "{number}");
            assert!(!senders.admit(1, number, 0), "{number}");
        }
        assert!((1..=8).all(|number| !senders.admit(1, number, 0)));
        assert!(senders.admit(2, 1, 0));
        assert_eq!(senders.by_id[&1].runs, []);
    }

    #[test]
    fn a_call_that_its_sender_gave_up_is_never_done_after_a_later_one() {
        let mut senders = Senders::default();
        assert!(senders.admit(1, 5, 4));
        assert!(!senders.admit(1, 4, 0));
    }

    #[test]
    fn senders_and_gaps_are_bounded() {
        let mut senders = Senders::default();
        for other in 1..1_000 {
            assert!(senders.admit(0, other, 0) && senders.admit(other, 1, 0));
        }
        assert_eq!(senders.by_id.len(), MAX_SENDERS);
        assert!(!senders.admit(0, 1, 0), "the sender that keeps calling is remembered");
        assert!((1_000..11_000).all(|half| senders.admit(0, 2 * half, 0)));
        assert_eq!(senders.by_id[&0].runs.len(), MAX_GAPS);
    }
}
