//! The services Lock and Election. They use the same keys as the recipes of etcd's clients, so both work together.
//!
//! Each candidate has the key `NAME/LEASE`, with the lease in hexadecimal. The one that was created first has won. Each
//! of the others waits for the deletion of the one before it.

use std::collections::VecDeque;
use std::sync::Arc;

use bramah_etcd::framing::frame;
use bramah_etcd::{Code, Status, pb};
use bramah_machine::internal::moving::InCharge;
use bramah_machine::keyspace::{
    Branches, Compare, Delete, Error, KeyRange, Operation, Put, Query, Reply, SortTarget, Step, Target, Txn,
    Version,
};
use bytes::Bytes;
use futures_util::stream;

use crate::messages::exchange::Answer;
use crate::service::{Handler, Needs};
use crate::watch::{Content, WatchOptions, Watcher};
use crate::writes::writer;

/// The time to live of the lease that a candidate without one gets.
const DEFAULT_TTL: i64 = 60;

const NOT_LEADER: Status = Status::of(Code::Unknown, "election: not leader");
const NO_LEADER: Status = Status::of(Code::Unknown, "election: no leader");
const NO_LEADER_KEY: Status = Status::of(Code::Unknown, "\"leader\" field must be provided");
const EXPIRED: Status = Status::of(Code::Unknown, "mutex: session is expired");

/// Deletes the key of a candidate that stops waiting, unless a newer call has written it since.
struct Waiting {
    handler: Handler,
    key: Option<(Bytes, i64)>,
}

impl Drop for Waiting {
    fn drop(&mut self) {
        if let Some((key, revision)) = self.key.take() {
            let handler = self.handler.clone();
            let deletion = provided(&key, Target::Revision(revision), delete(&key));
            // If this fails, the key ends with its lease.
            match tokio::runtime::Handle::try_current()
                .ok()
                .filter(|_| handler.etcd.in_charge() == InCharge::Etcd)
            {
                Some(runtime) => drop(runtime.spawn(async move { handler.write(deletion).await })),
                None => drop(writer::send(&handler.etcd.writer, &handler.caller, deletion)),
            }
        }
    }
}

/// The place of a candidate at a revision.
struct Place {
    before: Option<Arc<Version>>,
    /// When its key was last written.
    written: i64,
    revision: i64,
}

/// A transaction that does a step if a key has this property.
fn provided(key: &Bytes, target: Target, step: Step) -> Operation {
    let compare = Compare { range: KeyRange::key(key.clone()), target, holds_if: [false, true, false] };
    Operation::Txn(Txn(vec![Branches { compares: vec![compare], then: vec![step], otherwise: Vec::new() }]))
}

/// Without a lease, the key keeps the one that it has.
fn put(key: &Bytes, value: &Bytes, lease: i64) -> Step {
    Step::Put(Put {
        key: key.clone(),
        value: Some(value.clone()),
        lease: (lease != 0).then_some(lease),
        returns_previous: true,
    })
}

fn delete(key: &Bytes) -> Step {
    Step::Delete(Delete { range: KeyRange::key(key.clone()), returns_previous: false })
}

fn candidates(name: &[u8]) -> KeyRange {
    KeyRange::prefix([name, b"/"].concat().into())
}

impl Handler {
    pub(crate) async fn lock(&self, request: pb::LockRequest) -> Result<pb::LockResponse, Status> {
        let request = pb::CampaignRequest { name: request.name, lease: request.lease, value: Bytes::new() };
        let pb::CampaignResponse { header, leader } = self.campaign(request).await?;
        Ok(pb::LockResponse { header, key: leader.unwrap_or_default().key })
    }

    pub(crate) async fn unlock(&self, request: pb::UnlockRequest) -> Result<pb::Done, Status> {
        if request.key.is_empty() {
            return Err(Error::EmptyKey.into());
        }
        self.write_plain(Operation::Step(delete(&request.key))).await
    }

