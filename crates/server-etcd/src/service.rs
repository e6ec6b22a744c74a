//! What the services of etcd share: how they write, read, and end their streams.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::time::Duration;

use bramah_cell::internal::{Backoff, VERSION_LIMIT, until_state};
use bramah_cell::{Cell, KeyspaceFeed, KeyspaceNews, Leadership, Outage};
use bramah_etcd::{Code, Status, pb};
use bramah_machine::State;
use bramah_machine::internal::moving::{InCharge, in_charge};
use bramah_machine::internal::obstacle;
use bramah_machine::keyspace::{
    Access, Applied, Error, Found, Keyspace, Operation, Query, Reading, SINCE_VERSION,
};
use bramah_server_front::admission::Pool;
use bramah_server_front::calls::Front;
use bramah_server_front::denial::Denial;
use bramah_server_front::dialer::Dialer;
use bramah_server_front::etcd::{CALL_LIMIT, long};
use bramah_server_front::identity::etcd_tokens::EtcdTokens;
use bramah_server_front::reports::metrics::EtcdCalls;
use bramah_server_front::reports::overview::Overview;
use bytes::Bytes;
use futures_util::{FutureExt, Stream, StreamExt, stream};
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use crate::caller::Caller;
use crate::keep_alives::KeepAlives;
use crate::linked::Linked;
use crate::messages::exchange::Answer;
use crate::messages::failures;
use crate::options::EtcdOptions;
use crate::watch::Hub;
use crate::writes::lease_pacing::LeasePacing;
use crate::writes::room::{Fit, fit};
use crate::writes::write_delay::WriteDelay;
use crate::writes::writer::{Sent, Writer, send};

/// How many leases are granted or revoked at the same time. Others wait for their turn, so that writes do not wait for them.
const LEASE_CHANGES: usize = 128;

/// A stream that begins during an outage lasts this long, so that a client with one endpoint does not retry in a tight loop.
const SHORTEST_STREAM: Duration = Duration::from_millis(500);

/// How long a write waits for a compaction to make room.
const ROOM_LIMIT: Duration = Duration::from_secs(3);

/// How many of those writes are sent again at once. All together would fill the log only to be refused again.
const REPEATED_WRITES: usize = 32;

const STALE_COPY: Status = Status::of(
    Code::Unavailable,
    "etcdserver: the cell has no current copy of etcd; see `bramah etcd status`",
);

/// The front for etcd's protocol.
pub(crate) struct Etcd {
    pub(crate) front: Arc<Front>,
    pub(crate) options: EtcdOptions,
    /// Whether the port for clients speaks TLS.
    pub(crate) tls: bool,
    pub(crate) writer: Arc<Writer>,
    pub(crate) hub: Arc<Hub>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) overview: Arc<Overview>,
    pub(crate) tokens: EtcdTokens,
    pub(crate) counts: Arc<EtcdCalls>,
    /// One password is hashed at a time, because that takes a core for a twentieth of a second.
    pub(crate) hashing: Pool,
    pub(crate) keep_alives: Arc<KeepAlives>,
    /// The grants and revocations of leases that are under way.
    pub(crate) lease_changes: Semaphore,
    pub(crate) change_pacing: LeasePacing,
    pub(crate) renewal_pacing: LeasePacing,
    pub(crate) write_delay: WriteDelay,
    pub(crate) linked: Linked,
    repeated_writes: Semaphore,
    has_keyspace: AtomicBool,
    /// Whether this replica has passed a barrier since it started.
    has_caught_up: AtomicBool,
}

impl Etcd {
    pub(crate) fn new(
        front: Arc<Front>,
        overview: Arc<Overview>,
        options: EtcdOptions,
        tls: bool,
        dialer: Dialer,
        sender: u64,
    ) -> Etcd {
        Etcd {
            writer: Writer::new(Arc::clone(&front), sender),
            hub: Hub::new(front.cell.clone()),
            leadership: front.cell.leadership(),
            overview,
            tokens: EtcdTokens::new(options.token_lifetime.as_secs()),
            counts: Arc::default(),
            hashing: Pool::new(1),
            keep_alives: Arc::default(),
            lease_changes: Semaphore::new(LEASE_CHANGES),
            change_pacing: LeasePacing::of_changes(options.lease_rate),
            renewal_pacing: LeasePacing::of_renewals(options.lease_rate),
            write_delay: WriteDelay::new(&options),
            linked: Linked::new(dialer),
            repeated_writes: Semaphore::new(REPEATED_WRITES),
            has_keyspace: AtomicBool::new(false),
            has_caught_up: AtomicBool::new(false),
            front,
            options,
            tls,
        }
    }

