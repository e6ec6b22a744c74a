//! `OpenSession`, `EndSession` and `ExpireSession`: which sessions exist is part of the replicated state
//! (guarantee S-1).

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::command::definition::{Context, Definition, Facts, Sender, Touches};
use crate::limits::{MAX_CLIENT_BYTES, MAX_LEASE_MS, MIN_LEASE_MS};
use crate::names::id::{HandleId, SessionId};
use crate::results::invalid::Invalid;
use crate::results::outcome::{Answer, Outcome, Refusal};
use crate::sessions::lock::ReleaseCause;
use crate::sessions::session::{SECRET_BYTES, SESSIONS_SHARE, Session};
use crate::state::State;
use crate::state::bookkeeping::LEAST_SESSIONS;
use crate::tree::event::Event;

/// Opens a session. Its identity is a key, so that a retry finds the session that the first attempt opened.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct OpenSession {
    /// The lease in milliseconds (guarantee S-2), from [`MIN_LEASE_MS`] to [`MAX_LEASE_MS`].
    pub lease_ms: u32,
    /// The name that the client gives itself, for people who read the list of sessions; at most
    /// [`MAX_CLIENT_BYTES`].
    pub client: String,
    /// A random value that a client must know to resume the session.
    pub secret: [u8; SECRET_BYTES],
}

impl fmt::Debug for OpenSession {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = formatter.debug_struct("OpenSession");
        // The secret is left out.
        shown.field("lease_ms", &self.lease_ms).field("client", &self.client).finish_non_exhaustive()
    }
}

/// Ends a session at the request of its client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct EndSession {
    /// The session.
    pub session: SessionId,
}

/// Ends a session because the leader saw its lease run out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct ExpireSession {
    /// The session.
    pub session: SessionId,
    /// The term of the leader that saw the lease end. The command is refused if the state has seen a newer
    /// term.
    pub term: u64,
}

impl Definition for OpenSession {
    fn facts(&self) -> Facts<'_> {
        Facts {
            since: 1,
            sender: Sender::Sessionless,
            touches: Touches::Nothing,
            takes_long: false,
            is_remedy: false,
        }
    }

    fn apply(self, Context { state, caller, .. }: Context<'_>) -> Outcome {
        let principal = &caller.principal;
        self.check()?;
        let sessions = state.session_count();
        if state.is_crowded()
            && sessions >= LEAST_SESSIONS
            && state.sessions.openers.of(principal) >= SESSIONS_SHARE
        {
            return Err(Refusal::TooManySessions { sessions: sessions as u64 });
        }
        let session = Session {
            lease_ms: self.lease_ms,
            client: self.client.into(),
            secret: self.secret,
            principal: principal.clone(),
            opened_ms: state.time_ms,
            ..Session::default()
        };
        let session = state.sessions.open(session, state.rules)?;
        Ok(Answer::SessionOpened { session, lease_ms: self.lease_ms })
    }
}

impl OpenSession {
    fn check(&self) -> Result<(), Refusal> {
        if !(MIN_LEASE_MS..=MAX_LEASE_MS).contains(&self.lease_ms) {
            return Err(Refusal::Invalid(Invalid::Lease(self.lease_ms)));
        }
        if self.client.len() > MAX_CLIENT_BYTES {
            return Err(Refusal::Invalid(Invalid::ClientName(self.client.len() as u64)));
        }
        Ok(())
    }
}

impl Definition for EndSession {
    fn facts(&self) -> Facts<'_> {
        Facts {
            since: 1,
            sender: Sender::Session(self.session),
            touches: Touches::AllHandles,
            takes_long: false,
            is_remedy: false,
        }
    }

    fn apply(self, Context { state, events, .. }: Context<'_>) -> Outcome {
        state.end_session(self.session, ReleaseCause::Voluntary, events)?;
        Ok(Answer::SessionEnded)
    }
}

impl Definition for ExpireSession {
    fn facts(&self) -> Facts<'_> {
        Facts {
            since: 1,
            sender: Sender::Replica,
            touches: Touches::AllHandles,
            takes_long: false,
            is_remedy: false,
        }
    }

    fn apply(self, Context { state, events, .. }: Context<'_>) -> Outcome {
        if self.term < state.highest_term {
            return Err(Refusal::Deposed {
                session: self.session,
                term: self.term,
                newer: state.highest_term,
            });
        }
        state.end_session(self.session, ReleaseCause::Involuntary, events)?;
        Ok(Answer::SessionEnded)
    }
}

