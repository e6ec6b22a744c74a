//! Takes the calls of clients to the side that is in charge, and holds them while that changes.
//!
//! etcd's fence refuses the keys of a replica that has missed a switch. It does not cover leases in all versions of etcd, so the answer
//! to such a call counts only if the cell confirms afterwards that no switch has begun.

use bramah_etcd::methods::{COMPACT, LEASE_GRANT, LEASE_REVOKE, RANGE, TXN, Typed};
use bramah_etcd::moving::{Failed, Upstream};
use bramah_etcd::{Code, Method, Status, pb};
use bramah_machine::State;
use bramah_machine::internal::moving::{Link, MoveStep, Phase};
use bramah_machine::keyspace::{
    Applied, Branches, Error, KeyRange, Operation, Query, Reading, Reply, Step, Txn,
};
use bramah_server_front::admission::Charge;
use prost::Message;
use tokio::time::{Instant, timeout, timeout_at};

use super::messages;
use super::passage::Passage;
use super::record::PATIENCE;
use crate::audit::Audited;
use crate::service::{Etcd, Handler};

const LONG_BYTES: u64 = 256 << 10;

const FROZEN_AUTH: Status = Status::of(
    Code::FailedPrecondition,
    "etcdserver: users and roles cannot be changed before `bramah etcd finish`",
);

const RETURNING: Status = Status::of(
    Code::Unavailable,
    "etcdserver: all replicas have restarted, and wait for at most 10 s to see whether the standby etcd was put in charge",
);

impl Etcd {
    /// etcd's response, or `None` if the cell is in charge.
    async fn pass_on_call<Q: Message, R: Message + Default>(
        &self,
        call: (Typed<Q, R>, &Q),
        passage: &mut Passage,
    ) -> Result<Option<R>, Status> {
        while let Some(link) = self.link().filter(|link| link.phase.is_at_etcd()) {
            let why = match self.try_at_etcd(&link, call, passage).await {
                Ok(response) => return Ok(Some(response)),
                Err(Failed::Refused(status)) => return Err(status),
                Err(Failed::Unknown(_)) if matches!(call.0.0, Method::Txn | Method::Compact) => {
                    return Err(Status::TIMED_OUT);
                }
                Err(Failed::NotDone(why) | Failed::Unknown(why)) => why,
            };
            self.pause(&link, passage, why).await?;
        }
        Ok(None)
    }

    async fn try_at_etcd<Q: Message, R: Message + Default>(
        &self,
        link: &Link,
        call: (Typed<Q, R>, &Q),
        passage: &mut Passage,
    ) -> Result<R, Failed> {
        let is_fenced = matches!(call.0.0, Method::Range | Method::Txn | Method::Compact);
        let held = Status::of(Code::Unavailable, "a switch is under way");
        if passage.is_held(link) {
            return Err(Failed::NotDone(held));
        }
        let etcd = self.linked.to(link).await.map_err(Failed::NotDone)?;
        let client = tokio::select! {
            biased;
            client = timeout_at(passage.deadline, etcd.outside.client()) => client.unwrap_or(Err(Status::TIMED_OUT)),
            () = self.until_turn_ends(link.turn) => Err(held),
        };
        let is_read = matches!(call.0.0, Method::Range | Method::LeaseTimeToLive | Method::LeaseLeases);
        let began = Instant::now();
        let limit = if is_read { passage.limit_for_member() } else { passage.time_left() };
        let result = etcd.outside.attempt(&client.map_err(Failed::NotDone)?, call, limit).await;
        passage.note_wait(began);
        if !is_fenced && !matches!(result, Err(Failed::NotDone(_))) {
            let confirmed = self.confirm_turn(link.turn).await;
            passage.is_repeated |=
                matches!(result, Err(Failed::Unknown(_))) || (confirmed.is_err() && result.is_ok());
            confirmed.map_err(Failed::Unknown)?;
        }
        result
    }

