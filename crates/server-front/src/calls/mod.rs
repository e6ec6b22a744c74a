//! Executes single calls of clients, in whichever protocol they arrive.

mod numbered_calls;
pub mod observer;
pub(crate) mod batcher;
pub mod writer;
pub mod other_sessions;
pub mod grpc_callers;
mod access;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bramah_cell::internal::next_tick;
use bramah_cell::{Cell, Outage};
use bramah_machine::{Conditions, Principal, Request, SessionId};
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

use crate::admission::Admission;
use crate::admission::callers::Callers;
use crate::admission::callers::Source;
use crate::audit::{Change, Sender};
use crate::backups::Pieces;
use crate::calls::batcher::{Batcher, Write};
use crate::calls::observer::{Observer, describe_members};
use crate::identity::authenticator::{Authenticator, Identity};
use crate::identity::expiring::ExpiringCredentials;
use crate::pinned::PinnedStates;
use crate::reports::metrics::{RequestKind, RequestOutcome};
use crate::reports::overview;
use crate::reports::rights::Refusals;
use crate::reports::status::{StatusSources, status};
use crate::reports::warnings::quotas;
use crate::sessions::session_addresses::SessionAddresses;
use crate::translate::{self, Caller, Read, Work};
use crate::{LOOK_EVERY, members};

/// Maximum length of a caller's idempotency key: the limit of the state machine without the prefix.
const MAX_KEY_BYTES: usize = 120;

/// Maximum number of backups that are sent at the same time. Each keeps an old view of the state in memory.
const MAX_BACKUPS: usize = 2;

/// What the protocols for clients share.
pub struct Front {
    pub cell: Cell,
    pub authenticator: Authenticator,
    pub observer: Observer,
    pub refusals: Refusals,
    pub sources: StatusSources,
    /// Turns true when the replica stops serving clients.
    pub stop: watch::Receiver<bool>,
    outage: watch::Receiver<Option<Outage>>,
    pub admission: Admission,
    pub pinned: PinnedStates,
    pub session_addresses: SessionAddresses,
    /// Set shortly after the cell gets a map. Until then, keep-alives need not look at the state.
    pub has_map: AtomicBool,
    batcher: Batcher,
    backups: Arc<Semaphore>,
}

/// One operation outside the stream of a session.
pub struct SingleCall<'a> {
    pub identity: &'a Identity,
    pub operation: Option<v1::Operation>,
    /// For a write.
    pub conditions: Conditions,
    pub deduplication: Deduplication,
    pub deadline: Instant,
    pub traceparent: &'a str,
}

/// How the cell tells a retry of a command from a new one.
pub enum Deduplication {
    /// By an idempotency key, or not at all if that is empty.
    Key(Bytes),
    /// By its number in a session, which the caller has proved to be its own.
    Number { session: SessionId, number: u64, confirmed: u64 },
}

impl Deduplication {
    pub const NONE: Self = Self::Key(Bytes::new());
}

impl Front {
    pub fn new(
        cell: Cell,
        authenticator: Authenticator,
        admission: Admission,
        observer: Observer,
        sources: StatusSources,
        stop: watch::Receiver<bool>,
    ) -> Self {
        Self {
            outage: cell.outage(),
            refusals: Refusals::new(sources.clock.clone()),
            has_map: AtomicBool::new(false),
            pinned: PinnedStates::new(cell.view_permit()),
            session_addresses: SessionAddresses::default(),
            batcher: Batcher::spawn(cell.clone(), observer.clone(), Arc::clone(&admission.congestion)),
            backups: Arc::new(Semaphore::new(MAX_BACKUPS)),
            cell,
            authenticator,
            admission,
            observer,
            sources,
            stop,
        }
    }

    /// Sets [`Front::has_map`] once the cell has one.
    pub async fn notice_map(self: Arc<Self>) {
        while self.cell.read(|state| state.cell_map().name.is_empty()) {
            next_tick(&self.cell, LOOK_EVERY).await;
        }
        self.has_map.store(true, Ordering::Relaxed);
    }

