//! Whether a replica keeps its state current, or has an outage and sends its clients elsewhere.

use std::time::Duration;

use super::cause::{Outage, OutageCause};
use super::damper::{Concern, Damper};
use super::limits::{ELECTION_ROUND_TRIPS, HANG, LONGEST_ELECTION, OUTAGE_BEGINS, TICK};
use super::view::{Role, View};

/// What the previous round saw. A problem counts from the second round that sees it.
#[derive(Default)]
pub(super) struct Outages {
    had_leader: bool,
    applied: u64,
    was_held_up: bool,
}

impl Outages {
    pub(super) fn outage(&mut self, view: &View, has_leader: bool, damper: &mut Damper) -> Option<Outage> {
        let obstacle = obstacle(view);
        let seen =
            Outages { had_leader: has_leader, applied: view.log.applied, was_held_up: obstacle.is_some() };
        let last = std::mem::replace(self, seen);
        let leaderless = damper.weigh(Concern::Leaderless, !has_leader && !last.had_leader);
        // Slow progress does not help the clients of a replica that falls further behind.
        let progresses = view.log.applied != last.applied && obstacle != Some(OutageCause::Memory);
        let stalled = match obstacle.is_some() && last.was_held_up && !progresses {
            // Time without a leader neither begins nor ends a stall.
            true if !has_leader => damper.evidence(Concern::Stalled),
            is_stalled => damper.weigh(Concern::Stalled, is_stalled),
        };

        let round_trip = view.peers.iter().filter_map(|peer| peer.round_trip).max().unwrap_or_default();
        let election = view.tuning.election_max + (round_trip * ELECTION_ROUND_TRIPS).min(LONGEST_ELECTION);
        let outage = |cause, lasted: Duration| {
            (lasted >= OUTAGE_BEGINS + election)
                .then_some(Outage { cause, is_lasting: lasted >= HANG + election })
        };
        let outages =
            [obstacle.and_then(|cause| outage(cause, stalled)), outage(OutageCause::NoLeader, leaderless)];
        // On a tie, the last one wins.
        outages.into_iter().flatten().max_by_key(|outage| outage.is_lasting)
    }
}

/// Why entries that should be applied are not.
fn obstacle(View { log, disk, state, role, .. }: &View) -> Option<OutageCause> {
    // openraft learns of no commits while it waits for a vote to be stored.
    let is_held_up = log.committed_in_cell > log.applied || disk.wait >= HANG;
    // A leader holds writes back before it commits them, so it rarely falls behind.
    let falls_behind = state.entry_waits || (state.throttled_for.is_some() && *role != Role::Leader);
    match () {
        // A long entry delays all replicas alike, so moving would not help.
        () if !is_held_up || state.applies_long_entry => None,
        () if disk.wait >= TICK || disk.shortage.is_some() => Some(OutageCause::Disk),
        () if falls_behind => Some(OutageCause::Memory),
        () => Some(OutageCause::MissingEntries),
    }
}