    /// Holds a call until the phase is over.
    async fn outwait(&self, link: &Link, passage: &Passage) -> Result<(), Status> {
        timeout_at(passage.deadline, self.until_turn_ends(link.turn))
            .await
            .map_err(|_| if link.phase == Phase::Returning { RETURNING } else { Error::Importing.into() })
    }

    /// After a barrier: waits until the copy has all that etcd has acknowledged.
    pub(crate) async fn catch_up_with_etcd(&self) -> Result<(), Status> {
        let mut passage = Passage::new();
        let ours = self.revision();
        if let Some(link) = self.link().filter(|link| link.phase == Phase::Returning) {
            self.outwait(&link, &passage).await?;
        }
        let Some(response) = self.pass_on_call((RANGE, &Upstream::any_read()), &mut passage).await? else {
            return Ok(());
        };
        if messages::revision(response.header) < ours
            || self.link().is_some_and(|link| link.difference.is_some())
        {
            return Err(Status::of(
                Code::Unavailable,
                "etcdserver: the cell's copy differs from etcd; see `bramah etcd status`",
            ));
        }
        let deadline =
            if self.link().is_some_and(|link| link.is_stale()) { Instant::now() } else { passage.deadline };
        let copied = timeout_at(deadline, self.until_revision(messages::revision(response.header))).await;
        copied.map_err(|_| {
            Status::of(
                Code::Unavailable,
                "etcdserver: the cell's copy of etcd is behind; see `bramah etcd status`",
            )
        })
    }

    async fn write_at_etcd(
        &self,
        operation: &Operation,
        passage: &mut Passage,
    ) -> Result<Option<Applied>, Status> {
        let done = |it: pb::Done| Applied { revision: messages::revision(it.header), reply: Reply::Done };
        let leased = |it: pb::LeaseResponse| Applied {
            revision: messages::revision(it.header),
            reply: Reply::Lease(it.ttl.max(0)),
        };
        Ok(match *operation {
            Operation::Step(ref step) => {
                let txn = Txn(vec![Branches { then: vec![step.clone()], ..Branches::default() }]);
                self.txn_at_etcd(&txn, passage).await?.map(|Applied { revision, reply }| match reply {
                    Reply::Txn(_, mut steps) => {
                        Applied { revision, reply: steps.pop().map_or(Reply::Done, |it| it.reply) }
                    }
                    reply => Applied { revision, reply },
                })
            }
            Operation::Txn(ref txn) => self.txn_at_etcd(txn, passage).await?,
            Operation::Compact(revision) => {
                let request = pb::CompactionRequest { revision, physical: false };
                let Some(response) = self.pass_on_call((COMPACT, &request), passage).await? else {
                    return Ok(None);
                };
                // The copy serves reads too, and would learn of it only later.
                let _ = timeout_at(passage.deadline, self.until_revision(revision)).await;
                let aligned = self.note(MoveStep::Align { leases: Vec::new(), compacted: revision }).await;
                aligned.ok().filter(|()| self.revision() >= revision).ok_or(Status::TIMED_OUT)?;
                Some(done(response))
            }
            Operation::Grant { id, ttl } => {
                passage.grants = Some(ttl.max(1));
                let granted =
                    self.pass_on_call((LEASE_GRANT, &pb::LeaseGrantRequest { id, ttl }), passage).await?;
                // The leader compares only the ids, so it would take this for an earlier lease with the same one.
                if let Some(ttl) = granted.as_ref().map(|it| it.ttl)
                    && self.has_shorter_lease(id, ttl)
                {
                    let align = MoveStep::Align { leases: vec![(id, Some(ttl))], compacted: -1 };
                    self.note(align).await.map_err(|_| Status::TIMED_OUT)?;
                }
                granted.map(leased)
            }
            Operation::Revoke(id) => {
                self.pass_on_call((LEASE_REVOKE, &pb::LeaseId { id }), passage).await?.map(done)
            }
            _ => return Err(Error::Importing.into()),
        })
    }