    /// As far as this replica knows.
    pub(crate) fn in_charge(&self) -> InCharge {
        self.front.cell.read(in_charge)
    }

    pub(crate) fn has_caught_up(&self) -> bool {
        self.has_caught_up.load(Relaxed)
    }

    /// Passes on what happens in the keyspace.
    pub(crate) async fn follow(self: Arc<Self>, mut feed: KeyspaceFeed) {
        let passing = async {
            loop {
                self.pass_on(feed.next().await);
                // Other threads can keep the feed full, which would starve the pacing and the tasks that this one wakes.
                if let Some(news) = feed.next().now_or_never() {
                    self.pass_on(news);
                    tokio::task::yield_now().await;
                }
            }
        };
        tokio::join!(biased; passing, self.hub.pace());
    }

    /// Passes news to the watches, and then to the writers.
    fn pass_on(&self, mut news: KeyspaceNews) {
        let replies = std::mem::take(&mut news.replies);
        self.hub.publish(news);
        self.writer.deliver(replies);
    }

    pub(crate) fn header(&self, revision: i64) -> pb::Header {
        let cell = &self.front.cell;
        let raft_term = self.leadership.borrow().term;
        pb::Header { cluster_id: cell.id(), member_id: cell.replica(), revision, raft_term }
    }

    /// The header with the revision that this replica has now.
    pub(crate) fn current_header(&self) -> pb::Header {
        self.header(self.front.cell.read(|state| state.keyspace().store().revision()))
    }

    /// Writes what no client has asked for.
    pub(crate) async fn write_as_replica(self: &Arc<Self>, operation: Operation) -> Result<Applied, Status> {
        let caller = Caller::internal(self.front.admission.memory.share());
        Handler { etcd: Arc::clone(self), caller }.write(operation).await
    }

    /// An older program would stop at a call, so none is sent before the cell has the version for it.
    pub(crate) async fn await_keyspace(&self) -> Result<(), Status> {
        let has_version = |state: &State| state.version() >= SINCE_VERSION;
        if !self.front.cell.read(has_version) {
            self.barrier().await?;
        }
        timeout(VERSION_LIMIT, until_state(&self.front.cell, has_version)).await.map_err(|_| {
            let why = "the cell has no keyspace before cell version 3: upgrade all replicas, and remove `hold_version`";
            Status::of(Code::FailedPrecondition, why)
        })?;
        self.has_keyspace.store(true, Relaxed);
        Ok(())
    }

    /// Waits until this replica has everything that was acknowledged.
    pub(crate) async fn barrier(&self) -> Result<(), Status> {
        self.refuse_if_stalled()?;
        self.front
            .read_barrier(Instant::now() + CALL_LIMIT)
            .await
            .map_err(|failure| failures::of_barrier(&failure))
    }

    /// Waits until this replica may answer a read. After a restart it may lack writes that it has answered, so a
    /// serializable read needs a barrier, too, until one has passed (guarantee V-1).
    pub(crate) async fn prepare_read(&self, serializable: bool) -> Result<(), Status> {
        let has_caught_up = self.has_caught_up.load(Acquire);
        if serializable && has_caught_up {
            self.front.cell.note_local_read();
        } else {
            self.barrier().await?;
            if !serializable && matches!(self.in_charge(), InCharge::Etcd | InCharge::Undecided) {
                Box::pin(self.catch_up_with_etcd()).await?;
            }
        }
        if !has_caught_up {
            self.has_caught_up.store(true, Release);
        }
        Ok(())
    }

    /// Passes the first barrier as soon as there is a leader, so that serializable reads need none later.
    pub(crate) async fn catch_up(self: Arc<Self>) {
        let mut leadership = self.leadership.clone();
        let mut backoff = Backoff::default();
        while leadership.wait_for(|now| now.leader.is_some()).await.is_ok()
            && self.prepare_read(true).await.is_err()
        {
            backoff.wait().await;
        }
    }

    fn refuse_if_stalled(&self) -> Result<(), Status> {
        self.front.lasting_stall().map_or(Ok(()), |stall| Err(failures::of_outage(stall)))
    }

    /// Does long work on another thread.
    pub(crate) async fn long<R: Send + 'static>(
        &self,
        work: impl FnOnce() -> R + Send + 'static,
    ) -> Result<R, Status> {
        long(&self.front, work).await
    }
}

/// What a call that waits or streams depends on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Needs {
    Nothing,
    Leader,
    /// This replica must apply all changes.
    Events,
}

impl Needs {
    fn is_ended_by(self, outage: &Outage) -> bool {
        self == Needs::Events || (self == Needs::Leader && !outage.is_stall())
    }
}

