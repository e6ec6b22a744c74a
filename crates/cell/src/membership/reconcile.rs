//! Keeps what this replica knows of the members up to date, and has the leader finish changes that an earlier
//! one began. Also finds out whether this replica is still a member (guarantee G-7), and the only one with
//! its number.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::change::ChangeError;
use super::copied_folder::stand_aside_for_original;
use super::join::is_removed;
use super::participation::Participation;
use super::reconfigure::Reconfiguration;
use crate::replica::Replica;

/// How often this replica checks whether there is something to do.
const TICK: Duration = Duration::from_millis(250);

/// A replica that has had no leader for this long asks whether it was removed, again and again.
const LONELY: Duration = Duration::from_secs(1);

/// Runs for as long as it is polled.
pub(crate) async fn reconcile(
    replica: Arc<Replica>,
    participation: Arc<Participation>,
    reconfiguration: Arc<Reconfiguration>,
) {
    let mut metrics = replica.raft.server_metrics();
    let mut lonely_since = None;
    // In a task of its own, because it may take long, and the members must be kept up to date meanwhile.
    let mut finishing = JoinSet::new();
    // `enter_cell` lets the others stand for election.
    if participation.is_full() {
        stand_aside_for_original(&replica, &participation).await;
    }
    loop {
        replica.publish_members();
        if let Ok(Err(_)) = timeout(TICK, metrics.changed()).await {
            return;
        }
        let leadership = replica.leadership.borrow().clone();
        if leadership.leader.is_some() {
            while finishing.try_join_next().is_some() {}
            if leadership.here && finishing.is_empty() && reconfiguration.has_unfinished() {
                finishing.spawn(finish(Arc::clone(&reconfiguration)));
            }
            // The leader may be one that only the copied log names.
            if !participation.stands_aside() {
                lonely_since = None;
                continue;
            }
        }
        let since = *lonely_since.get_or_insert_with(Instant::now);
        if since.elapsed() >= LONELY && participation.is_full() {
            lonely_since = Some(Instant::now());
            if is_removed(&replica, &participation).await {
                let (id, name) = (replica.id(), &replica.config.cell);
                return replica
                    .end_as_removed(format!("replica {id} was removed from the cell {name} permanently"));
            }
            stand_aside_for_original(&replica, &participation).await;
        }
    }
}

async fn finish(reconfiguration: Arc<Reconfiguration>) {
    match reconfiguration.finish_change().await {
        Ok(()) | Err(ChangeError::UnderWay | ChangeError::NotLeader) => {}
        Err(error) => tracing::warn!(%error, "a membership change remains incomplete for now"),
    }
}
