//! Repeats the revisions of etcd in the keyspace, while etcd is in charge.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bramah_etcd::methods::{ALARM, RANGE, STATUS, WATCH};
use bramah_etcd::moving::{Upstream, fence};
use bramah_etcd::pb::event::EventType;
use bramah_etcd::pb::watch_request::RequestUnion;
use bramah_etcd::{Responses, Status, pb};
use bramah_machine::internal::EMBARGO_VERSION;
use bramah_machine::internal::moving::{
    Change, InCharge, MAX_CHANGES, MoveCause, MoveStep, Phase, condensed,
};
use bramah_machine::keyspace::{Alarm, Error, KeyRange};
use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Instant, sleep};

use super::comparison::has_same_revision;
use super::leases::{self, LEASE_PAUSE};
use super::record::{LastProgress, OVERTAKEN, refusal};
use crate::linked::Connections;
use crate::service::Etcd;

/// Revisions share a log entry up to this size.
const ENTRY_BYTES: u64 = 512 << 10;

/// How many revisions may wait. Their memory is limited too, by the bytes that a permit stands for.
const WAITING: usize = 4_096;
const WAITING_BYTES: u64 = 16 << 20;

/// A watch that is behind and brings nothing for this long is at a member that has lost its cluster.
const SILENCE_LIMIT: Duration = Duration::from_secs(3);

/// The number of a revision, its changes, and its share of the memory.
type Revision = (i64, Vec<Change>, OwnedSemaphorePermit);

impl Etcd {
    /// Runs for as long as it is polled.
    pub(super) async fn keep_copy(&self) {
        self.persist(MoveCause::StalledCopy, |progressed| async move { self.copy(&progressed).await.err() })
            .await;
    }

    async fn copy(&self, progressed: &LastProgress) -> Result<Infallible, Status> {
        self.barrier().await?;
        let etcd = self.connections().await?;
        let (link, keyspace) = self.linked_keyspace()?;
        let theirs = self.revision_of_etcd(&etcd).await?;
        // The lag of a copy that is stuck keeps growing.
        if link.trouble.is_some() {
            self.report(Some(theirs), link.trouble.clone()).await?;
        }
        if let Some(difference) = &link.difference {
            return Err(refusal(difference));
        }
        // A restore of etcd ends the watch, and so always leads here.
        let ours = keyspace.store().revision();
        if theirs < ours || !has_same_revision(&etcd.inside, keyspace.store(), ours).await? {
            return Err(self.differ(MoveCause::LostRevision(ours)).await);
        }
        drop(keyspace);
        let client = etcd.inside.client().await?;
        let all = Bytes::from_static(&[0]);
        let start_revision = self.revision() + 1;
        let create = pb::WatchCreateRequest {
            key: all.clone(),
            range_end: all,
            start_revision,
            fragment: true,
            ..Default::default()
        };
        let (sender, receiver) = mpsc::channel(WAITING);
        let reading = async {
            let (mut requests, responses) = client.open(WATCH).await?;
            requests.send(&pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) })?;
            let end = read(responses, start_revision, &sender).await?;
            Err(self.differ(end).await)
        };
        let Err(status) = tokio::select! {
            ended = reading => ended,
            ended = self.write_revisions(&etcd.inside, receiver) => return ended,
            ended = self.supervise_copy(&etcd, progressed) => ended,
        };
        Err(etcd.inside.failed(&client, status).into())
    }

    async fn write_revisions(
        &self,
        etcd: &Upstream,
        mut waiting: mpsc::Receiver<Revision>,
    ) -> Result<Infallible, Status> {
        let mut next = None;
        loop {
            let (number, changes, _memory) = match next.take() {
                Some(revision) => revision,
                None => waiting.recv().await.ok_or(Status::STOPPED)?,
            };
            let after = number - 1;
            let count = changes.len();
            let first = match count > MAX_CHANGES {
                true => {
                    let store = self.linked_keyspace()?.1.store().clone();
                    self.long(move || {
                        condensed(&store, after, changes, |it| store.keys_of_lease(it).count() == count)
                    })
                    .await?
                }
                false => changes,
            };
            let mut bytes: u64 = first.iter().map(Change::bytes).sum();
            let mut revisions = vec![first];
            while let Ok(revision) = waiting.try_recv() {
                bytes += revision.1.iter().map(Change::bytes).sum::<u64>();
                // A long one is condensed against the revision before it.
                if bytes > ENTRY_BYTES
                    || revision.1.len() > MAX_CHANGES
                    || revision.0 != number + revisions.len() as i64
                {
                    next = Some(revision);
                    break;
                }
                revisions.push(revision.1);
            }
            // Leases come first, because a copy that outlives etcd must know how long its locks last.
            let leases = leases::times_to_live(etcd, self.new_leases(&revisions)).await?;
            if leases.iter().any(|(_, ttl)| ttl.is_some()) {
                self.repeat(MoveStep::Align { leases, compacted: -1 }).await?;
            }
            self.repeat(MoveStep::Copy { after, revisions }).await?;
        }
    }

    fn new_leases(&self, revisions: &[Vec<Change>]) -> Vec<i64> {
        let lease_of = |change: &Change| if let Change::Put(_, _, id) = change { Some(*id) } else { None };
        let used = BTreeSet::from_iter(revisions.iter().flatten().filter_map(lease_of).filter(|id| *id != 0));
        self.front.cell.read(|state| {
            used.into_iter().filter(|id| state.keyspace().leases().get(*id).is_none()).collect()
        })
    }

    /// Takes a step of the copy, in whichever phase etcd is in charge.
    async fn repeat(&self, step: MoveStep) -> Result<(), Status> {
        loop {
            match self.note(step.clone()).await {
                Err(status) if status == OVERTAKEN && self.in_charge() == InCharge::Etcd => {}
                result => return result,
            }
        }
    }

    /// Cell version 6 would take this report for a copy that does not follow.
    async fn alarms_of(&self, etcd: &Upstream) -> Result<Option<MoveCause>, Status> {
        // Unlike the list of alarms, the status makes no entry in etcd's log.
        if self.version() < EMBARGO_VERSION || etcd.call(STATUS, &pb::Empty {}).await?.errors.is_empty() {
            return Ok(None);
        }
        let raised = etcd.call(ALARM, &pb::AlarmRequest::default()).await?.alarms;
        let alarms =
            BTreeSet::from_iter(raised.iter().map(|it| Alarm {
                member: it.member_id,
                is_corruption: it.alarm() == pb::AlarmType::Corrupt,
            }));
        Ok((!alarms.is_empty()).then(|| MoveCause::Alarms(Vec::from_iter(alarms))))
    }

    /// Notices a watch that is silent, and copies what is in no event.
    async fn supervise_copy(
        &self,
        etcd: &Connections,
        progressed: &LastProgress,
    ) -> Result<Infallible, Status> {
        let mut last = (self.revision(), Instant::now());
        loop {
            let ours = self.revision();
            let theirs = self.revision_of_etcd(etcd).await?;
            let turn = self.link().filter(|link| link.phase == Phase::Following).map(|link| link.turn);
            if theirs < ours {
                return Err(refusal("etcd has gone back to an earlier revision"));
            } else if turn.is_some()
                && fence::reliance(&etcd.inside).await?.is_some()
                && self.link().map(|it| it.turn) == turn
            {
                return Err(refusal(
                    "etcd has a fence; unless another cell is in charge, run `bramah etcd unfence --force`",
                ));
            }
            sleep(LEASE_PAUSE).await;
            let (link, keyspace) = self.linked_keyspace()?;
            let reached = keyspace.store().revision();
            let compacted = keyspace.store().compacted();
            drop(keyspace);
            if reached >= theirs || reached > last.0 {
                (last, *progressed.lock()) = ((reached, Instant::now()), Instant::now());
            } else if last.1.elapsed() < SILENCE_LIMIT {
                continue;
            } else {
                return Err(Status::TIMED_OUT);
            }
            if link.phase == Phase::Following {
                self.report((theirs > reached).then_some(theirs), self.alarms_of(&etcd.inside).await?)
                    .await?;
                let compacted = compaction(&etcd.inside, compacted, reached.min(theirs)).await?;
                self.copy_leases(&etcd.inside, link.turn, compacted)
                    .await
                    .or_else(|it| if it == OVERTAKEN { Ok(()) } else { Err(it) })?;
            }
        }
    }
}

