//! Stopping a replica: in good order, or at once as if the process had died.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Cell;
use crate::policy::{self, Peer};

/// How long requests that are under way may take when this replica stops, besides the syncs that they need.
const FINISH_LIMIT: Duration = Duration::from_secs(1);

impl Cell {
    /// Stops the replica and closes its log. Hands leadership over first, if that was not done yet, and waits
    /// for the requests in progress, whichever replica is then the leader (guarantee G-12).
    pub async fn stop(&self) {
        let replica = &self.inner.replica;
        self.hand_over().await;
        replica.intake.finish(FINISH_LIMIT + replica.elections.vitals.view().slack()).await;
        replica.stop.send_replace(true);
        replica.shut_raft_down().await;
        replica.log.close().await;
    }

    /// Ends the replica at once, as if the process had died. Only finishes the writes that the disk has
    /// already been given, so that the folder can be used again.
    pub async fn kill(&self) {
        self.inner.replica.stop.send_replace(true);
        self.inner.replica.log.close().await;
    }

    /// Returns when openraft has stopped on its own: because the disk failed, an entry can't be applied, the
    /// cell has removed this replica, or the state of this replica was wrong.
    /// [`Status::trouble`](crate::Status::trouble) says which.
    pub async fn failed(&self) {
        let mut metrics = self.inner.replica.server_states.clone();
        while metrics.changed().await.is_ok() {}
    }

    /// Asks the most suitable other voter to take over leadership, and waits until it leads. Does nothing if
    /// this replica is not the leader.
    pub async fn hand_over(&self) {
        let replica = &self.inner.replica;
        // Only once: after a transfer that failed, openraft proposes nothing more as a leader.
        if !replica.leads() || self.inner.handed_over.swap(true, Ordering::Relaxed) {
            return;
        }
        let view = replica.elections.vitals.view();
        if let Some(successor) = policy::successor(&view, |id| view.peer(id).is_some_and(Peer::is_up)) {
            tracing::info!(successor, "this leader was asked to stop or to move: handing over leadership");
            replica.elections.hand_over_to(successor).await;
        }
    }
}