    /// Counts calls towards the busiest callers.
    pub fn count_calls(
        &self,
        principal: &Principal,
        from: SocketAddr,
        protocol: &'static str,
        kind: RequestKind,
        calls: u64,
    ) {
        let source = Source { principal, user: None, address: from.ip(), protocol, kind: kind.name() };
        self.admission.callers.count(source, calls);
    }

    /// The conditions of every write by this caller.
    pub fn conditions_of(&self, identity: &Identity) -> Conditions {
        identity.conditions(|| self.cell.read(bramah_machine::State::version))
    }

    /// Executes a call, and counts it.
    pub async fn execute(&self, sender: Sender, call: SingleCall<'_>) -> v1::Outcome {
        let arrival = self.observer.arrival();
        let kind = RequestKind::of(call.operation.as_ref());
        let outcome = self.answer(sender, call).await.unwrap_or_else(translate::failed);
        arrival.count(kind, &outcome, arrival.elapsed());
        outcome
    }

    async fn answer(&self, mut sender: Sender, call: SingleCall<'_>) -> Result<v1::Outcome, v1::Failure> {
        let SingleCall { identity, operation, mut conditions, deduplication, deadline, traceparent } = call;
        if matches!(&deduplication, Deduplication::Key(key) if key.len() > MAX_KEY_BYTES) {
            return Err(translate::invalid("an idempotency key can have at most 120 bytes"));
        }
        match translate::work_for(&self.cell, operation)? {
            Work::Read(read) => {
                let _span = self.observer.begin_read(&sender, traceparent);
                self.read_barrier_for(identity, deadline).await?;
                let caller = Caller { principal: sender.principal, session: None };
                if read.is_long() {
                    return Ok(Box::pin(self.read_long(caller, read, deadline)).await);
                }
                Ok(translate::read(&self.cell.view(), &self.pinned, &caller, &read))
            }
            Work::Write(command, extras) => {
                (conditions.mounted, conditions.opening) = (extras.mounted, extras.opening);
                let (identity, number) = match deduplication {
                    Deduplication::Key(key) => {
                        (translate::caller_identity(sender.principal.clone(), &key), None)
                    }
                    Deduplication::Number { session, number, confirmed } => {
                        sender.session = Some(session.0);
                        (bramah_machine::Identity::Session { session, number, confirmed }, Some(number))
                    }
                };
                let request = Request { identity, command };
                let encoded =
                    request.encode_with(&conditions).map_err(|error| translate::batch_failure(&error))?;
                let observed =
                    self.observer.observe(&self.cell, &sender, number, traceparent, &request.command);
                self.batcher.propose(Write { request, encoded, observed }, deadline).await
            }
        }
    }

    /// Reads the state on a thread for blocking work.
    pub async fn read_long(&self, caller: Caller, read: Read, deadline: Instant) -> v1::Outcome {
        let pinned = self.pinned.clone();
        let read = move |state: &_| translate::read(state, &pinned, &caller, &read);
        let reading = self.admission.read_page(&self.cell, deadline, read);
        reading.await.unwrap_or_else(|error| translate::failed(error.into()))
    }

    /// Passes a barrier for a caller, whose token may turn out to be revoked.
    pub async fn read_barrier_for(&self, identity: &Identity, deadline: Instant) -> Result<(), v1::Failure> {
        self.read_barrier(deadline).await?;
        self.authenticator.check(identity)
    }

    /// Waits until the state of this replica contains everything that was acknowledged.
    pub async fn read_barrier(&self, deadline: Instant) -> Result<(), v1::Failure> {
        self.refuse_if_stalled()?;
        self.batcher.read_barrier(deadline).await
    }

    pub fn outage(&self) -> Option<Outage> {
        *self.outage.borrow()
    }

    /// For health checks whose format has no room for the cause.
    pub fn cause_header(&self) -> http::HeaderMap {
        let cause = bramah_cell::internal::serving(&self.cell).hindrance;
        let value = cause.and_then(|cause| cause.to_string().parse().ok());
        value.map(|value| (http::HeaderName::from_static("bramah-cause"), value)).into_iter().collect()
    }