    fn has_shorter_lease(&self, id: i64, ttl: i64) -> bool {
        self.front.cell.read(|state| state.keyspace().leases().get(id).is_some_and(|own| own.ttl < ttl))
    }

    async fn txn_at_etcd(&self, txn: &Txn, passage: &mut Passage) -> Result<Option<Applied>, Status> {
        let response = self.pass_on_call((TXN, &messages::txn(txn, 0)), passage).await?;
        Ok(response.map(|response| messages::applied(txn, 0, response)))
    }
}

impl Handler {
    /// Does an operation while the keyspace is linked with an etcd.
    pub(crate) async fn write_linked(&self, operation: Operation) -> Result<Applied, Status> {
        let phase = self.cell().read(State::move_phase);
        match operation {
            Operation::Import(..) | Operation::SetTokenKey(_) | Operation::Upkeep { .. } => {
                return self.write_here(operation).await;
            }
            Operation::Auth(_) if phase != Some(Phase::Alone) => return Err(FROZEN_AUTH),
            _ => {}
        }
        let mut passage = Passage::new();
        let result = self.write_in_charge(&operation, &mut passage).await;
        let reply = match (&operation, &result) {
            _ if !passage.is_repeated => return result,
            (&Operation::Grant { id, ttl }, Err(status)) if *status == Error::LeaseExists.into() => {
                if self.etcd.has_shorter_lease(id, ttl) {
                    return Err(Status::TIMED_OUT);
                }
                Reply::Lease(ttl)
            }
            (Operation::Revoke(_), Err(status)) if *status == Error::LeaseNotFound.into() => Reply::Done,
            _ => return result,
        };
        Ok(Applied { revision: self.etcd.revision(), reply })
    }

    async fn write_in_charge(&self, operation: &Operation, passage: &mut Passage) -> Result<Applied, Status> {
        let etcd = &self.etcd;
        loop {
            match (etcd.link(), operation) {
                (Some(link), &Operation::Renew(id))
                    if link.phase.is_at_etcd() || link.phase.is_switching() =>
                {
                    self.permit(|access| operation.permit(&access)).await?;
                    self.permit_passing_on(operation).await?;
                    if let Some(applied) = etcd.renew_at_etcd(&link, id, passage).await? {
                        // This replica may have been behind until now.
                        return self.permit_passing_on(operation).await.map(|()| applied);
                    }
                }
                (Some(link), _) if link.phase.is_at_etcd() => {
                    if let Some(applied) = self.pass_on_write(&link, operation, passage).await? {
                        return Ok(applied);
                    }
                }
                (Some(link), _) if matches!(link.phase, Phase::Draining | Phase::Returning) => {
                    etcd.outwait(&link, passage).await?
                }
                (link, _) => {
                    // Cell version 6 refuses a lock until the move has noted its lease.
                    if let Some(ttl) = self.cell().read(|state| state.unrecorded_lock_ttl(operation)) {
                        self.permit(|access| operation.permit(&access)).await?;
                        let _ = etcd.note(MoveStep::SetLockTtl(ttl)).await;
                    }
                    match self.write_here(operation.clone()).await {
                        // A switch has overtaken it, or this replica did not know the lease of the lock yet.
                        Err(status)
                            if status == Error::Importing.into()
                                && link.is_some_and(|it| it.phase.is_writable())
                                && Instant::now() < passage.deadline => {}
                        result => return result,
                    }
                }
            }
        }
    }

