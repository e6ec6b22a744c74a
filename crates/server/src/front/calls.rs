//! Executes single calls of clients, in whichever protocol they arrive.

use std::sync::Arc;

use bramah_cell::{Cell, Done, Outage, Requests};
use bramah_machine::{Identity, Request, SessionId};
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use bytes::Bytes;
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::time::Instant;

use super::authenticator::Authenticator;
use super::batcher::{Batcher, stopped};
use super::long_reads::LongReads;
use super::members;
use super::observer::{Observer, describe_members};
use super::pinned::PinnedStates;
use super::status::{StatusSources, status};
use super::translate::{self, Caller, Work, propose_failure};
use crate::audit::{Change, Sender};
use crate::backups::Pieces;
use crate::metrics::{RequestKind, RequestOutcome};

/// Maximum length of a caller's idempotency key: the limit of the state machine without the prefix.
const MAX_KEY_BYTES: usize = 120;

/// Maximum number of backups that are sent at the same time. Each keeps an old view of the state in memory.
const MAX_BACKUPS: usize = 2;

/// What the protocols for clients share.
pub(crate) struct Front {
    pub(crate) cell: Cell,
    pub(crate) authenticator: Authenticator,
    pub(crate) observer: Observer,
    pub(crate) sources: StatusSources,
    /// Turns true when the replica stops serving clients.
    pub(crate) stop: watch::Receiver<bool>,
    outage: watch::Receiver<Option<Outage>>,
    pub(super) pinned: PinnedStates,
    pub(super) long_reads: LongReads,
    batcher: Batcher,
    backups: Arc<Semaphore>,
}

/// One operation outside the stream of a session.
pub(crate) struct SingleCall<'a> {
    pub(crate) operation: Option<v1::Operation>,
    pub(crate) deduplication: Deduplication,
    pub(crate) deadline: Instant,
    pub(crate) traceparent: &'a str,
}

/// How the cell tells a retry of a command from a new one.
pub(crate) enum Deduplication {
    /// By an idempotency key, or not at all if that is empty.
    Key(Bytes),
    /// By its number in a session, which the caller has proved to be its own.
    Number { session: SessionId, number: u64, confirmed: u64 },
}

impl Deduplication {
    pub(crate) const NONE: Self = Self::Key(Bytes::new());
}

impl Front {
    pub(crate) fn new(
        cell: Cell,
        authenticator: Authenticator,
        observer: Observer,
        sources: StatusSources,
        stop: watch::Receiver<bool>,
    ) -> Self {
        let (pinned, long_reads) = (PinnedStates::default(), LongReads::default());
        let backups = Arc::new(Semaphore::new(MAX_BACKUPS));
        let batcher = Batcher::spawn(cell.clone());
        let outage = cell.outage();
        Self { cell, authenticator, observer, sources, stop, outage, pinned, long_reads, batcher, backups }
    }

    /// Executes a call, and counts it.
    pub(crate) async fn execute(&self, sender: Sender, call: SingleCall<'_>) -> v1::Outcome {
        let (arrival, kind) = (self.observer.arrival(), RequestKind::of(call.operation.as_ref()));
        let outcome = self.answer(sender, call).await.unwrap_or_else(translate::failed);
        arrival.count(kind, &outcome, arrival.elapsed());
        outcome
    }

    async fn answer(&self, mut sender: Sender, call: SingleCall<'_>) -> Result<v1::Outcome, v1::Failure> {
        let SingleCall { operation, deduplication, deadline, traceparent } = call;
        if matches!(&deduplication, Deduplication::Key(key) if key.len() > MAX_KEY_BYTES) {
            return Err(translate::invalid("an idempotency key can have at most 120 bytes"));
        }
        match translate::work_for(&self.cell, operation)? {
            Work::Read(read) => {
                let _span = self.observer.begin_read(&sender, traceparent);
                self.read_barrier(deadline).await?;
                let caller = Caller { principal: sender.principal, session: None };
                if read.is_long() {
                    return Ok(self.long_reads.read(&self.cell, self.pinned.clone(), caller, read).await);
                }
                Ok(translate::read(&self.cell.view(), &self.pinned, &caller, &read))
            }
            Work::Write(command) => {
                let identity = match deduplication {
                    Deduplication::Key(key) => translate::caller_identity(sender.principal.clone(), &key),
                    Deduplication::Number { session, number, confirmed } => {
                        sender.session = Some(session.0);
                        Identity::Session { session, number, confirmed }
                    }
                };
                self.propose(sender, traceparent, Request { identity, command }, deadline).await
            }
        }
    }

