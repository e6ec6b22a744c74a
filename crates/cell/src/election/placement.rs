//! A leader whose links are much worse than another voter's hands over to that voter (guarantee G-13). Every write
//! and read waits for the leader's round trip to a majority. A leader also hands over to a healthy voter with a higher
//! priority (guarantee G-15).
//!
//! The two rules never undo each other. A higher priority gets the lead while it is slower by at most
//! [`PRIORITY_MARGIN`], and loses it only when it is much slower even without that margin.

use std::sync::Arc;
use std::time::Duration;

use bramah_machine::planted::{self, Bug};
use bramah_wire::limits::ARBITER_PRIORITY;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::watch;
use tokio::time::sleep;

use super::state::Elections;
use crate::consensus::ReplicaId;
use crate::peers::{LeaderTransfer, Link, PRIORITY_MARGIN, has_caught_up};
use crate::raft::Leadership;

/// The pause between two comparisons.
const INTERVAL: Duration = Duration::from_secs(1);

/// By how many comparisons a voter must have been better more often than not. With lost packets, the costs vary.
const COMPARISONS: u32 = 8;

/// Runs for as long as it is polled.
pub(crate) async fn place_leader(
    elections: Arc<Elections>,
    transfer: LeaderTransfer,
    mut leadership: watch::Receiver<Leadership>,
) {
    let mut streak = 0_u32;
    while leadership.wait_for(|leadership| leadership.here).await.is_ok() {
        // A voter that keeps up has this entry after the pause.
        let committed = elections.raft.metrics().borrow_watched().local_committed.map_or(0, |id| id.index);
        sleep(INTERVAL).await;
        if let Some(successor) = elections.preferred_voter(committed) {
            tracing::info!(successor, "another voter has a higher priority: handing over leadership");
            transfer.hand_over_to(successor).await;
            if elections.raft.metrics().borrow_watched().current_leader != Some(successor) {
                elections.probation.lock().note_setback(successor);
            }
            streak = 0;
            continue;
        }
        let better =
            elections.better_voter().filter(|_| elections.leads() && !planted::is(Bug::LossyLeaderStays));
        streak = if better.is_some() { streak + 1 } else { streak.saturating_sub(1) };
        if let Some((successor, theirs, ours)) = better.filter(|_| streak >= COMPARISONS) {
            tracing::warn!(
                successor,
                own_ms = ours.as_millis() as u64,
                successor_ms = theirs.as_millis() as u64,
                "another replica reaches a majority much faster than this leader: handing over leadership"
            );
            transfer.hand_over_to(successor).await;
            streak = 0;
        }
    }
}

impl Elections {
    /// Checks the voters with a higher priority, which must have the log up to `needed`. Returns the one that should
    /// lead now.
    fn preferred_voter(&self, needed: u64) -> Option<ReplicaId> {
        let mut candidates = self.network.candidates(&self.raft.metrics().borrow_watched(), needed);
        candidates.retain(|_| self.leads());
        self.probation.lock().check(self.network.links.local.priority(), &candidates)
    }

    /// The voter that would lead much better, with its cost and this replica's.
    fn better_voter(&self) -> Option<(ReplicaId, Duration, Duration)> {
        let ours = self.network.links.of_majority(Link::commit_cost)?;
        let own_sync = self.network.log.longest_sync();
        let own_priority = self.network.links.local.priority();
        let loses_packets = self.network.links.lose_packets();
        let metrics = self.raft.metrics().borrow_watched().clone();
        let voters = self.network.links.to_voters().into_iter();
        let fit = voters.filter(|(id, link)| link.is_up() && has_caught_up(*id, &metrics, 0)).filter_map(
            |(id, link)| {
                let condition = link.condition();
                let ours = match condition.priority() {
                    priority if priority == own_priority => ours,
                    // That one must pass its probation.
                    priority if priority > own_priority => return None,
                    ARBITER_PRIORITY => return None,
                    _ => ours.saturating_sub(PRIORITY_MARGIN),
                };
                // A voter that alone loses packets would resign again.
                let is_better =
                    condition.beats(ours, own_sync) && (loses_packets || !condition.loses_packets);
                condition.majority_cost.filter(|_| is_better).map(|theirs| (theirs, id))
            },
        );
        fit.min().map(|(theirs, id)| (id, theirs, ours))
    }
}
