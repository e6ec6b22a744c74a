//! One request to the API, and what its handler can do in the name of the caller.

use std::sync::Arc;
use std::time::Duration;

use bramah_cell::{Cell, Follower, Interest};
use bramah_machine::internal::check_owned;
use bramah_machine::{Conditions, Extent, HISTORY_VERSION, Path, Principal, Session, SessionId, State};
use bramah_server_front::audit::Sender;
use bramah_server_front::calls::{Deduplication, Front, SingleCall, outage_failure};
use bramah_server_front::connection::Connection;
use bramah_server_front::identity::authenticator::Identity;
use bramah_server_front::opening::{self, Credentials};
use bramah_server_front::reports::metrics::{RequestKind, RequestOutcome};
use bramah_server_front::translate::parse_name;
use bramah_server_front::watch_start;
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use bramah_wire::v1::operation::Operation;
use bramah_wire::v1::outcome::Outcome;
use http::HeaderMap;
use http::request::Parts;
use sha2::{Digest, Sha256};
use tokio::time::{Instant, timeout_at};

use crate::context::Context;
use crate::fencing;
use crate::headers::{
    CALL, CONFIRMED, IDEMPOTENCY_KEY, SEQUENCER, SESSION, SessionKey, number, required_tag,
};
use crate::problem::{Problem, Result, answer};

/// A request that has passed all checks.
#[derive(Clone)]
pub(crate) struct Call {
    pub(crate) context: Arc<Context>,
    pub(crate) head: Arc<Parts>,
    pub(crate) identity: Identity,
    /// The name of the route.
    pub(crate) route: &'static str,
    /// The decoded part of the path that the placeholders of the route stand for, with a slash before it.
    pub(crate) path: String,
    /// How long the cell may try for each step.
    pub(crate) timeout: Duration,
    pub(crate) arrival: Arrival,
}

/// A client gives up on a request, sends it elsewhere and goes on only after much more than this time.
const PROMPT: Duration = Duration::from_millis(250);

/// What the replica knew when a request arrived. Changes that it learns of later may have been made after the client gave
/// up on the request, which must not undo them.
#[derive(Clone)]
pub(crate) struct Arrival {
    at: Instant,
    pub(crate) revision: u64,
    /// The highest number of a command of the session in the header.
    pub(crate) highest: u64,
    pub(crate) has_other_cells: bool,
}

impl Arrival {
    pub(crate) fn now(cell: &Cell, headers: &HeaderMap) -> Arrival {
        let session = SESSION.read(headers, SessionKey::parse).ok().flatten();
        let highest =
            |state: &State| session.and_then(|key| state.session(key.id)).map_or(0, Session::highest);
        let (revision, highest, has_other_cells) =
            cell.read(|state| (state.revision(), highest(state), !state.cell_map().cells.is_empty()));
        Arrival { at: Instant::now(), revision, highest, has_other_cells }
    }

    /// Whether the client may have gone on since.
    pub(crate) fn is_long_ago(&self) -> bool {
        self.at.elapsed() > PROMPT
    }
}

impl Call {
    pub(crate) fn front(&self) -> &Front {
        &self.context.front
    }

    pub(crate) fn cell(&self) -> &Cell {
        &self.front().cell
    }

    pub(crate) fn headers(&self) -> &HeaderMap {
        &self.head.headers
    }

    pub(crate) fn principal(&self) -> &Principal {
        &self.identity.principal
    }

    pub(crate) fn deadline(&self) -> Instant {
        Instant::now() + self.timeout
    }

    /// The node that the request is about.
    pub(crate) fn node(&self) -> Result<Path> {
        Ok(parse_name(&self.path, self.cell().name())?.0)
    }

    /// For handlers that read the state themselves: refuses the request unless this cell has so much of its node.
    pub(crate) fn check_owned(&self, state: &State, extent: Extent) -> Result<()> {
        let (path, part) = parse_name(&self.path, self.cell().name())?;
        Ok(check_owned(state, &path, part.unwrap_or(extent))
            .map_err(bramah_server_front::translate::refused_for)?)
    }