    pub(crate) async fn campaign(
        &self,
        pb::CampaignRequest { name, mut lease, value }: pb::CampaignRequest,
    ) -> Result<pb::CampaignResponse, Status> {
        // Before it leaves a key that it could not wait with.
        self.permit(|access| access.permit_read(&candidates(&name))).await?;
        if lease == 0 {
            lease = self.grant(pb::LeaseGrantRequest { ttl: DEFAULT_TTL, id: 0 }).await?.id;
        }
        let sign = if lease < 0 { "-" } else { "" };
        let key = Bytes::from([&name[..], format!("/{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat());
        // Also if the key exists: an earlier call with this lease may be cancelled soon, and must not delete it then.
        // In a task of its own, so that the key is deleted again even if this call is cancelled meanwhile.
        let entering = tokio::spawn(self.clone().enter(key.clone(), put(&key, &value, lease)));
        let (mut waiting, created, written) = entering.await.map_err(|_| Status::STOPPED)??;
        let own = Version { key: key.clone(), created, ..Version::default() };
        if self.etcd.in_charge() == InCharge::Etcd {
            // The key is deleted again if the copy cannot be trusted.
            self.etcd.prepare_read(false).await?;
        }
        let mut place = self.place_of(&name, &own).await?;
        let continuing = self.continuing();
        if place.before.is_some() {
            waiting.key = Some((key.clone(), written));
            while let Some(other) = &place.before {
                continuing.await_deletion([other.key.clone(), key.clone()], place.revision).await?;
                place = continuing.place_of(&name, &own).await?;
            }
            // The lease may have ended, and this replica may not know yet.
            self.etcd.prepare_read(false).await?;
            place = continuing.place_of(&name, &own).await?;
        }
        let mut revision = place.revision;
        if place.written != written {
            // A later call with this lease would delete the key if it were cancelled. Writing the key prevents that.
            let touch = Step::Put(Put { key: key.clone(), ..Put::default() });
            let applied = continuing.write(provided(&key, Target::Created(created), touch)).await?;
            let Reply::Txn(true, _) = applied.reply else { return Err(EXPIRED) };
            revision = applied.revision;
        }
        waiting.key = None;
        let leader = pb::LeaderKey { name, key, rev: own.created, lease };
        Ok(pb::CampaignResponse { header: Some(self.etcd.header(revision)), leader: Some(leader) })
    }

    fn continuing(&self) -> Handler {
        Handler { etcd: Arc::clone(&self.etcd), caller: self.caller.continuing() }
    }

    /// Puts the key of a candidate. Returns the revisions at which it was created and written.
    async fn enter(self, key: Bytes, put: Step) -> Result<(Waiting, i64, i64), Status> {
        let applied = self.write(Operation::Step(put)).await?;
        let written = applied.revision;
        let created = if let Reply::Put(Some(previous)) = applied.reply { previous.created } else { written };
        // An older key may hold the lock already.
        let key = (created == written).then_some((key, written));
        Ok((Waiting { handler: self.continuing(), key }, created, written))
    }

    /// Fails if the candidate no longer exists.
    async fn place_of(&self, name: &[u8], own: &Version) -> Result<Place, Status> {
        let last_two =
            Query { limit: 2, descending: true, created: (0, own.created), ..first_candidate(name) };
        let (found, revision) = self.read(&last_two).await?;
        let (own, others): (Vec<_>, Vec<_>) =
            found.versions.into_iter().partition(|version| version.key == own.key);
        Ok(Place {
            before: others.into_iter().next(),
            written: own.first().ok_or(EXPIRED)?.revision,
            revision,
        })
    }

    /// Waits until one of these keys may have been deleted after a revision.
    async fn await_deletion(&self, keys: [Bytes; 2], revision: i64) -> Result<(), Status> {
        let watcher = self.etcd.hub.watcher(&self.caller);
        for range in keys.map(KeyRange::key) {
            watcher.create(
                0,
                WatchOptions { range, start: revision + 1, without_puts: true, ..Default::default() },
            );
        }
        tokio::select! {
            revisions = next_revisions(&watcher) => revisions.map(drop),
            status = self.interruption(Needs::Events) => Err(status),
        }
    }

    pub(crate) async fn proclaim(&self, request: pb::ProclaimRequest) -> Result<pb::Done, Status> {
        let pb::LeaderKey { key, rev, lease, .. } = request.leader.ok_or(NO_LEADER_KEY)?;
        // No key was created at revision 0, which a missing one compares as.
        let created = Target::Created(if rev == 0 { -1 } else { rev });
        let applied = self.write(provided(&key, created, put(&key, &request.value, lease))).await?;
        let Reply::Txn(true, _) = applied.reply else { return Err(NOT_LEADER) };
        Ok(pb::Done { header: Some(self.etcd.header(applied.revision)) })
    }

    pub(crate) async fn resign(&self, request: pb::ProclaimRequest) -> Result<pb::Done, Status> {
        let pb::LeaderKey { key, rev, .. } = request.leader.ok_or(NO_LEADER_KEY)?;
        self.write_plain(provided(&key, Target::Created(rev), delete(&key))).await
    }

    pub(crate) async fn leader(&self, request: pb::LeaderRequest) -> Result<pb::LeaderResponse, Status> {
        self.etcd.prepare_read(false).await?;
        let (found, revision) = self.read(&first_candidate(&request.name)).await?;
        Ok(self.leader_response(found.versions.first().ok_or(NO_LEADER)?, revision))
    }

    fn leader_response(&self, leader: &Version, revision: i64) -> pb::LeaderResponse {
        pb::LeaderResponse { header: Some(self.etcd.header(revision)), kv: Some(leader.into()) }
    }

    pub(crate) async fn observe(&self, request: pb::LeaderRequest) -> Result<Answer, Status> {
        self.etcd.prepare_read(false).await?;
        let query = first_candidate(&request.name);
        let (_, revision) = self.read(&query).await?;
        let watcher = self.etcd.hub.watcher(&self.caller);
        watcher.create(
            0,
            WatchOptions { range: query.range.clone(), start: revision + 1, ..Default::default() },
        );
        let revisions = VecDeque::from([revision]);
        let observation = Observation { handler: self.continuing(), query, watcher, revisions, told: None };
        let responses = stream::unfold(observation, async |mut observation| {
            Some((observation.next().await, observation))
        });
        Ok(self.streaming(Needs::Events, responses))
    }
}

fn first_candidate(name: &[u8]) -> Query {
    Query { range: candidates(name), limit: 1, sort_by: SortTarget::Created, ..Query::default() }
}

/// Waits for events, and returns their revisions; none if the watch has ended because they are compacted.
async fn next_revisions(watcher: &Watcher) -> Result<VecDeque<i64>, Status> {
    loop {
        match watcher.next().await.content {
            Content::Created | Content::Progress => {}
            Content::Refused(reason) | Content::Cancelled(reason) => {
                return Err(Status::new(Code::Unknown, reason));
            }
            Content::Compacted(_) => return Ok(VecDeque::new()),
            Content::Events { events, .. } => {
                return Ok(events.iter().map(|event| event.version().revision).collect());
            }
        }
    }
}

/// Follows the leader of an election, and each value that it proclaims.
struct Observation {
    handler: Handler,
    query: Query,
    watcher: Watcher,
    /// The revisions at which the leader may have changed.
    revisions: VecDeque<i64>,
    told: Option<Arc<Version>>,
}

impl Observation {
    async fn next(&mut self) -> Result<Bytes, Status> {
        loop {
            if self.revisions.is_empty() {
                self.revisions = next_revisions(&self.watcher).await?;
            }
            self.query.revision = self.revisions.pop_front().ok_or(Error::Compacted)?;
            let leader = match self.handler.read(&self.query).await {
                Err(status) if status == Error::Compacted.into() => {
                    self.query.revision = 0;
                    self.handler.read(&self.query).await
                }
                read => read,
            };
            let (found, current) = leader?;
            let revision = if self.query.revision == 0 { current } else { self.query.revision };
            self.revisions.retain(|later| *later > revision);
            if let Some(leader) =
                found.versions.into_iter().next().filter(|leader| self.told.as_ref() != Some(leader))
            {
                return Ok(frame(&self.handler.leader_response(self.told.insert(leader), revision)));
            }
        }
    }
}
