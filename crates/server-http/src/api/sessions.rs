//! Sessions. No replica keeps anything for one outside the replicated state, so each request may go to another.

use std::sync::Arc;
use std::time::Duration;

use bramah_machine::internal::owner_of;
use bramah_machine::{Handle, HandleId, Place, SessionId, State};
use bramah_server_front::audit::{Change, Sender};
use bramah_server_front::opening::{self, Credentials};
use bramah_server_front::translate;
use bramah_wire::v1::failure::Code;
use bramah_wire::v1::operation::Operation;
use bramah_wire::{sessions, v1};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::call::Call;
use crate::headers::{CONFIRMED, SessionKey, number};
use crate::problem::{Problem, Result, answer};
use crate::route::{Empty, Route};

/// A client must not spend its lease at a replica that has no leader.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("POST /v1/sessions", open).named("open_session", "Open a session"),
        Route::new("GET /v1/sessions", list).named("list_sessions", "List the sessions, oldest first"),
        Route::new("GET /v1/sessions/{id}", show).named("show_session", "Show what any session holds"),
        Route::new("DELETE /v1/sessions/{id}", expire)
            .named("expire_session", "Revoke any session, and wait until it has ended"),
        Route::new("POST /v1/session/keep-alive", keep_alive)
            .urgent()
            .within(KEEP_ALIVE_TIMEOUT)
            .named("keep_alive", "Renew the lease of a session")
            .in_session()
            .with(&[CONFIRMED]),
        Route::new("DELETE /v1/session", end)
            .urgent()
            .named("end_session", "End a session, and release its locks")
            .in_session(),
    ]
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct OpenOptions {
    /// How long the session lives without a keep-alive, in milliseconds: 1000 to 60000. Default: 12000.
    lease_ms: Option<u32>,
    /// A human-readable client name.
    client: String,
    /// Use the session for writes with `Bramah-Call`, instead of for locks, elections and services.
    numbered: bool,
}

#[derive(Serialize, JsonSchema)]
struct OpenedSession {
    /// The value for the `Bramah-Session` header. Keep it secret.
    session: String,
    /// The session ID, as shown in listings.
    id: u64,
    /// The session lives at least this long after the request was sent.
    lease_ms: u32,
    /// The name of the cell. A request with this name in the header `Bramah-Cell` gets 503 from any other cell.
    cell: String,
    /// The version of the cell. Owners and permits of locks need version 7.
    cell_version: u32,
}

#[derive(Serialize, JsonSchema)]
struct Lease {
    /// The session lives at least this long after the request was sent.
    lease_ms: u32,
    /// The sequencers of the locks that the session holds. A lock that is not listed here has been lost.
    locks: Vec<String>,
    /// The locks that the session holds or waits for.
    claims: Vec<Claim>,
}

/// A lock that a session holds or waits for.
#[derive(Serialize, JsonSchema)]
pub(super) struct Claim {
    pub(super) path: String,
    /// Empty if the request named none.
    pub(super) owner: String,
    /// Null unless the lock is held.
    pub(super) sequencer: Option<String>,
}