    pub(crate) fn sender(&self) -> Sender {
        let address = Some(Connection::of(&self.head.extensions).remote);
        Sender { principal: self.principal().clone(), address, session: None, over_http: true }
    }

    /// Executes an operation, whatever the headers say about conditions and retries.
    pub(crate) async fn execute(&self, operation: Operation) -> Result<Outcome> {
        self.execute_if(self.front().conditions_of(&self.identity), operation, Deduplication::NONE).await
    }

    pub(crate) async fn stat(&self) -> Result<v1::Stat> {
        answer!(Stat, self.execute(Operation::GetStat(v1::GetStat { path: self.path.clone() })).await?)
    }

    /// Waits until this replica has everything that was acknowledged.
    pub(crate) async fn barrier(&self) -> std::result::Result<(), v1::Failure> {
        self.front().read_barrier_for(&self.identity, self.deadline()).await
    }

    /// Whether the cell can check the conditions of a write. It cannot while it is being upgraded from an older release.
    pub(crate) fn has_conditions(&self) -> bool {
        self.cell().read(State::version) >= HISTORY_VERSION
    }

    /// Executes a command on the node of the request, as its headers say: only once, on a tag, and under a lock.
    pub(crate) async fn write(&self, operation: Operation) -> Result<Outcome> {
        let mut conditions = self.front().conditions_of(&self.identity);
        if let Some((_, Some(revision))) = required_tag(self.headers())?
            && self.has_conditions()
        {
            conditions.created_by = Some((self.node()?, revision));
        }
        let deduplication = self.deduplication().await?;
        let Some(sequencer) = SEQUENCER.read(self.headers(), fencing::parse)? else {
            return self.execute_if(conditions, operation, deduplication).await;
        };
        let fenced = fencing::under(sequencer, operation)?;
        fencing::outcome(self.execute_if(conditions, fenced, deduplication).await?)
    }

    pub(crate) async fn execute_if(
        &self,
        conditions: Conditions,
        operation: Operation,
        deduplication: Deduplication,
    ) -> Result<Outcome> {
        let traceparent =
            self.headers().get("traceparent").and_then(|text| text.to_str().ok()).unwrap_or_default();
        let operation = Some(v1::Operation { operation: Some(operation) });
        let call = SingleCall {
            identity: &self.identity,
            operation,
            conditions,
            deduplication,
            deadline: self.deadline(),
            traceparent,
        };
        match self.front().execute(self.sender(), call).await.outcome {
            Some(Outcome::Failure(failure)) => Err(failure.into()),
            outcome => {
                outcome.ok_or_else(|| Problem::new(Code::Internal, "the cell returned no result").uncertain())
            }
        }
    }