    /// `None` if the cell has taken charge meanwhile.
    async fn pass_on_write(
        &self,
        link: &Link,
        operation: &Operation,
        passage: &mut Passage,
    ) -> Result<Option<Applied>, Status> {
        let etcd = &self.etcd;
        // etcd sees only the identity of the cell.
        self.permit(|access| operation.permit(&access)).await?;
        self.permit_passing_on(operation).await?;
        let _memory = self.reserve_response(operation).await?;
        let Some(applied) = etcd.write_at_etcd(operation, passage).await? else { return Ok(None) };
        if let Some(audited) = Audited::of(&etcd.front.observer, &self.caller, operation) {
            audited.report(&etcd.front.observer, &applied);
        }
        // A later watch at this replica should begin after the write.
        if !link.is_stale() && matches!(applied.reply, Reply::Put(_) | Reply::Deleted(..) | Reply::Txn(..)) {
            let _ = timeout(PATIENCE, etcd.until_revision(applied.revision)).await;
        }
        Ok(Some(applied))
    }

    /// etcd knows nothing of the cells that mirror this one.
    async fn permit_passing_on(&self, operation: &Operation) -> Result<(), Status> {
        if self.cell().read(|state| state.may_contend_with_other_cells(operation)) {
            self.etcd.pass_entry().await?;
        }
        match self.cell().read(|state| state.permit_passing_on(operation)) {
            Ok(()) => Ok(()),
            Err(error) => Err(self.refusal(operation, error).await),
        }
    }

    /// Takes the memory for etcd's response to a write, which arrives in one piece. The copy tells how long it will be.
    async fn reserve_response(&self, operation: &Operation) -> Result<Charge, Status> {
        let asked = |step: &Step| match step {
            Step::Read(query) if !query.count_only => Some((query.range.clone(), query.limit)),
            Step::Delete(delete) if delete.returns_previous => Some((delete.range.clone(), 0)),
            _ => None,
        };
        let ranges: Vec<(KeyRange, u64)> = match operation {
            Operation::Step(step) => asked(step).into_iter().collect(),
            Operation::Txn(txn) => txn.steps().filter_map(asked).collect(),
            _ => Vec::new(),
        };
        let is_short = ranges.iter().all(|(range, _)| range.is_key());
        let store = self.etcd.linked_keyspace()?.1.store().clone();
        let measure = move || {
            let found = ranges.iter().flat_map(|(range, limit)| {
                store.scan(range, store.revision()).flatten().take(if *limit == 0 {
                    usize::MAX
                } else {
                    *limit as usize
                })
            });
            found.map(|version| version.bytes()).sum::<u64>()
        };
        let bytes = if is_short { measure() } else { self.etcd.long(measure).await? };
        Ok(self.caller.memory.take(bytes as usize).map_err(|_| Error::TooManyRequests)?)
    }

    /// etcd's response to a read. `None` if the cell is in charge, or if the response would be long: only the copy sends that within the
    /// memory for clients. The copy also answers for locks that another cell may grant.
    pub(crate) async fn range_at_etcd(&self, query: &Query) -> Result<Option<pb::RangeResponse>, Status> {
        self.permit(|access| access.permit_read(&query.range)).await?;
        if self.cell().read(|state| state.has_contested_keys(&query.range)) {
            return Ok(None);
        }
        let of_copy =
            self.look(|keyspace, _| keyspace.store().begin_read(&Query { revision: 0, ..query.clone() }))?;
        if !matches!(of_copy, Reading::Done(found) if found.versions.iter().map(|it| it.bytes()).sum::<u64>() <= LONG_BYTES)
        {
            return Ok(None);
        }
        let response = self.etcd.pass_on_call((RANGE, &messages::range(query)), &mut Passage::new()).await?;
        Ok(response.map(|response| {
            self.etcd.sample(query, &response);
            pb::RangeResponse {
                header: Some(self.etcd.header(messages::revision(response.header))),
                ..response
            }
        }))
    }

    /// The same for a question about leases. The caller has passed a barrier.
    pub(crate) async fn ask_etcd<Q: Message, R: Message + Default>(
        &self,
        method: Typed<Q, R>,
        request: &Q,
    ) -> Result<Option<R>, Status> {
        self.etcd.pass_on_call((method, request), &mut Passage::new()).await
    }
}
