//! Compares what the replicas say about the leader, to find those that the cell has left behind. Such a replica may be
//! silent or cut off, and its connections do not break. Those of another cell have no say.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bramah_wire::leader::leadership_client::LeadershipClient;
use bramah_wire::leader::{FollowRequest, LeaderReport};
use bramah_wire::pool::Pool;
use bramah_wire::v1::StatusRequest;
use bramah_wire::v1::bramah_client::BramahClient;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;

use crate::own_cell::OwnCell;

/// How long a replica may be behind the others before its streams move. Most elections take less.
const BEHIND_LIMIT: Duration = Duration::from_secs(1);

/// The pause before a replica is asked again after its reports have ended.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// How long a replica may take to name its cell.
const STATUS_LIMIT: Duration = Duration::from_secs(3);

/// The latest report from each address. A replica that is unreachable, or too old to report, has none.
pub(crate) type Reports = watch::Sender<BTreeMap<String, LeaderReport>>;

/// Whether a replica keeps up with the cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    Good,
    /// It still claims to lead, although there is a newer leader. Streams with unanswered calls move.
    Superseded,
    /// It has not known the leader for a while, although another replica does. Streams with unanswered calls move at once, and
    /// the others with their next message, so that a short lag moves only few.
    LeftBehind,
    /// It belongs to another cell, and gets nothing.
    Foreign,
}

/// Follows one replica, for as long as it is polled.
pub(crate) async fn follow(
    pool: Arc<Pool>,
    cell: Arc<OwnCell>,
    address: String,
    reports: Reports,
    standing: watch::Sender<Standing>,
) {
    let source = Source { address, reports };
    let listening = async {
        loop {
            source.listen(&pool, &cell, &standing).await;
            source.forget();
            sleep(RETRY_PAUSE).await;
        }
    };
    tokio::join!(biased; listening, judge(&source.address, &source.reports, standing.clone()));
}

/// The entry of one replica in the reports.
struct Source {
    address: String,
    reports: Reports,
}

impl Source {
    /// Runs until the connection breaks, which its pings ensure if the replica is gone.
    async fn listen(&self, pool: &Pool, cell: &OwnCell, standing: &watch::Sender<Standing>) -> Option<()> {
        let connection = pool.connection(&self.address);
        let channel = connection.connected().await.ok()?.channel;
        if let Some(Err(why)) = cell_at(channel.clone()).await.map(|name| cell.admit(&name)) {
            if standing.send_replace(Standing::Foreign) != Standing::Foreign {
                tracing::warn!(
                    replica = self.address,
                    why,
                    "the proxy does not use a replica of another cell"
                );
            }
            return None;
        }
        let following = cell.request(FollowRequest {});
        let mut stream = LeadershipClient::new(channel).follow(following).await.ok()?.into_inner();
        if *standing.borrow() == Standing::Foreign {
            standing.send_replace(Standing::Good);
        }
        loop {
            let report = stream.message().await.ok()??;
            self.reports.send_modify(|all| drop(all.insert(self.address.clone(), report)));
        }
    }

    fn forget(&self) {
        self.reports.send_if_modified(|all| all.remove(&self.address).is_some());
    }
}

impl Drop for Source {
    fn drop(&mut self) {
        self.forget();
    }
}

/// The name of a replica's cell. `None` if it is slow, or tells only callers with an identity.
async fn cell_at(channel: Channel) -> Option<String> {
    let status = timeout(STATUS_LIMIT, BramahClient::new(channel).status(StatusRequest::default())).await;
    Some(status.ok()?.ok()?.into_inner().cell)
}

async fn judge(address: &str, reports: &Reports, standing: watch::Sender<Standing>) {
    let mut reports = reports.subscribe();
    loop {
        let behind = reports.wait_for(|all| is_behind(address, all)).await;
        if behind.is_ok_and(|all| all[address].leader == all[address].replica) {
            standing.send_replace(Standing::Superseded);
        }
        let mut has_caught_up = std::pin::pin!(async {
            let _ = reports.wait_for(|all| !is_behind(address, all)).await;
        });
        if timeout(BEHIND_LIMIT, &mut has_caught_up).await.is_err() {
            tracing::warn!(replica = address, "a replica is not following the leader; moving its sessions");
            standing.send_replace(Standing::LeftBehind);
            has_caught_up.await;
        }
        standing.send_if_modified(|standing| std::mem::replace(standing, Standing::Good) != Standing::Good);
    }
}

/// Whether the replica at `address` names a leader.
pub(crate) fn knows_leader(address: &str, reports: &Reports) -> bool {
    reports.borrow().get(address).is_some_and(|report| report.leader != 0)
}

/// Whether another replica names a leader that the one at `address` does not know.
fn is_behind(address: &str, all: &BTreeMap<String, LeaderReport>) -> bool {
    let Some(own) = all.get(address) else { return false };
    let knowledge = |report: &LeaderReport| (report.term, report.leader != 0);
    all.values().any(|other| other.leader != 0 && knowledge(other) > knowledge(own))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_replica_is_left_only_if_another_one_knows_better() {
        let reports = Reports::default();
        let (sender, standing) = watch::channel(Standing::Good);
        let judged = reports.clone();
        tokio::spawn(async move { judge("1", &judged, sender).await });
        // Reports as (replica, leader, term), the time that then passes, and the standing of replica 1.
        for (news, millis, expected) in [
            (&[(1, 1, 5), (2, 1, 5)][..], 9_000, Standing::Good),
            (&[(2, 2, 6)], 1, Standing::Superseded),
            (&[], 1_100, Standing::LeftBehind),
            (&[(1, 2, 6)], 1, Standing::Good),
            (&[(1, 0, 6)], 900, Standing::Good),
            (&[(2, 0, 7)], 9_000, Standing::Good),
            (&[(2, 2, 7)], 1_100, Standing::LeftBehind),
            (&[(1, 2, 7)], 1, Standing::Good),
        ] {
            for &(replica, leader, term) in news {
                let report = LeaderReport { replica, leader, term, leader_address: String::new() };
                reports.send_modify(|all| drop(all.insert(replica.to_string(), report)));
            }
            sleep(Duration::from_millis(millis)).await;
            assert_eq!(*standing.borrow(), expected, "after {news:?}");
        }
    }
}
