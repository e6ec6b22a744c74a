//! Lets the members take turns at work on a large state, so that a majority is usually undisturbed.
//!
//! This rests on probes, and is only a preference: work that is overdue begins whatever the others do.

use std::time::Duration;

use tokio::time::Instant;

use crate::peers::Link;
use crate::replica::Replica;

/// Less than this is written, sent or applied in a moment.
pub(super) const LARGE_BYTES: u64 = 64 << 20;

/// Probes are up to a second old, so a member that keeps up is rarely behind them at all.
const BEHIND_ENTRIES: u64 = 100;

/// Within this time, probes tell all members that one of them has begun.
const NOTICE: Duration = Duration::from_secs(3);

/// A member that has been down for less than this is expected back, and will then have to catch up.
const ABSENCE: Duration = Duration::from_secs(300);

fn is_expected(link: &Link) -> bool {
    link.outage().is_none_or(|outage| outage.since.elapsed() < ABSENCE)
}

/// Whether a member is restarting, catches up, or works on its whole state.
pub(super) fn is_cell_busy(replica: &Replica) -> bool {
    let is_busy = |link: &Link| if link.is_up() { link.condition().scans_state } else { is_expected(link) };
    replica.machine.is_scanned()
        || replica.machine.read(|state| state.keyspace().store().needs_sweeping())
        || replica.network.links.to_voters().iter().any(|(_, link)| is_busy(link))
        || does_member_catch_up(replica)
}

/// Whether another member lacks much of the log, and is running or expected back.
pub(super) fn does_member_catch_up(replica: &Replica) -> bool {
    let lacks = |link: &Link| link.condition().next_to_apply.map_or(0, |next| replica.log.bytes_since(next));
    replica.network.links.all().iter().any(|link| is_expected(link) && lacks(link) > LARGE_BYTES)
}

/// Whether another member has applied much more than this one, which may not even have those entries yet.
pub(super) fn is_behind(replica: &Replica) -> bool {
    let near = replica.machine.next_index() + BEHIND_ENTRIES;
    replica.network.links.all().iter().any(|link| link.condition().next_to_apply > Some(near))
}

/// How many members go before this one.
pub(super) fn rank(replica: &Replica) -> u32 {
    replica.network.links.all().iter().filter(|link| link.member < replica.id()).count() as u32
}

/// Keeps members that have waited for the same work from beginning together.
#[derive(Default)]
pub(super) struct Turn {
    last_busy: Option<Instant>,
}

impl Turn {
    pub(super) fn has_come(&mut self, is_busy: bool, rank: u32) -> bool {
        self.last_busy = is_busy.then(Instant::now).or(self.last_busy);
        !is_busy && self.last_busy.is_none_or(|at| at.elapsed() >= NOTICE * rank)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn members_that_have_waited_begin_one_after_the_other() {
        let mut turn = Turn::default();
        assert!(turn.has_come(false, 2) && !turn.has_come(true, 0));
        tokio::time::advance(NOTICE).await;
        assert_eq!([0, 1, 2].map(|rank| turn.has_come(false, rank)), [true, true, false]);
    }
}
