//! Keeps what this replica knows of the members up to date, and has the leader finish changes that an earlier
//! one began. Also finds out whether this replica is still a member (guarantee G-7), and the only one with
//! its number.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use super::change::ChangeError;
use super::copied_folder::stand_aside_for_original;
use super::join::is_removed;
use super::participation::Participation;
use super::reconfigure::Reconfiguration;
use crate::leader::while_leading;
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
    let seeking = async {
        // `enter_cell` lets the others stand for election.
        if participation.is_full() {
            stand_aside_for_original(&replica, &participation).await;
        }
        std::future::pending().await
    };
    tokio::select! {
        biased;
        () = seeking => {}
        () = follow_members(&replica, &participation) => {}
        () = while_leading(replica.leadership.clone(), |_| finish_changes(&reconfiguration)) => {}
    }
}

async fn follow_members(replica: &Arc<Replica>, participation: &Participation) {
    let mut metrics = replica.server_states.clone();
    let mut lonely_since = None;
    loop {
        replica.publish_members();
        if let Ok(Err(_)) = timeout_at(replica.ticks.next(TICK).deadline(), metrics.changed()).await {
            return;
        }
        if replica.leadership.borrow().leader.is_some() {
            lonely_since = None;
            continue;
        }
        let since = *lonely_since.get_or_insert_with(Instant::now);
        if since.elapsed() >= LONELY && participation.is_admitted() {
            lonely_since = Some(Instant::now());
            if is_removed(replica, participation).await {
                let id = replica.id();
                let name = &replica.config.cell;
                return replica
                    .end_as_removed(format!("replica {id} was removed from the cell {name} permanently"));
            }
        }
    }
}

async fn finish_changes(reconfiguration: &Reconfiguration) {
    loop {
        if reconfiguration.has_unfinished() {
            match reconfiguration.finish_change().await {
                Ok(()) | Err(ChangeError::UnderWay | ChangeError::NotLeader) => {}
                Err(error) => tracing::warn!(%error, "a membership change remains incomplete for now"),
            }
        }
        sleep(TICK).await;
    }
}