    /// Reads many nodes linearizably, on a thread for blocking work.
    pub(crate) async fn read_many<T: Send + 'static>(
        self,
        read: impl FnOnce(&Call, &State) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let deadline = self.deadline();
        let front = Arc::clone(&self.context.front);
        self.counted(RequestKind::List, self.barrier()).await?;
        let reading = front.admission.read_page(&front.cell, deadline, move |state| read(&self, state));
        reading.await.map_err(v1::Failure::from)?
    }

    /// Refuses a request that would keep one of the last connections for long.
    pub(crate) fn permit_waiting(&self) -> Result<()> {
        let why = "this replica has too many HTTP/1.1 connections to accept another waiting request; use HTTP/2 \
             or another replica, or raise `max_connections`";
        if self.context.needs_connection(&self.head) { Err(Problem::new(Code::TooMany, why)) } else { Ok(()) }
    }

    /// Begins a watch without a session. This checks no permissions.
    pub(crate) fn follow(&self, interest: Interest, went_back: bool) -> Result<(Follower, v1::WatchState)> {
        // No session has this id.
        let follower = self.cell().follow(SessionId(0));
        let state = watch_start::begin(&follower, interest, went_back)?;
        Ok((follower, state))
    }

    /// Waits for an event, but no longer than `until`.
    pub(crate) async fn wait_for(&self, follower: &mut Follower, until: Instant) -> Result<()> {
        self.unless_interrupted(async {
            let _ = timeout_at(until, follower.next(usize::MAX)).await;
            Ok(())
        })
        .await
    }

    /// Does a step of a request that waits, unless the request has to end first.
    pub(crate) async fn unless_interrupted<T>(&self, step: impl Future<Output = Result<T>>) -> Result<T> {
        tokio::select! {
            biased;
            result = step => result,
            problem = self.interruption() => Err(problem),
        }
    }

    /// Completes when a request that waits has to end.
    pub(crate) async fn interruption(&self) -> Problem {
        tokio::select! {
            () = self.front().stopped() => Problem::new(Code::Unavailable, "this replica is stopping; ask another one"),
            outage = self.front().until_outage(|outage| outage.is_lasting) => outage_failure(outage).into(),
            ended = self.front().authenticator.until_ended(&self.identity) => ended.into(),
        }
    }

    /// Counts something in the metrics that does not go through [`Call::execute`].
    pub(crate) async fn counted<T>(
        &self,
        kind: RequestKind,
        work: impl Future<Output = std::result::Result<T, v1::Failure>>,
    ) -> Result<T> {
        let arrival = self.front().observer.arrival();
        let result = work.await;
        arrival.count_now(kind, RequestOutcome::of_result(&result));
        Ok(result?)
    }

    /// The session in the header, once it is proved to be the caller's.
    pub(crate) async fn session(&self) -> Result<SessionKey> {
        let session = SESSION.read(self.headers(), SessionKey::parse)?.ok_or_else(|| SESSION.wrong())?;
        let credentials = Credentials { principal: self.principal(), secret: session.secret };
        opening::verify(self.cell(), session.id, &credentials, self.deadline()).await?;
        Ok(session)
    }

    /// Renews the lease, and returns its length in milliseconds. This is also a read barrier.
    pub(crate) async fn renew(&self, session: SessionKey) -> Result<u32> {
        self.front().refuse_if_stalled()?;
        let credentials = Credentials { principal: self.principal(), secret: session.secret };
        let renewing = opening::resume(self.cell(), session.id, &credentials, self.deadline());
        let (_, granted_ms) = self.counted(RequestKind::KeepAlive, renewing).await?;
        self.front().authenticator.check(&self.identity)?;
        self.front().session_addresses.note(
            self.cell(),
            session.id,
            Connection::of(&self.head.extensions).remote,
        );
        Ok(granted_ms)
    }

    async fn deduplication(&self) -> Result<Deduplication> {
        let key =
            IDEMPOTENCY_KEY.read(self.headers(), |key| (1..=255).contains(&key.len()).then_some(key))?;
        let confirmed = CONFIRMED.read(self.headers(), number)?;
        let session = SESSION.read(self.headers(), SessionKey::parse)?;
        match (key, CALL.read(self.headers(), |text| number(text).filter(|number| *number > 0))?) {
            (Some(_), Some(_)) => {
                Err(Problem::invalid("send either `Idempotency-Key` or `Bramah-Call`, not both"))
            }
            (_, None) if session.is_some() => Err(Problem::invalid(
                "a write uses `Bramah-Session` only with `Bramah-Call`; to write under a lock, send \
                 `Bramah-Sequencer` instead",
            )),
            (Some(key), None) => {
                // A key that is used again by mistake must not hide a write to another node.
                let scoped = Sha256::digest([self.route, key, self.node()?.as_str()].join("\n"));
                Ok(Deduplication::Key(scoped.to_vec().into()))
            }
            (None, Some(number)) => Box::pin(self.numbered(number, confirmed.unwrap_or(number - 1))).await,
            (None, None) => Ok(Deduplication::NONE),
        }
    }

    async fn numbered(&self, number: u64, confirmed: u64) -> Result<Deduplication> {
        if confirmed >= number {
            return Err(CONFIRMED.wrong());
        }
        match self.session().await? {
            session if session.is_numbered() => {
                Ok(Deduplication::Number { session: session.id, number, confirmed })
            }
            _ => {
                Err(Problem::invalid("`Bramah-Call` needs a session from `POST /v1/sessions?numbered=true`"))
            }
        }
    }
}
