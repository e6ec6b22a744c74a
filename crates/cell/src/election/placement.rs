//! A leader whose links are much worse than another voter's hands over to that voter (guarantee G-13). Every write
//! and read waits for the leader's round trip to a majority.

use std::sync::Arc;
use std::time::Duration;

use bramah_machine::planted::{self, Bug};
use openraft::async_runtime::WatchReceiver;
use tokio::sync::watch;
use tokio::time::sleep;

use super::state::Elections;
use crate::consensus::ReplicaId;
use crate::peers::{LeaderTransfer, Link};
use crate::raft::Leadership;

/// The pause between two comparisons.
const INTERVAL: Duration = Duration::from_secs(1);

/// By how many comparisons a voter must have been better more often than not. With lost packets, the costs vary.
const COMPARISONS: u32 = 8;

/// How many entries the successor may lack.
const MAX_LAG: u64 = 1_000;

/// Runs for as long as it is polled.
pub(crate) async fn hand_over_to_better_links(
    elections: Arc<Elections>,
    transfer: LeaderTransfer,
    mut leadership: watch::Receiver<Leadership>,
) {
    let mut streak = 0_u32;
    while leadership.wait_for(|leadership| leadership.here).await.is_ok() {
        sleep(INTERVAL).await;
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
    /// The voter that would lead much better, with its cost and this replica's.
    fn better_voter(&self) -> Option<(ReplicaId, Duration, Duration)> {
        let ours = self.network.links.of_majority(Link::commit_cost)?;
        let own_sync = self.network.log.longest_sync();
        let loses_packets = self.network.links.lose_packets();
        let metrics = self.raft.metrics().borrow_watched().clone();
        let has_caught_up = |id: &ReplicaId| {
            let matched = metrics.replication.as_ref().and_then(|all| *all.get(id)?);
            matched.is_some_and(|matched| Some(matched.index + MAX_LAG) >= metrics.last_log_index)
        };
        let voters = self.network.links.to_voters().into_iter();
        let fit = voters.filter(|(id, link)| link.is_up() && has_caught_up(id)).filter_map(|(id, link)| {
            let condition = link.condition();
            // A voter that alone loses packets would resign again.
            let is_better = condition.beats(ours, own_sync) && (loses_packets || !condition.loses_packets);
            condition.majority_cost.filter(|_| is_better).map(|theirs| (theirs, id))
        });
        fit.min().map(|(theirs, id)| (id, theirs, ours))
    }
}