impl Claim {
    pub(super) fn of(
        call: &Call,
        state: &State,
        (session, id): (SessionId, HandleId),
        handle: &Handle,
    ) -> Claim {
        let held = state.sequencer_of(handle).filter(|sequencer| state.check_sequencer(sequencer).is_ok());
        Claim {
            path: handle.path.to_string(),
            owner: owner_of(state, session, id).to_owned(),
            sequencer: held
                .map(|held| translate::named_sequencer(held, state, call.cell().name()).to_string()),
        }
    }
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct ListOptions {
    /// The last ID on the previous page.
    after: u64,
    /// Maximum number of sessions: 100 by default, and never more than 1000.
    limit: Option<u32>,
}

#[derive(Serialize, JsonSchema)]
struct SessionPage {
    sessions: Vec<Session>,
    /// Whether there is another page.
    more: bool,
}

#[derive(Serialize, JsonSchema)]
struct Session {
    id: u64,
    client: String,
    principal: String,
    lease_ms: u32,
    handles: u64,
    /// The number of locks that the session holds.
    holding: u64,
    /// The number of locks that the session is waiting for.
    waiting: u64,
    open_for_ms: u64,
}

#[derive(Serialize, JsonSchema)]
struct SessionDetails {
    id: u64,
    client: String,
    principal: String,
    lease_ms: u32,
    open_for_ms: u64,
    /// The address from which the client last contacted this replica. Null if it never did, or if the caller may not
    /// end the session.
    address: Option<String>,
    /// The first 1000 handles on nodes that the caller may read. Handles with a lock come first.
    handles: Vec<OpenHandle>,
    /// Whether the session has more handles.
    more: bool,
    /// Whether an operator has ended the session, which waits for its client or for the end of its lease.
    revoked: bool,
}

#[derive(Serialize, JsonSchema)]
struct OpenHandle {
    path: String,
    holding: bool,
    waiting: bool,
    ephemeral: bool,
}

async fn show(call: Call, _: Empty, (): ()) -> Result<SessionDetails> {
    let shown = call.front().show_session(&call.identity, id_in_path(&call)?, call.deadline()).await?;
    Ok(details(&call, shown))
}

async fn expire(call: Call, _: Empty, (): ()) -> Result<SessionDetails> {
    let ended =
        call.front().end_session(&call.identity, call.sender(), id_in_path(&call)?, call.deadline()).await?;
    Ok(details(&call, ended))
}

fn id_in_path(call: &Call) -> Result<SessionId> {
    number(&call.path[1..]).map(SessionId).ok_or_else(|| Problem::invalid("a session id must be a number"))
}

fn details(call: &Call, details: sessions::SessionDetails) -> SessionDetails {
    let handle = |sessions::OpenHandle { path, holding, waiting, ephemeral }| OpenHandle {
        path,
        holding,
        waiting,
        ephemeral,
    };
    SessionDetails {
        id: details.session,
        client: details.client,
        principal: details.principal,
        lease_ms: details.lease_ms,
        open_for_ms: details.open_for_ms + call.context.overview.idle_ms(),
        address: Some(details.address).filter(|address| !address.is_empty()),
        handles: details.handles.into_iter().map(handle).collect(),
        more: details.more,
        revoked: details.revoked,
    }
}

async fn open(call: Call, options: OpenOptions, (): ()) -> Result<OpenedSession> {
    let OpenOptions { lease_ms, client, numbered } = options;
    let secret = SessionKey::new_secret(numbered);
    let open = v1::OpenSession { lease_ms: lease_ms.unwrap_or(0), client, ..v1::OpenSession::default() };
    let credentials = Credentials { principal: call.principal(), secret };
    let session =
        SessionKey { id: opening::start(call.cell(), &open, &credentials, call.deadline()).await?, secret };
    report(&call, session, "open_session");
    let lease_ms = call.renew(session).await.map_err(Problem::uncertain)?;
    Ok(OpenedSession {
        session: session.to_string(),
        id: session.id.0,
        lease_ms,
        cell: call.cell().name().to_owned(),
        cell_version: call.cell().view().version(),
    })
}

async fn keep_alive(call: Call, _: Empty, (): ()) -> Result<Lease> {
    let session = call.session().await?;
    if let Some(confirmed) = CONFIRMED.read(call.headers(), number)?
        && session.is_numbered()
    {
        call.cell().note_confirmed(session.id, confirmed);
    }
    let lease_ms = call.renew(session).await?;
    let state = call.cell().view();
    let placed = state.handles_of(session.id).filter(|(_, handle)| handle.place != Place::Apart);
    let claims: Vec<_> =
        placed.map(|(id, handle)| Claim::of(&call, &state, (session.id, id), handle)).collect();
    Ok(Lease { lease_ms, locks: claims.iter().filter_map(|claim| claim.sequencer.clone()).collect(), claims })
}

async fn end(call: Call, _: Empty, (): ()) -> Result<Empty> {
    let ending = async {
        let session = call.session().await?;
        opening::end(call.cell(), session.id, call.deadline()).await?;
        report(&call, session, "end_session");
        Result::Ok(())
    };
    match ending.await {
        Err(problem) if problem.code() != Code::SessionExpired => Err(problem),
        // A retry finds that the session has ended.
        _ => Ok(Empty {}),
    }
}

fn report(call: &Call, session: SessionKey, operation: &'static str) {
    let sender = Sender { session: Some(session.id.0), ..call.sender() };
    call.front().observer.done(&Arc::new(sender), Change { operation, ..Change::default() });
}

async fn list(call: Call, ListOptions { after, limit }: ListOptions, (): ()) -> Result<SessionPage> {
    let list = v1::ListSessions { after, limit: limit.unwrap_or(0) };
    let page = answer!(Sessions, call.execute(Operation::ListSessions(list)).await?)?;
    let idle_ms = call.context.overview.idle_ms();
    Ok(SessionPage {
        sessions: page.sessions.into_iter().map(|info| session(info, idle_ms)).collect(),
        more: page.more,
    })
}

fn session(info: v1::SessionInfo, idle_ms: u64) -> Session {
    let v1::SessionInfo { session, client, principal, lease_ms, handles, holding, waiting, open_for_ms } =
        info;
    let open_for_ms = open_for_ms + idle_ms;
    Session { id: session, client, principal, lease_ms, handles, holding, waiting, open_for_ms }
}