impl State {
    /// Ends a session. Its locks go to those who wait, or their lock-delay begins; its handles are closed;
    /// ephemeral nodes that nobody else has open are deleted.
    fn end_session(
        &mut self,
        id: SessionId,
        cause: ReleaseCause,
        events: &mut Vec<Event>,
    ) -> Result<(), Refusal> {
        let session = self.session(id).ok_or(Refusal::SessionExpired { session: id })?;
        let steps = session.handles as usize + session.kept as usize;
        self.check_work(steps)?;
        self.check_leaving(id, self.handles.of(id).map(|(handle, _)| handle))?;
        self.count_work(steps);
        // This comes first: otherwise one handle of the session would pass the lock on to another.
        self.leave_all_queues(id, events);
        let handles: Vec<HandleId> = self.handles.of(id).map(|(handle, _)| handle).collect();
        for handle in handles {
            self.close_handle((id, handle), cause, events);
        }
        for handle in self.locks.former_holders.of(id).map(|(handle, _)| handle).collect::<Vec<_>>() {
            self.confirm_loss((id, handle), events);
        }
        self.declarations.remove(id);
        self.sessions.end(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Command;
    use crate::testing::*;

    fn end(session: SessionId) -> Command {
        Command::EndSession(EndSession { session })
    }

    fn expire(session: SessionId, term: u64) -> Command {
        Command::ExpireSession(ExpireSession { session, term })
    }

    /// Guarantee S-1: a session is there before its first command, and its name is never given again.
    #[test]
    fn opens_and_ends() {
        let mut cell = Cell::new();
        let first = cell.open_session();
        let session = cell.state.session(first).unwrap();
        assert_eq!((session.lease_ms, &*session.client, session.opened_ms), (12_000, "test", 1_000_000));
        assert_eq!(cell.run(end(first)), Ok(Answer::SessionEnded));
        assert_eq!(cell.refused(end(first)), Refusal::SessionExpired { session: first });
        let second = cell.open_session();
        assert!(second > first);
        assert_eq!(Vec::from_iter(cell.state.sessions().map(|(id, _)| id)), [second]);
    }

    /// Guarantee S-6: opening twice with one key makes one session.
    #[test]
    fn a_retried_open_finds_the_session_of_the_first_try() {
        let mut cell = Cell::new();
        let first = cell.apply(key("nonce"), open_session(5_000));
        assert!(matches!(first, Ok(Answer::SessionOpened { lease_ms: 5_000, .. })));
        assert_eq!(cell.apply(key("nonce"), open_session(5_000)), first);
        assert_ne!(cell.apply(key("other"), open_session(5_000)), first);
        assert_eq!(cell.state.session_count(), 2);
    }

    #[test]
    fn refuses_impossible_leases_and_endless_names() {
        let mut cell = Cell::new();
        for lease_ms in [0, MIN_LEASE_MS - 1, MAX_LEASE_MS + 1, u32::MAX] {
            assert!(matches!(cell.refused(open_session(lease_ms)), Refusal::InvalidArgument { .. }));
        }
        for lease_ms in [MIN_LEASE_MS, MAX_LEASE_MS] {
            cell.run(open_session(lease_ms)).unwrap();
        }
        let named = |bytes| {
            Command::OpenSession(OpenSession { lease_ms: 12_000, client: "x".repeat(bytes), secret: [7; 16] })
        };
        assert!(matches!(cell.refused(named(MAX_CLIENT_BYTES + 1)), Refusal::InvalidArgument { .. }));
        cell.run(named(MAX_CLIENT_BYTES)).unwrap();
    }

    /// Guarantee S-8: a leader that has been replaced can't expire a session.
    #[test]
    fn only_the_newest_leader_expires_sessions() {
        let mut cell = Cell::new();
        let session = cell.open_session();
        cell.moment.term = 3;
        cell.run(create_directory("/a")).unwrap();
        assert_eq!(cell.refused(expire(session, 2)), Refusal::Deposed { session, term: 2, newer: 3 });
        // An entry of an older term, should one arrive late, makes the state forget no newer one.
        cell.moment.term = 2;
        assert_eq!(cell.refused(expire(session, 2)), Refusal::Deposed { session, term: 2, newer: 3 });
        assert_eq!(cell.run(expire(session, 3)), Ok(Answer::SessionEnded));
        assert_eq!(cell.refused(expire(session, 3)), Refusal::SessionExpired { session });
    }

    #[test]
    fn a_session_ends_itself_and_no_other() {
        let mut cell = Cell::new();
        let (mine, other) = (cell.open_session(), cell.open_session());
        for command in [end(other), expire(mine, 1), open_session(12_000)] {
            let refusal = cell.apply(numbered(mine, 1, 0), command).unwrap_err();
            assert!(matches!(refusal, Refusal::InvalidArgument { .. }));
        }
        assert!(matches!(cell.apply(key("k"), expire(mine, 1)), Err(Refusal::InvalidArgument { .. })));
        cell.apply(numbered(mine, 1, 0), increment("/n", 1)).unwrap();
        assert_eq!(cell.apply(numbered(mine, 2, 0), end(mine)), Ok(Answer::SessionEnded));
        assert_eq!(cell.state.kept_answer_count(), 0);
        let refusal = Refusal::SessionExpired { session: mine };
        assert_eq!(cell.apply(numbered(mine, 2, 0), end(mine)), Err(refusal));
        assert_eq!(cell.state.session_count(), 1);
    }
}