    /// Has the cell execute a request. An observed one is reported even if its caller goes away.
    async fn propose(
        &self,
        sender: Sender,
        traceparent: &str,
        request: Request,
        deadline: Instant,
    ) -> Result<v1::Outcome, v1::Failure> {
        let number =
            if let Identity::Session { number, .. } = request.identity { Some(number) } else { None };
        let Some(observed) =
            self.observer.observe(&self.cell, &sender, 0, number, traceparent, &request.command)
        else {
            return self.batcher.propose(request, deadline).await;
        };
        let mut requests = Requests::default();
        requests.push(&request).map_err(|error| translate::batch_failure(&error))?;
        if let Some(context) = observed.trace() {
            requests.trace(context);
        }
        let (answer, answered) = oneshot::channel();
        let done: Done = Box::new(move |outcomes| drop(answer.send(outcomes)));
        self.cell.submit(requests, deadline, self.observer.report(&Arc::new(sender), vec![observed], done));
        let outcomes = answered.await.map_err(|_| stopped(true))?.map_err(|error| propose_failure(&error))?;
        let outcome = outcomes.list.into_iter().next().ok_or_else(|| stopped(true))?;
        Ok(translate::outcome(outcome, outcomes.tried_before))
    }

    /// Waits until the state of this replica contains everything that was acknowledged.
    pub(crate) async fn read_barrier(&self, deadline: Instant) -> Result<(), v1::Failure> {
        self.refuse_if_stalled()?;
        self.batcher.read_barrier(deadline).await
    }

    pub(crate) fn outage(&self) -> Option<Outage> {
        *self.outage.borrow()
    }

    /// Completes when this replica has an outage that `matters` to the caller.
    pub(crate) async fn until_outage(&self, matters: impl Fn(&Outage) -> bool) -> Outage {
        let mut outage = self.outage.clone();
        let found = outage.wait_for(|now| now.as_ref().is_some_and(&matters)).await.ok().and_then(|now| *now);
        match found {
            Some(outage) => outage,
            None => std::future::pending().await,
        }
    }

    /// Refuses a call that would wait in vain for this replica to apply entries, while another one could serve it.
    /// Without a leader, calls wait until their deadline: the whole cell may be waiting for the same election.
    pub(crate) fn refuse_if_stalled(&self) -> Result<(), v1::Failure> {
        self.lasting_stall().map_or(Ok(()), |stall| Err(outage_failure(stall)))
    }

    pub(crate) fn lasting_stall(&self) -> Option<Outage> {
        self.outage().filter(|outage| outage.is_stall() && outage.is_lasting)
    }

    pub(crate) async fn status(&self) -> v1::StatusReply {
        status(&self.cell, &self.sources, self.observer.requests()).await
    }

    /// Changes the members. If callers are not distinguished, everybody may.
    pub(crate) async fn change_members(
        &self,
        sender: Sender,
        request: v1::ChangeMembersRequest,
    ) -> Result<(), v1::Failure> {
        let (arrival, change) = (self.observer.arrival(), request.change.as_ref().map(describe_members));
        let changing = async {
            if self.authenticator.identifies_callers() {
                members::permit(&self.cell, &sender.principal, translate::deadline(request.deadline_ms))
                    .await?;
            }
            members::change(&self.cell, request).await
        };
        let changed = changing.await;
        arrival.count_now(RequestKind::Administration, RequestOutcome::of_result(&changed));
        if let (Ok(()), Some(change)) = (&changed, change) {
            self.observer.done(&Arc::new(sender), change);
        }
        changed
    }

    /// Begins a backup that contains everything that was acknowledged.
    pub(crate) async fn backup(&self, sender: Sender, deadline: Instant) -> Result<Pieces, v1::Failure> {
        let principal = &sender.principal;
        self.read_barrier(deadline).await?;
        let backup = self.cell.backup();
        // Its own ACLs decide: an ACL that was removed a moment later still hides what is in the backup.
        if !backup.state().permissions(principal).may_read_everything() {
            let why = format!(
                "{principal} may not make a backup, which contains everything that the ACLs hide: use the token of a \
                 superuser, from `bramah token create --superuser`"
            );
            return Err(translate::failure(Code::PermissionDenied, why));
        }
        let permit = Arc::clone(&self.backups).try_acquire_owned().map_err(|_| {
            let why = format!(
                "this replica is sending {MAX_BACKUPS} backups already: wait for them, or ask another replica"
            );
            translate::failure(Code::Overloaded, why)
        })?;
        tracing::info!(%principal, address = ?sender.address, "sending a backup to a client");
        self.observer.done(&Arc::new(sender), Change { operation: "backup", ..Change::default() });
        Ok(Pieces::of(backup, permit))
    }

    /// Completes when the replica stops serving clients.
    pub(crate) async fn stopped(&self) {
        let _ = self.stop.clone().wait_for(|stop| *stop).await;
    }
}

/// The error that tells a client to move.
pub(crate) fn outage_failure(outage: Outage) -> v1::Failure {
    translate::failure(Code::Unavailable, format!("{outage}; use another replica"))
}