/// The front as one caller uses it. The calls of all services are its methods.
#[derive(Clone)]
pub(crate) struct Handler {
    pub(crate) etcd: Arc<Etcd>,
    pub(crate) caller: Caller,
}

impl Handler {
    pub(crate) fn cell(&self) -> &Cell {
        &self.etcd.front.cell
    }

    pub(crate) async fn write(&self, operation: Operation) -> Result<Applied, Status> {
        match self.etcd.in_charge() {
            InCharge::Cell => self.write_here(operation).await,
            _ => Box::pin(self.write_linked(operation)).await,
        }
    }

    pub(crate) async fn write_here(&self, operation: Operation) -> Result<Applied, Status> {
        // The leader's outcome is enough to answer a renewal.
        if !matches!(operation, Operation::Renew(_)) {
            self.etcd.refuse_if_stalled()?;
        }
        if !self.etcd.has_keyspace.load(Relaxed) {
            Box::pin(self.etcd.await_keyspace()).await?;
        }
        // The state decides when it applies the call. This only keeps strangers from filling the log.
        let is_public =
            matches!(operation, Operation::SetTokenKey(_) | Operation::Upkeep { .. } | Operation::Import(..));
        if !is_public && self.etcd.hub.is_restricted() {
            Box::pin(self.permit(|_| Ok(()))).await?;
        }
        let Sent { reply, call } = send(&self.etcd.writer, &self.caller, operation)?;
        match reply.await.unwrap_or(Err(Status::TIMED_OUT))? {
            Err(Error::NoSpace) => Box::pin(self.write_after_compaction(call.operation)).await,
            Err(error @ (Error::TooManyRequests | Error::PermissionDenied)) => {
                Err(Box::pin(self.refusal(&call.operation, error)).await)
            }
            result => Ok(result?),
        }
    }

    /// Names the other cell or the embargo behind an error, to a caller that could otherwise do the operation.
    pub(crate) async fn refusal(&self, operation: &Operation, error: Error) -> Status {
        let look = |state: &State| (obstacle(state, operation), self.may_do(state, operation));
        match self.cell().read(look) {
            (Some(obstacle), _) => {
                let permitted = self.permit(|access| operation.permit(&access)).await;
                permitted.err().unwrap_or_else(|| failures::of_obstacle(&obstacle))
            }
            // The state may be newer than the refusal. For example, entry 7 is a put into a mirror, entry 8 promotes
            // the mirror, and this replica has applied both before the put's caller wakes up.
            (None, true) if error == Error::PermissionDenied => failures::NO_LONGER_DENIED,
            (None, _) => error.into(),
        }
    }

    /// Logs what the caller lacks, and remembers it for `bramah acl audit`.
    pub(crate) fn note(&self, denial: &Denial) {
        let name = self.caller.user().unwrap_or(self.caller.identity.principal.name());
        self.etcd.front.refusals.note(name, denial);
    }

    /// Whether neither another cell nor a missing permission keeps the caller from an operation.
    fn may_do(&self, state: &State, operation: &Operation) -> bool {
        state.permit_passing_on(operation).is_ok()
            && self.caller.access(state).is_ok_and(|access| operation.permit(&access).is_ok())
    }

    /// A refusal changes nothing, so an operation that lacked room can be sent as a new call.
    async fn write_after_compaction(&self, mut operation: Operation) -> Result<Applied, Status> {
        let deadline = Instant::now() + ROOM_LIMIT;
        if matches!(self.cell().read(|state| fit(state, &operation)), Fit::Never) {
            return Err(Error::NoSpace.into());
        }
        let _turn = timeout_at(deadline, self.etcd.repeated_writes.acquire())
            .await
            .map_err(|_| Error::TooManyRequests)?;
        loop {
            self.await_room(&operation, deadline).await?;
            let Sent { reply, call } = send(&self.etcd.writer, &self.caller, operation)?;
            match reply.await.unwrap_or(Err(Status::TIMED_OUT))? {
                Err(Error::NoSpace) => operation = call.operation,
                result => return Ok(result?),
            }
        }
    }

    /// Waits for the leader to compact the history, if only that takes the room for an operation.
    async fn await_room(&self, operation: &Operation, deadline: Instant) -> Result<(), Error> {
        let is_decided = |state: &State| !matches!(fit(state, operation), Fit::AfterCompaction);
        let _ = timeout_at(deadline, until_state(self.cell(), is_decided)).await;
        match self.cell().read(|state| fit(state, operation)) {
            Fit::Never => Err(Error::NoSpace),
            _ if Instant::now() >= deadline => Err(Error::TooManyRequests),
            // If other writes have taken the room again, the state refuses this one once more.
            Fit::Now | Fit::AfterCompaction => Ok(()),
        }
    }

