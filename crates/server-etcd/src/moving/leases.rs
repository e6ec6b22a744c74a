//! Leases are in no event, so both sides compare their lists.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bramah_etcd::methods::{LEASE_KEEP_ALIVE, LEASE_LEASES, LEASE_TIME_TO_LIVE};
use bramah_etcd::moving::Upstream;
use bramah_etcd::{Status, pb};
use bramah_machine::internal::moving::{MoveStep, UNKNOWN_TTL};
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::{Instant, sleep, timeout};

use super::record::PATIENCE;
use crate::service::Etcd;

/// A quarter of the shortest time to live.
pub(super) const LEASE_PAUSE: Duration = Duration::from_millis(500);

/// How many calls about leases are under way at once, and how many leases share a log entry or a burst of keep-alives.
pub(super) const AT_ONCE: usize = 64;
const CHUNK: usize = 1_000;

pub(super) async fn ids(etcd: &Upstream) -> Result<BTreeSet<i64>, Status> {
    Ok(etcd.call(LEASE_LEASES, &pb::Empty {}).await?.leases.into_iter().map(|lease| lease.id).collect())
}

/// `None` for a lease that has ended.
pub(super) async fn times_to_live(etcd: &Upstream, ids: Vec<i64>) -> Result<Vec<(i64, Option<i64>)>, Status> {
    let asked = stream::iter(ids).map(|id| async move {
        let lease = etcd.call(LEASE_TIME_TO_LIVE, &pb::LeaseTimeToLiveRequest { id, keys: false }).await?;
        Ok((id, Some(lease.granted_ttl).filter(|ttl| *ttl > 0)))
    });
    asked.buffer_unordered(AT_ONCE).try_collect().await
}

/// Renews leases in etcd, and returns their times to live. Afterwards each has either ended, or has its whole time.
pub(super) async fn renew(etcd: &Upstream, ids: &[i64]) -> Result<Vec<(i64, i64)>, Status> {
    let client = etcd.client().await?;
    let mut renewed = Vec::new();
    for chunk in ids.chunks(CHUNK) {
        let burst = async {
            let (mut requests, mut responses) = client.open(LEASE_KEEP_ALIVE).await?;
            chunk.iter().try_for_each(|id| requests.send(&pb::LeaseId { id: *id }))?;
            for _ in chunk {
                renewed.push(responses.next().await?.map(|it| (it.id, it.ttl)).ok_or(Status::STOPPED)?);
            }
            Ok(())
        };
        // etcd answers the keep-alive of an expired lease only when it has revoked that.
        let result = timeout(PATIENCE, burst).await.unwrap_or(Err(Status::TIMED_OUT));
        result.map_err(|status| etcd.failed(&client, status))?;
    }
    Ok(renewed)
}

impl Etcd {
    /// Keeps etcd from ending leases, which would make revisions that the cell does not have. Runs for as long as it is polled.
    pub(super) async fn hold_leases(&self) {
        let mut due = BTreeMap::new();
        loop {
            // The standby reports an etcd that cannot be reached.
            let is_held = self.renew_due(&mut due).await.is_ok();
            sleep(if is_held { LEASE_PAUSE } else { LEASE_PAUSE / 10 }).await;
        }
    }

    async fn renew_due(&self, due: &mut BTreeMap<i64, Instant>) -> Result<(), Status> {
        let etcd = self.connections().await?;
        let now = Instant::now();
        let all = ids(&etcd.inside).await?;
        due.retain(|id, at| all.contains(id) && *at > now);
        let ids = Vec::from_iter(all.into_iter().filter(|id| !due.contains_key(id)));
        let next = |ttl: i64| now + Duration::from_secs((ttl / 4).clamp(0, 60).unsigned_abs());
        due.extend(renew(&etcd.inside, &ids).await?.into_iter().map(|(id, ttl)| (id, next(ttl))));
        Ok(())
    }

    /// Gives the copy the leases and the compaction that etcd has.
    pub(super) async fn copy_leases(&self, etcd: &Upstream, turn: u64, compacted: i64) -> Result<(), Status> {
        let (ours, store) =
            self.linked_keyspace().map(|(_, it)| (it.leases().clone(), it.store().compacted()))?;
        let theirs = ids(etcd).await?;
        let unknown = Vec::from_iter(
            theirs.iter().copied().filter(|id| ours.get(*id).is_none_or(|it| it.ttl == UNKNOWN_TTL)),
        );
        let mut leases = times_to_live(etcd, unknown).await?;
        leases.retain(|(id, ttl)| ours.get(*id).map(|it| it.ttl) != *ttl);
        leases.extend(ours.iter().filter(|(id, _)| !theirs.contains(id)).map(|(id, _)| (id, None)));
        if compacted > store {
            self.take_step(turn, MoveStep::Align { leases: Vec::new(), compacted }).await?;
        }
        self.align(turn, &leases).await
    }

    pub(super) async fn align(&self, turn: u64, leases: &[(i64, Option<i64>)]) -> Result<(), Status> {
        for chunk in leases.chunks(CHUNK) {
            self.take_step(turn, MoveStep::Align { leases: chunk.to_vec(), compacted: -1 }).await?;
        }
        Ok(())
    }
}
