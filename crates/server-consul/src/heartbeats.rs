//! Passes the heartbeats of the cell's TTL checks to the leader. Those that arrive while one message is under way share the next.

use std::time::Duration;

use bramah_cell::Cell;
use bramah_cell::internal::{Backoff, renew_checks};
use bramah_consul::problem::{Result, unavailable};
use bramah_server_front::etcd::CALL_LIMIT;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

/// Even with the longest ids, this many fit into a message.
const MAX_BATCH: usize = 128;
/// After this time, a message is sent again.
const TRY_LIMIT: Duration = Duration::from_secs(2);

type Heartbeat = (String, oneshot::Sender<()>);

pub(crate) struct Heartbeats(mpsc::Sender<Heartbeat>);

impl Heartbeats {
    pub(crate) fn spawn(cell: &Cell) -> Heartbeats {
        let (sender, waiting) = mpsc::channel(MAX_BATCH);
        tokio::spawn(cell.supervise("heartbeats of checks", pass_on(cell.clone(), waiting)));
        Heartbeats(sender)
    }

    /// Returns when the leader has started the TTL of a check again.
    pub(crate) async fn renew(&self, id: String) -> Result<()> {
        let (done, renewed) = oneshot::channel();
        let renewing = async { self.0.send((id, done)).await.ok().and(renewed.await.ok()) };
        timeout(CALL_LIMIT, renewing).await.ok().flatten().ok_or_else(|| unavailable("No cluster leader"))
    }
}

async fn pass_on(cell: Cell, mut waiting: mpsc::Receiver<Heartbeat>) {
    let mut batch = Vec::new();
    let mut leadership = cell.leadership();
    while waiting.recv_many(&mut batch, MAX_BATCH).await > 0 {
        let mut backoff = Backoff::up_to(Duration::from_millis(200));
        while !batch.is_empty() {
            let leader = leadership.borrow_and_update().leader.as_ref().map(|(id, _)| *id);
            let ids = batch.iter().map(|(id, _)| id.clone()).collect();
            let is_taken = tokio::select! {
                biased;
                taken = async { timeout(TRY_LIMIT, renew_checks(&cell, leader?, ids)).await.ok() } => taken == Some(true),
                _ = leadership.changed() => false,
            };
            if is_taken {
                batch.drain(..).for_each(|(_, done)| _ = done.send(()));
            } else {
                backoff.wait().await;
                batch.retain(|(_, done)| !done.is_closed());
            }
        }
    }
}