/// Groups the events of a watch by revision. The fragments of a response may divide one. Returns why no watch can go on.
async fn read(
    mut responses: Responses<pb::WatchResponse>,
    mut expected: i64,
    revisions: &mpsc::Sender<Revision>,
) -> Result<MoveCause, Status> {
    let memory = Arc::new(Semaphore::new(WAITING_BYTES as usize));
    let mut open: Option<(i64, Vec<Change>)> = None;
    loop {
        let response = responses.next().await?.ok_or(Status::STOPPED)?;
        if response.compact_revision > 0 {
            return Ok(MoveCause::Compacted);
        } else if response.canceled {
            return Err(Status::new(bramah_etcd::Code::Unavailable, response.cancel_reason));
        }
        let mut complete = Vec::new();
        for event in response.events {
            let is_deletion = event.r#type() == EventType::Delete;
            let kv = event.kv.unwrap_or_default();
            complete.extend(open.take_if(|(number, _)| *number != kv.mod_revision));
            let change = if is_deletion {
                Change::Delete(KeyRange::key(kv.key))
            } else {
                Change::Put(kv.key, kv.value, kv.lease)
            };
            open.get_or_insert((kv.mod_revision, Vec::new())).1.push(change);
        }
        complete.extend(open.take_if(|_| !response.fragment));
        for (number, changes) in complete {
            // etcd 3.4 silently skips a deletion at which it was compacted.
            if number > std::mem::replace(&mut expected, number + 1) {
                return Ok(MoveCause::Compacted);
            }
            // Two revisions are held outside the queue, and must leave room for the next.
            let bytes = changes.iter().map(Change::bytes).sum::<u64>().min(WAITING_BYTES / 4) as u32;
            let share = Arc::clone(&memory).acquire_many_owned(bytes).await.map_err(|_| Status::STOPPED)?;
            revisions.send((number, changes, share)).await.map_err(|_| Status::STOPPED)?;
        }
    }
}

/// The oldest readable revision of etcd, if that is between these two. Only a costly call tells it directly.
async fn compaction(etcd: &Upstream, known: i64, newest: i64) -> Result<i64, Status> {
    let is_compacted = |revision| async move {
        match etcd
            .call(RANGE, &pb::RangeRequest { revision, serializable: true, ..Upstream::any_read() })
            .await
        {
            Err(status) if status == Error::Compacted.into() => Ok(true),
            result => result.map(|_| false),
        }
    };
    let mut gone = known.max(1);
    let mut readable = newest;
    if gone >= newest || !is_compacted(gone).await? {
        return Ok(known);
    }
    while readable - gone > 1 {
        let middle = i64::midpoint(gone, readable);
        *(if is_compacted(middle).await? { &mut gone } else { &mut readable }) = middle;
    }
    Ok(readable)
}
