//! How a client gets its session: a new one, or an existing one if it knows the secret.

use std::time::Duration;

use bramah_cell::Cell;
use bramah_machine::internal::is_revoked;
use bramah_machine::planted::{self, Bug};
use bramah_machine::{
    Answer, Command, EndSession, ExpireSession, Identity, MAX_LEASE_MS, MIN_LEASE_MS, OpenSession, Outcome,
    Principal, Refusal, Request, SECRET_BYTES, Session, SessionId, State,
};
use bramah_wire::limits::{MAX_LEASE, MIN_LEASE};
use bramah_wire::v1;
use bramah_wire::v1::failure::{Code, Reason};
use tokio::time::{Instant, timeout_at};

use crate::identity::authenticator::same_secret;
use crate::members::{leader, members};
use crate::translate;

/// The lease of a session if the client does not request one (Chubby §2.8).
const DEFAULT_LEASE_MS: u32 = 12_000;

/// An opening is prompt if it takes at most this part of the lease, and at most this long.
const PROMPT_SHARE: u32 = 8;
const PROMPT_LIMIT: Duration = Duration::from_secs(1);

/// How long the end of a session may take. It waits for the caches of its ephemeral nodes, even if the client does not.
pub const END_LIMIT: Duration = Duration::from_secs(10);

/// The limits for clients must be within those of the replicated state.
const _: () =
    assert!(MIN_LEASE.as_millis() == MIN_LEASE_MS as u128 && MAX_LEASE.as_millis() == MAX_LEASE_MS as u128);

/// The credentials of a client: its principal, and the secret of the session.
pub struct Credentials<'a> {
    pub principal: &'a Principal,
    pub secret: [u8; SECRET_BYTES],
}

/// Opens a new session, or resumes an existing one. Its lease begins now. Also returns the first reply.
pub async fn open(
    cell: &Cell,
    principal: &Principal,
    first: &v1::SessionRequest,
    deadline: Instant,
) -> Result<(SessionId, v1::SessionReply), v1::Failure> {
    let open = first
        .open
        .as_ref()
        .ok_or_else(|| translate::invalid("the first message of a session stream must be `open`"))?;
    if !open.cell.is_empty() && open.cell != cell.name() && !planted::is(Bug::CellNameIgnored) {
        // The address is wrong, and not the client, which should try its other ones.
        let why = format!("this replica belongs to the cell {}, and not to {:.64}", cell.name(), open.cell);
        return Err(translate::failure(Code::Unavailable, why));
    }
    let secret = open.nonce[..].try_into().map_err(|_| translate::invalid(wants_nonce(open)))?;
    let credentials = Credentials { principal, secret };
    if open.give_up {
        // Lock-delays apply, because work under its locks may still be winding down.
        let id = SessionId(open.session);
        let deadline = Instant::now() + END_LIMIT;
        verify(cell, id, &credentials, deadline).await?;
        expire(cell, id, deadline).await?;
        return Err(expired(cell, id));
    }
    let began = Instant::now();
    let is_new = open.session == 0;
    let id = if is_new { start(cell, open, &credentials, deadline).await? } else { SessionId(open.session) };
    let lease_ms = lease_ms_of(open);
    let prompt = began + (Duration::from_millis(lease_ms.into()) / PROMPT_SHARE).min(PROMPT_LIMIT);
    // A new lease began after the client sent its request. Only one of which much has passed needs a renewal.
    let (lease_ms, granted_ms) =
        match is_new && open.first_try && arrives(cell, id, &credentials, prompt).await {
            true => (lease_ms, lease_ms),
            false => resume(cell, id, &credentials, deadline).await?,
        };
    // Either way, this replica has applied all that was acknowledged before the request.
    let (history, revision, timelines, cell_version) = cell.read(|state| {
        (state.history().id, Some(state.revision()), state.timelines().clone(), state.version())
    });
    let opened = v1::Opened {
        session: id.0,
        lease_ms,
        cell: cell.name().to_owned(),
        replica: cell.replica(),
        members: members(cell),
        cell_version,
        history: if planted::is(Bug::HistoryNotReported) { 0 } else { history },
        revision: revision.filter(|_| !planted::is(Bug::RollbackUnnoticed)),
        went_back: timelines.have_lost(open.seen_timeline, open.seen_revision)
            && !planted::is(Bug::RollbackUnnoticed),
    };
    let head = v1::SessionReply {
        opened: Some(opened),
        lease_ms: granted_ms,
        leader: Some(leader(cell)),
        timeline: timelines.current(),
        ..v1::SessionReply::default()
    };
    Ok((id, head))
}

/// Whether this replica applies the opening of the session before `until`.
async fn arrives(cell: &Cell, id: SessionId, credentials: &Credentials<'_>, until: Instant) -> bool {
    let is_here = |state: &State| state.session(id).is_some_and(|it| credentials.check(id, it).is_ok());
    let mut applied = cell.applied_index();
    while !cell.read(is_here) {
        if !matches!(timeout_at(until, applied.changed()).await, Ok(Ok(()))) {
            return false;
        }
    }
    Instant::now() < until
}