    /// Completes when this replica has an outage that `matters` to the caller.
    pub async fn until_outage(&self, matters: impl Fn(&Outage) -> bool) -> Outage {
        let mut outage = self.outage.clone();
        let found = outage.wait_for(|now| now.as_ref().is_some_and(&matters)).await.ok().and_then(|now| *now);
        match found {
            Some(outage) => outage,
            None => std::future::pending().await,
        }
    }

    /// Refuses a call that would wait in vain for this replica to apply entries, while another one could serve it.
    /// Without a leader, calls wait until their deadline: the whole cell may be waiting for the same election.
    pub fn refuse_if_stalled(&self) -> Result<(), v1::Failure> {
        self.lasting_stall().map_or(Ok(()), |stall| Err(outage_failure(stall)))
    }

    pub fn lasting_stall(&self) -> Option<Outage> {
        self.outage().filter(|outage| outage.is_stall() && outage.is_lasting)
    }

    pub async fn status(&self) -> v1::StatusReply {
        status(&self.cell, &self.sources, self.observer.requests()).await
    }

    /// The notices that the status has besides for this caller.
    pub fn notices_for(&self, caller: &Principal) -> Vec<v1::Warning> {
        quotas::notices(&self.cell.view(), caller)
    }

    /// Changes the members. If callers are not distinguished, everybody may.
    pub async fn change_members(
        &self,
        identity: &Identity,
        sender: Sender,
        request: v1::ChangeMembersRequest,
    ) -> Result<(), v1::Failure> {
        let arrival = self.observer.arrival();
        let change = describe_members(&request);
        let changing = async {
            if self.authenticator.identifies_callers() {
                members::permit(&self.cell, &sender.principal, translate::deadline(request.deadline_ms))
                    .await?;
                self.authenticator.check(identity)?;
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
    pub async fn backup(
        &self,
        identity: &Identity,
        sender: Sender,
        deadline: Instant,
    ) -> Result<Pieces, v1::Failure> {
        let principal = &sender.principal;
        self.read_barrier_for(identity, deadline).await?;
        let backup = self.cell.backup();
        // Its own ACLs decide: an ACL that was removed a moment later still hides what is in the backup.
        if !backup.state().permissions(principal).may_read_everything() {
            let why = format!(
                "{principal} may not make a backup, because it contains everything that the ACLs hide: \
                 use a superuser token from `bramah token create --superuser`"
            );
            return Err(translate::failure(Code::PermissionDenied, why));
        }
        let permit = Arc::clone(&self.backups).try_acquire_owned().map_err(|_| {
            let why = format!(
                "this replica is already sending {MAX_BACKUPS} backups: wait for them to finish, or ask \
                 another replica"
            );
            translate::failure(Code::Overloaded, why)
        })?;
        tracing::info!(%principal, address = ?sender.address, "sending a backup to a client");
        self.observer.done(&Arc::new(sender), Change { operation: "backup", ..Change::default() });
        Ok(Pieces::of(backup, permit))
    }

    /// Completes when the replica stops serving clients.
    pub fn stopped(&self) -> impl Future<Output = ()> + use<> {
        let mut stop = self.stop.clone();
        async move { drop(stop.wait_for(|stop| *stop).await) }
    }
}

impl overview::Replica for Front {
    fn cell(&self) -> &Cell {
        &self.cell
    }

    fn callers(&self) -> &Callers {
        &self.admission.callers
    }

    fn refusals(&self) -> &Refusals {
        &self.refusals
    }

    fn credentials(&self) -> &ExpiringCredentials {
        &self.sources.warnings.credentials
    }

    fn status(&self) -> BoxFuture<'_, v1::StatusReply> {
        Box::pin(Front::status(self))
    }

    fn stopped(&self) -> BoxFuture<'_, ()> {
        Box::pin(Front::stopped(self))
    }
}

/// The error that tells a client to move.
pub fn outage_failure(outage: Outage) -> v1::Failure {
    translate::failure(Code::Unavailable, format!("{outage}; use another replica"))
}