    /// Does an operation whose response is only a header.
    pub(crate) async fn write_plain(&self, operation: Operation) -> Result<pb::Done, Status> {
        let applied = self.write(operation).await?;
        Ok(pb::Done { header: Some(self.etcd.header(applied.revision)) })
    }

    /// Refuses a caller before it writes.
    pub(crate) async fn permit(
        &self,
        permit: impl Fn(Access<'_>) -> Result<(), Error>,
    ) -> Result<(), Status> {
        self.check(|state| permit(self.caller.access(state)?)).await
    }

    /// Asks the leader before it refuses, because this replica may not have a permission yet.
    pub(crate) async fn check(&self, check: impl Fn(&State) -> Result<(), Error>) -> Result<(), Status> {
        if self.cell().read(&check).is_err() {
            self.etcd.barrier().await?;
            self.cell().read(&check)?;
        }
        Ok(())
    }

    /// Looks briefly at the keyspace of this replica, if the caller may use it.
    pub(crate) fn look<R>(
        &self,
        look: impl FnOnce(&Keyspace, Access<'_>) -> Result<R, Error>,
    ) -> Result<R, Status> {
        Ok(self.cell().read(|state| look(state.keyspace(), self.caller.access(state)?))?)
    }

    /// The keyspace with everything that was acknowledged, for a caller that administers it.
    pub(crate) async fn administered(&self) -> Result<Keyspace, Status> {
        self.etcd.barrier().await?;
        self.look(|keyspace, access| access.permit_administration().map(|()| keyspace.clone()))
    }

    /// Reads a range from the state of this replica. Also returns the revision of that state.
    pub(crate) async fn read(&self, query: &Query) -> Result<(Found, i64), Status> {
        self.read_into(query.clone(), |found, revision, _| Ok((found, revision))).await
    }

    /// The same, and passes the result to `finish`. After a long read that happens in the same turn of the pool, so
    /// that only a few results at a time are not charged to a connection yet.
    pub(crate) async fn read_into<R: Send + 'static>(
        &self,
        query: Query,
        finish: impl FnOnce(Found, i64, Query) -> Result<R, Status> + Send + 'static,
    ) -> Result<R, Status> {
        let (reading, revision) = self.look(|keyspace, access| {
            access.permit_read(&query.range)?;
            Ok((keyspace.store().begin_read(&query)?, keyspace.store().revision()))
        })?;
        if let Reading::Done(found) = reading {
            return finish(found, revision, query);
        }
        let read = move || {
            let mut found = reading.finish(&query);
            // The list has grown by doubling, and shrinking it in place would free nothing.
            let mut versions = Vec::with_capacity(found.versions.len());
            versions.append(&mut found.versions);
            finish(Found { versions, ..found }, revision, query)
        };
        Box::pin(self.etcd.long(read)).await?
    }

    /// Completes when a call that waits or streams has to end, with the reason.
    pub(crate) async fn interruption(&self, needs: Needs) -> Status {
        let front = &self.etcd.front;
        let Caller { identity, needs_leader, .. } = &self.caller;
        let earliest = Instant::now() + SHORTEST_STREAM;
        let outage = async {
            let lasting = || front.until_outage(|outage| outage.is_lasting && needs.is_ended_by(outage));
            lasting().await;
            sleep_until(earliest).await;
            lasting().await
        };
        let stale_copy = async {
            sleep_until(earliest).await;
            let _ = self
                .etcd
                .linked
                .is_stale
                .subscribe()
                .wait_for(|is_stale| *is_stale && needs == Needs::Events)
                .await;
        };
        tokio::select! {
            biased;
            () = stale_copy => STALE_COPY,
            () = front.stopped() => Status::STOPPED,
            outage = outage => match *needs_leader && !outage.is_stall() {
                true => Status::NO_LEADER,
                false => failures::of_outage(outage),
            },
            ended = front.authenticator.until_ended(identity) => match identity.has_token() {
                true => Error::InvalidToken.into(),
                false => Status::new(Code::Unauthenticated, ended.message),
            },
        }
    }

    /// An answer that goes on until its responses end, or until an [interruption](Handler::interruption).
    pub(crate) fn streaming(
        &self,
        needs: Needs,
        responses: impl Stream<Item = Result<Bytes, Status>> + Send + 'static,
    ) -> Answer {
        let handler = self.clone();
        let mut responses =
            responses.boxed().take_until(Box::pin(async move { handler.interruption(needs).await }));
        Answer::Pieces(Box::pin(stream::poll_fn(move |context| {
            responses.poll_next_unpin(context).map(|next| next.or_else(|| responses.take_result().map(Err)))
        })))
    }
}