fn lease_ms_of(open: &v1::OpenSession) -> u32 {
    if open.lease_ms == 0 { DEFAULT_LEASE_MS } else { open.lease_ms }
}

fn wants_nonce(open: &v1::OpenSession) -> &'static str {
    match open.session {
        0 => "`open.nonce` must be 16 random bytes",
        _ => "`open.nonce` must be the 16 random bytes with which the session was opened",
    }
}

/// Opens a session with the lease and the name in `open`.
pub async fn start(
    cell: &Cell,
    open: &v1::OpenSession,
    credentials: &Credentials<'_>,
    deadline: Instant,
) -> Result<SessionId, v1::Failure> {
    let lease_ms = lease_ms_of(open);
    let request = Request {
        identity: translate::session_identity(credentials.principal.clone(), &credentials.secret),
        command: Command::OpenSession(OpenSession {
            lease_ms,
            client: open.client.clone(),
            secret: credentials.secret,
        }),
    };
    match cell.propose(&request, deadline).await {
        // This may be a retry long after the first try.
        Ok(Ok(Answer::SessionOpened { session, .. })) => Ok(session),
        Ok(Ok(_)) => Err(translate::invalid("`open.nonce` was already used for something else")),
        Ok(Err(refusal)) => Err(translate::refused(&refusal)),
        Err(error) => Err(translate::propose_failure(&error)),
    }
}

/// Returns the length of the lease and the lease that was granted now. The secret is checked before asking
/// the leader, because a client that does not know it must not extend the lease.
pub async fn resume(
    cell: &Cell,
    id: SessionId,
    credentials: &Credentials<'_>,
    deadline: Instant,
) -> Result<(u32, u32), v1::Failure> {
    let lease_ms = verify(cell, id, credentials, deadline).await?;
    let renewal =
        cell.renew_leases(vec![id], deadline).await.map_err(|error| translate::propose_failure(&error))?;
    match cell.read(|state| state.session(id).is_some()) && !renewal.lapsed.contains(&id) {
        true => Ok((lease_ms, renewal.granted_ms.max(lease_ms))),
        false => Err(expired(cell, id)),
    }
}

/// Checks that the session belongs to the client, and returns the length of its lease.
pub async fn verify(
    cell: &Cell,
    id: SessionId,
    credentials: &Credentials<'_>,
    deadline: Instant,
) -> Result<u32, v1::Failure> {
    let look = |session: &Session| credentials.check(id, session).map(|()| session.lease_ms);
    let look = || cell.read(|state| state.session(id).map(look));
    if let Some(found) = look() {
        return found;
    }
    // This replica may not have seen the session yet.
    cell.read_barrier(deadline).await.map_err(|error| translate::propose_failure(&error))?;
    look().ok_or_else(|| expired(cell, id))?
}

/// Ends a session at the request of its client.
pub async fn end(cell: &Cell, session: SessionId, deadline: Instant) -> Result<(), v1::Failure> {
    let ended = propose_ending(cell, Command::EndSession(EndSession { session }), deadline).await?;
    ended.map(drop).map_err(|refusal| translate::refused(&refusal))
}

/// Ends a session now, as if its lease had run out.
pub async fn expire(cell: &Cell, session: SessionId, deadline: Instant) -> Result<(), v1::Failure> {
    // No new leader may overrule this.
    let command = Command::ExpireSession(ExpireSession { session, term: u64::MAX });
    match propose_ending(cell, command, deadline).await? {
        Ok(_) | Err(Refusal::SessionExpired { .. }) => Ok(()),
        Err(refusal) => Err(translate::refused(&refusal)),
    }
}

/// Proposes the end of a session, until a log entry has room for all that this does.
async fn propose_ending(cell: &Cell, command: Command, deadline: Instant) -> Result<Outcome, v1::Failure> {
    let request = Request { identity: Identity::Anonymous, command };
    loop {
        match cell.propose(&request, deadline).await.map_err(|error| translate::propose_failure(&error))? {
            Err(Refusal::EntryFull) => {}
            ended => return Ok(ended),
        }
    }
}

impl Credentials<'_> {
    /// Refuses a client that cannot prove that the session is its own.
    fn check(&self, id: SessionId, session: &Session) -> Result<(), v1::Failure> {
        let unproved = |why: String| Err(translate::failure(Code::Unauthenticated, why));
        if !same_secret(&self.secret, &session.secret) {
            return unproved(format!(
                "session {id} was opened with a different nonce; send that nonce, or open a new session"
            ));
        }
        if *self.principal != session.principal {
            return unproved(format!(
                "session {id} was not opened by {}; send the token of the client that opened it, or open \
                 a new session",
                self.principal
            ));
        }
        Ok(())
    }
}

/// Why the lease of a session is not renewed.
pub fn expired(cell: &Cell, session: SessionId) -> v1::Failure {
    match cell.read(|state| is_revoked(state, session)) {
        true => revoked(session),
        false => translate::refused(&Refusal::SessionExpired { session }),
    }
}

pub fn revoked(session: SessionId) -> v1::Failure {
    let why = format!("an operator has ended session {session}; open a new session");
    v1::Failure { reason: Reason::SessionRevoked.into(), ..translate::failure(Code::SessionExpired, why) }
}
