//! Sessions, and how the state distinguishes a retry from a new command (guarantees S-1, S-6).

use std::fmt;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::names::id::SessionId;
use crate::names::principal::Principal;
use crate::planted::{self, Bug};
use crate::results::invalid::Invalid;
use crate::results::outcome::{Answer, Refusal};
use crate::results::reply::Reply;
use crate::results::response::Response;
use crate::rules::Rules;
use crate::sessions::answers::Answers;
use crate::sessions::kept::bytes_of;
use crate::sessions::shares::{DynamicLimit, SharedLimit, Shares};

/// Length of the secret of a session in bytes.
pub const SECRET_BYTES: usize = 16;
/// Maximum number of sessions in a cell up to cell version 3; see [`max_sessions`].
pub const MAX_SESSIONS: usize = 100_000;
/// Maximum number of unconfirmed answers that are kept for one session.
pub const MAX_KEPT_PER_SESSION: u32 = 4096;
/// Maximum number of unconfirmed answers that are kept for all sessions together, by the rules of version 1:
/// newer rules limit the bytes. The answer to a transaction counts as one for each of its operations, and the
/// last answer may exceed the limit.
pub const MAX_KEPT_ANSWERS: usize = 1_000_000;
/// Maximum size of unconfirmed answers that are kept for all sessions together, in bytes, in addition to the
/// share of each session.
pub const MAX_KEPT_BYTES: u64 = 256 * 1024 * 1024;
/// How many bytes of unconfirmed answers are always kept for a session, whatever others have: enough for some
/// thirty answers.
pub const KEPT_SHARE_BYTES: u64 = 4 * 1024;
/// The number of sessions that each principal may open even if there are [`max_sessions`].
pub const SESSIONS_SHARE: u64 = 100;
/// How far the number of a command may be ahead of the confirmed ones. Reads use numbers, too, but leave no
/// answer, so this is far more than [`MAX_KEPT_PER_SESSION`].
pub const MAX_NUMBERS_AHEAD: u64 = 1_000_000;

/// The last answer may exceed the limit. A single session can keep nearly [`MAX_KEPT_PER_SESSION`] of the
/// longest answers.
const ANSWER_LIMIT: DynamicLimit = DynamicLimit { most: MAX_KEPT_BYTES, share: KEPT_SHARE_BYTES };

/// Maximum number of sessions in a cell of this version.
pub const fn max_sessions(version: u32) -> usize {
    if Rules::of(version).allows_many_sessions() { 500_000 } else { MAX_SESSIONS }
}

/// From version 2 on, this includes a reserve for principals with few sessions, for when others have opened as many as
/// possible.
pub(crate) fn session_limit(rules: Rules) -> SharedLimit {
    let most = max_sessions(rules.version()) as u64;
    SharedLimit { most, share: SESSIONS_SHARE, reserve: if rules.reserves_shares() { most / 10 } else { 0 } }
}

/// Identifies the sender of a command, and the command among those of that sender.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Identity {
    /// An anonymous sender without a key. The state cannot recognise a retry, so nothing retries such a
    /// command.
    Anonymous,
    /// A command of a session. Its answer is kept until the client confirms it.
    Session {
        /// The session.
        session: SessionId,
        /// The number of the command. Each command of a session has its own, counted from 1.
        number: u64,
        /// The client has received the answers to all commands up to this number.
        confirmed: u64,
    },
    /// The key of a caller without a session (1 to 128 bytes). The answer is kept for
    /// [`KEY_RETENTION_MS`](crate::KEY_RETENTION_MS). All callers share one set of keys, so a front end that
    /// generates keys must give them a prefix that callers cannot choose. The keys of
    /// [`OpenSession`](crate::OpenSession) are separate, and are kept for
    /// [`SESSION_NONCE_RETENTION_MS`](crate::SESSION_NONCE_RETENTION_MS).
    Key(Vec<u8>),
    /// An authenticated caller without a session, optionally with a key as above.
    Known {
        /// The principal.
        principal: Principal,
        /// The key.
        key: Option<Vec<u8>>,
    },
}

impl Identity {
    /// A caller without a session, who may be anonymous.
    pub fn sessionless(principal: Principal, key: Option<Vec<u8>>) -> Identity {
        match key {
            _ if principal != Principal::anonymous() => Identity::Known { principal, key },
            Some(key) => Identity::Key(key),
            None => Identity::Anonymous,
        }
    }

    /// Whether the state can distinguish a duplicate of the command from a new one (guarantee S-6). If not, a
    /// command whose response was lost must not be sent again, because it could be executed twice.
    pub fn recognises_copies(&self) -> bool {
        // Without a wildcard, so that a new variant does not compile until it is listed here.
        match self {
            Identity::Anonymous | Identity::Known { principal: _, key: None } => false,
            Identity::Session { .. } | Identity::Key(_) | Identity::Known { principal: _, key: Some(_) } => {
                true
            }
        }
    }
}

/// The replicated part of a session. The leader measures its lease.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Session {
    /// The lease in milliseconds.
    pub lease_ms: u32,
    /// The name that the client gave itself.
    pub client: Arc<str>,
    /// A client must know this to resume the session. It must not be shown to anybody.
    pub secret: [u8; SECRET_BYTES],
    /// When the session was opened, by the cell's time.
    pub opened_ms: u64,
    /// The client has received the answers to all commands up to this number.
    pub confirmed: u64,
    /// The principal that opened the session. Handles are opened and commands are executed on its behalf
    /// (guarantee A-2).
    pub principal: Principal,
    /// The number of open handles.
    pub handles: u64,
    /// The size of the names that these handles keep, in bytes.
    pub(crate) names: u64,
    /// The number of answers that are kept.
    pub(crate) kept: u32,
    /// The size of these answers in bytes.
    pub(crate) kept_bytes: u64,
    /// No answer is kept for a greater number. A new command, the common case, therefore needs no look-up.
    pub(crate) highest: u64,
}

impl fmt::Debug for Session {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = formatter.debug_struct("Session");
        shown.field("lease_ms", &self.lease_ms).field("client", &self.client);
        shown.field("opened_ms", &self.opened_ms).field("confirmed", &self.confirmed);
        shown.field("principal", &self.principal);
        shown.field("handles", &self.handles).field("names", &self.names);
        shown.field("kept", &self.kept).field("kept_bytes", &self.kept_bytes).field("highest", &self.highest);
        // The secret is left out.
        shown.finish_non_exhaustive()
    }
}

impl Session {
    /// The highest number of a command that was done or refused.
    pub fn highest(&self) -> u64 {
        self.highest.max(self.confirmed)
    }
}

/// What a leader has recorded about a session that it has not heard from. Times are those of the cell, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "part of the stored format")]
pub enum Lapse {
    /// The lease is over at this time, unless it was renewed. A renewal does not wait until this record is gone, so it
    /// proves nothing.
    Due(u64),
    /// The lease is renewed no more, and no client trusts it after this time.
    Ends(u64),
}

/// All sessions, and the answers that are kept for them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sessions {
    pub(crate) sessions: OrdMap<SessionId, Session>,
    pub(crate) answers: Answers,
    /// The number of answers, with one for each operation of a transaction.
    pub(crate) parts: usize,
    /// The size of these answers in bytes.
    pub(crate) bytes: u64,
    /// The size of the names that all handles keep, in bytes.
    pub(crate) names: u64,
    /// The number of sessions of each principal.
    pub(crate) openers: Shares,
    /// How many sessions were ever opened, which is also the id of the newest one.
    pub(crate) opened: u64,
    /// The sessions that an operator has revoked.
    pub(crate) revoked: OrdSet<SessionId>,
    pub(crate) lapses: OrdMap<SessionId, Lapse>,
}

impl Sessions {
    /// Opens a session and returns its id.
    pub(crate) fn open(&mut self, session: Session, rules: Rules) -> Result<SessionId, Refusal> {
        let own = self.openers.of(&session.principal);
        let all = self.sessions.len() as u64;
        if !session_limit(rules).admits(own, all) {
            return Err(Refusal::TooManySessions { sessions: all });
        }
        self.opened += 1;
        let id = SessionId(self.opened);
        self.insert(id, session);
        Ok(id)
    }

    /// Adds a session without answers.
    pub(crate) fn insert(&mut self, id: SessionId, session: Session) {
        self.openers.add(&session.principal, 1);
        self.sessions.insert(id, session);
    }

    /// Records changes in the number of handles of a session, and in the size of their names.
    pub(crate) fn count_handles(&mut self, id: SessionId, handles: i64, names: i64) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.handles = session.handles.saturating_add_signed(handles);
            session.names = session.names.saturating_add_signed(names);
            self.names = self.names.saturating_add_signed(names);
        }
    }

    /// Ends a session and removes its answers.
    pub(crate) fn end(&mut self, id: SessionId) -> Result<(), Refusal> {
        let session = self.sessions.remove(&id).ok_or(Refusal::SessionExpired { session: id })?;
        self.openers.take(&session.principal, 1);
        self.revoked.remove(&id);
        self.lapses.remove(&id);
        self.forget_answers(id, u64::MAX);
        Ok(())
    }

    /// Returns the answer that the first copy of a numbered command got, or `None` if the command is to be
    /// done.
    pub(crate) fn admit(
        &mut self,
        id: SessionId,
        number: u64,
        confirmed: u64,
        rules: Rules,
    ) -> Result<Option<Response>, Refusal> {
        let mut session = self.sessions.get(&id).ok_or(Refusal::SessionExpired { session: id })?;
        if number == 0 {
            return Err(Refusal::Invalid(Invalid::NumberZero));
        }
        if confirmed > session.confirmed {
            self.confirm(id, confirmed)?;
            session = &self.sessions[&id];
        }
        self.look_up(id, session, number, rules)
    }

    /// Removes the answers to all commands up to this number, which the client has received.
    pub(crate) fn confirm(&mut self, id: SessionId, confirmed: u64) -> Result<(), Refusal> {
        let session = self.session_mut(id)?;
        if confirmed > session.confirmed {
            session.confirmed = confirmed;
            if session.kept > 0 {
                let (forgotten, bytes) = self.forget_answers(id, confirmed);
                let session = self.session_mut(id)?;
                session.kept -= forgotten;
                session.kept_bytes -= bytes;
            }
        }
        Ok(())
    }

    fn look_up(
        &self,
        id: SessionId,
        session: &Session,
        number: u64,
        rules: Rules,
    ) -> Result<Option<Response>, Refusal> {
        let confirmed = session.confirmed;
        if number <= confirmed {
            return Err(Refusal::StaleDuplicate { session: id, number, confirmed });
        }
        if number <= session.highest
            && !planted::is(Bug::NoDedup)
            && let Some(outcome) = self.answers.get(id, number)
        {
            return Ok(Some(outcome.clone()));
        }
        let bounded = !rules.limits_answers_by_bytes() || ANSWER_LIMIT.admits(session.kept_bytes, self.bytes);
        if session.kept >= MAX_KEPT_PER_SESSION || number - confirmed > MAX_NUMBERS_AHEAD || !bounded {
            return Err(Refusal::TooManyUnconfirmed { session: id, number, confirmed });
        }
        if !rules.limits_answers_by_bytes() && self.parts >= MAX_KEPT_ANSWERS {
            return Err(Refusal::TooManyAnswers { kept: self.parts as u64 });
        }
        Ok(None)
    }

    /// Keeps the answer to a command that was admitted, unless the command ended the session.
    pub(crate) fn keep_answer(&mut self, id: SessionId, number: u64, outcome: Response) {
        let Some(session) = self.sessions.get_mut(&id) else {
            return;
        };
        let more = parts(&outcome);
        let bytes = bytes_of(&outcome);
        session.highest = session.highest.max(number);
        // There is an old answer only if copies are done again: see [`Bug::NoDedup`].
        let old = self.answers.insert(id, number, outcome);
        let (old_parts, old_bytes) = old.as_ref().map_or((0, 0), |old| (parts(old), bytes_of(old)));
        session.kept += u32::from(old.is_none());
        session.kept_bytes = session.kept_bytes + bytes - old_bytes;
        self.parts = self.parts + more - old_parts;
        self.bytes = self.bytes + bytes - old_bytes;
    }

    /// Simulates a snapshot without the answers: see [`planted`].
    pub(crate) fn forget_all_answers(&mut self) {
        (self.answers, self.parts, self.bytes) = Default::default();
        let ids: Vec<SessionId> = self.sessions.keys().copied().collect();
        for id in ids {
            if let Some(session) = self.sessions.get_mut(&id) {
                (session.kept, session.kept_bytes, session.highest) = (0, 0, 0);
            }
        }
    }

    fn session_mut(&mut self, id: SessionId) -> Result<&mut Session, Refusal> {
        self.sessions.get_mut(&id).ok_or(Refusal::SessionExpired { session: id })
    }

    /// Removes the answers of a session up to a number, and returns how many there were, and their size.
    fn forget_answers(&mut self, id: SessionId, up_to: u64) -> (u32, u64) {
        let before = self.answers.len();
        let bytes = self.bytes;
        self.answers.remove_up_to(id, up_to, |old| {
            self.parts -= parts(old);
            self.bytes -= bytes_of(old);
        });
        ((before - self.answers.len()) as u32, bytes - self.bytes)
    }
}

/// How much a kept answer counts.
pub(crate) fn parts(outcome: &Response) -> usize {
    match outcome {
        Ok(Reply::Plain(Answer::Txn { answers, .. })) => answers.len().max(1),
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Command, EndSession};
    use crate::names::path::Path;
    use crate::testing::*;

    /// Guarantees S-6, K-2: a copy gets the first answer again, and has no effect; so does a copy of a refused one.
    #[test]
    fn a_copy_gets_the_first_answer_and_has_no_effect() {
        let mut cell = Cell::new();
        let session = cell.open_session();
        let first = cell.apply(numbered(session, 1, 0), increment("/n", 5));
        let missing = cell.apply(numbered(session, 2, 0), delete("/d"));
        cell.run(create_directory("/d")).unwrap();
        cell.run(increment("/n", 1)).unwrap();
        let revision = cell.state.revision();
        for _ in 0..3 {
            assert_eq!(cell.apply(numbered(session, 1, 0), increment("/n", 5)), first);
            assert_eq!(cell.apply(numbered(session, 2, 0), delete("/d")), missing);
        }
        assert_eq!((cell.value("/n"), cell.state.revision()), (6, revision));
        assert_eq!(missing, Err(Refusal::NotFound { path: path("/d") }));
    }

    /// Guarantee S-6: whoever is said to have copies recognised has a command done once, however often it is sent.
    #[test]
    fn says_whose_copies_are_recognised() {
        let (session, ann) = (Cell::new().open_session(), Principal::named("ann").unwrap());
        let callers = [
            (Identity::Anonymous, false),
            (Identity::Known { principal: ann.clone(), key: None }, false),
            (numbered(session, 1, 0), true),
            (key("a"), true),
            (Identity::Known { principal: ann, key: Some(b"a".to_vec()) }, true),
        ];
        for (identity, recognised) in callers {
            let mut cell = Cell::new();
            assert_eq!(cell.open_session(), session);
            cell.apply(identity.clone(), increment("/n", 1)).unwrap();
            cell.apply(identity.clone(), increment("/n", 1)).unwrap();
            assert_eq!(identity.recognises_copies(), recognised, "{identity:?}");
            assert_eq!(cell.value("/n"), if recognised { 1 } else { 2 }, "{identity:?}");
        }
    }

    /// Guarantee S-6: numbers may arrive out of order and with gaps, since reads are numbered too.
    #[test]
    fn takes_numbers_in_any_order_once() {
        let mut cell = Cell::new();
        let session = cell.open_session();
        for number in [7, 3, 9, 3, 1, 7, 9, 1] {
            cell.apply(numbered(session, number, 0), increment("/n", 1)).unwrap();
        }
        assert_eq!((cell.value("/n"), cell.state.kept_answer_count()), (4, 4));
    }

    /// Guarantee S-6: a confirmed answer is forgotten, and a copy that comes after that is refused, not done.
    #[test]
    fn refuses_a_copy_of_a_confirmed_command() {
        let mut cell = Cell::new();
        let session = cell.open_session();
        for number in 1..=20 {
            cell.apply(numbered(session, number, 0), increment("/n", 1)).unwrap();
        }
        cell.apply(numbered(session, 21, 2), increment("/n", 1)).unwrap();
        assert_eq!(cell.state.kept_answer_count(), 19);
        // An older confirmation takes nothing back.
        for (number, confirmed) in [(1, 2), (2, 0)] {
            let refusal = Refusal::StaleDuplicate { session, number, confirmed: 2 };
            assert_eq!(cell.apply(numbered(session, number, confirmed), increment("/n", 1)), Err(refusal));
        }
        cell.apply(numbered(session, 22, 21), increment("/n", 1)).unwrap();
        assert_eq!((cell.value("/n"), cell.state.kept_answer_count()), (22, 1));
        // A command that confirms itself can't be told from a late copy.
        let refusal = Refusal::StaleDuplicate { session, number: 23, confirmed: u64::MAX };
        assert_eq!(cell.apply(numbered(session, 23, u64::MAX), increment("/n", 1)), Err(refusal));
        assert_eq!((cell.value("/n"), cell.state.kept_answer_count()), (22, 0));
    }

    /// Guarantee S-6: one session's numbers say nothing of another's.
    #[test]
    fn keeps_sessions_apart() {
        let mut cell = Cell::new();
        let (first, second) = (cell.open_session(), cell.open_session());
        for session in [first, second] {
            for number in 1..=3 {
                cell.apply(numbered(session, number, 0), increment("/n", 1)).unwrap();
            }
        }
        cell.run(Command::EndSession(EndSession { session: first })).unwrap();
        assert_eq!((cell.value("/n"), cell.state.kept_answer_count()), (6, 3));
        let refusal = Refusal::SessionExpired { session: first };
        assert_eq!(cell.apply(numbered(first, 4, 0), increment("/n", 1)), Err(refusal));
        cell.apply(numbered(second, 3, 0), increment("/n", 1)).unwrap();
        assert_eq!(cell.value("/n"), 6);
    }

    #[test]
    fn refuses_numbers_that_can_t_be_and_unknown_sessions() {
        let mut cell = Cell::new();
        let session = cell.open_session();
        let outcome = cell.apply(numbered(session, 0, 0), increment("/n", 1));
        assert!(matches!(outcome, Err(Refusal::InvalidArgument { .. })));
        for unknown in [0, session.0 + 1, u64::MAX] {
            let unknown = SessionId(unknown);
            let refusal = Refusal::SessionExpired { session: unknown };
            assert_eq!(cell.apply(numbered(unknown, 1, 0), increment("/n", 1)), Err(refusal));
        }
        assert_eq!(cell.state.node_count(), 1);
    }

    /// A session that never confirms is stopped before it fills memory, and goes on once it confirms.
    #[test]
    fn bounds_the_answers_kept_for_a_session() {
        let mut cell = Cell::new();
        let session = cell.open_session();
        let limit = u64::from(MAX_KEPT_PER_SESSION);
        let mut run = |number, confirmed| {
            let request = crate::command::Request {
                identity: numbered(session, number, confirmed),
                command: increment("/n", 1),
            };
            cell.state.apply(request, cell.moment, &mut cell.events)
        };
        for number in 1..=limit {
            run(number, 0).unwrap();
        }
        let refusal = Refusal::TooManyUnconfirmed { session, number: limit + 1, confirmed: 0 };
        assert_eq!(run(limit + 1, 0), Err(refusal));
        assert_eq!(run(limit, 0), counted(limit as i64, limit), "copies are answered all the same");
        assert_eq!(run(limit + 1, 1), counted(limit as i64 + 1, limit + 1), "the refusal was not remembered");
        cell.state.check_invariants().unwrap();
        assert_eq!(cell.state.kept_answer_count() as u64, limit);
    }

    #[test]
    fn bounds_how_far_numbers_run_ahead() {
        let mut cell = Cell::new();
        let session = cell.open_session();
        let furthest = 5 + MAX_NUMBERS_AHEAD;
        for number in [furthest + 1, u64::MAX] {
            let refusal = Refusal::TooManyUnconfirmed { session, number, confirmed: 5 };
            assert_eq!(cell.apply(numbered(session, number, 5), increment("/n", 1)), Err(refusal));
        }
        assert_eq!(cell.apply(numbered(session, furthest, 5), increment("/n", 1)), counted(1, 1));
    }

    #[test]
    fn bounds_the_answers_kept_for_all_sessions() {
        let mut sessions = Sessions::default();
        let id = sessions.open(Session { lease_ms: 12_000, ..Session::default() }, Rules::of(1)).unwrap();
        let other = SessionId(id.0 + 1);
        let answer: Response = Err(Refusal::NotFound { path: Path::root() }.into());
        (0..MAX_KEPT_ANSWERS as u64)
            .for_each(|number| drop(sessions.answers.insert(other, number, answer.clone())));
        sessions.parts = MAX_KEPT_ANSWERS;
        sessions.bytes = MAX_KEPT_ANSWERS as u64 * bytes_of(&answer);
        let refusal = Refusal::TooManyAnswers { kept: MAX_KEPT_ANSWERS as u64 };
        assert!(refusal.is_overload());
        assert_eq!(sessions.admit(id, 1, 0, Rules::of(1)), Err(refusal));
        sessions.forget_answers(other, 0);
        assert_eq!(sessions.admit(id, 1, 0, Rules::of(1)), Ok(None));
    }

    /// A transaction's answer takes the room of its operations' answers, and gives it back.
    #[test]
    fn a_transaction_s_answer_counts_as_its_parts() {
        let mut cell = Cell::new();
        let session = cell.open_session();
        let add = |number| {
            let path = path(&format!("/{number}"));
            crate::command::Increment { path, delta: 1, create: true, floor: None, ceiling: None }
        };
        let then = (0..100).map(|number| crate::command::TxnOperation::Increment(add(number))).collect();
        let txn = Command::Txn(crate::command::Txn { guards: Vec::new(), then, otherwise: Vec::new() });
        cell.apply(numbered(session, 1, 0), txn).unwrap();
        cell.apply(numbered(session, 2, 0), increment("/n", 1)).unwrap();
        assert_eq!((cell.state.sessions.parts, cell.state.kept_answer_count()), (101, 2));
        let mut bytes = Vec::new();
        cell.state.write_snapshot(&mut bytes).unwrap();
        assert_eq!(crate::state::State::read_snapshot(&mut bytes.as_slice()).unwrap().sessions.parts, 101);
        cell.apply(numbered(session, 3, 1), increment("/n", 1)).unwrap();
        assert_eq!(cell.state.sessions.parts, 2);
        cell.run(Command::EndSession(EndSession { session })).unwrap();
        assert_eq!(cell.state.sessions.parts, 0);
    }

    /// A refusal for lack of room is not remembered: once there is room, the same number is done.
    #[test]
    fn an_overload_is_not_remembered() {
        let mut cell = Cell::new();
        let session = cell.open_session();
        let full = |state: &mut crate::state::State, handles| {
            state.sessions.sessions.get_mut(&session).unwrap().handles = handles;
        };
        let open = |cell: &mut Cell| {
            let request = crate::command::Request {
                identity: numbered(session, 1, 0),
                command: crate::testing::open_node("/", None),
            };
            cell.state.apply(request, cell.moment, &mut cell.events)
        };
        full(&mut cell.state, crate::sessions::handle::MAX_HANDLES_PER_SESSION);
        assert!(matches!(open(&mut cell), Err(Refusal::TooManyHandles { .. })));
        full(&mut cell.state, 0);
        let first = open(&mut cell);
        opened(first.clone());
        assert_eq!(open(&mut cell), first, "and that is remembered");
        cell.state.check_invariants().unwrap();
    }

    /// Who reads a log can't take a session up.
    #[test]
    fn a_secret_is_not_shown() {
        let secret = [0xAB; SECRET_BYTES];
        let command = crate::command::OpenSession { lease_ms: 12_000, client: "me".to_owned(), secret };
        let session = Session { secret, client: "me".into(), ..Session::default() };
        for shown in [format!("{command:?}"), format!("{session:?}")] {
            assert!(shown.contains("\"me\"") && !shown.contains("171"), "{shown}");
        }
    }

    #[test]
    fn bounds_the_sessions() {
        let mut cell = Cell::new();
        for _ in 0..MAX_SESSIONS {
            cell.state.sessions.open(Session::default(), Rules::of(1)).unwrap();
        }
        let refusal = Refusal::TooManySessions { sessions: MAX_SESSIONS as u64 };
        assert_eq!(cell.apply(key("k"), open_session(12_000)), Err(refusal));
        cell.run(Command::EndSession(EndSession { session: SessionId(1) })).unwrap();
        // The refusal was not remembered under the key.
        assert!(cell.apply(key("k"), open_session(12_000)).is_ok());
    }

    /// As many answers as are let in for a session that confirms nothing.
    fn fill(sessions: &mut Sessions, id: SessionId, answer: &Response) -> u64 {
        let admitted = (1..).take_while(|number| {
            let admitted = sessions.admit(id, *number, 0, Rules::of(2)).is_ok();
            if admitted {
                sessions.keep_answer(id, *number, answer.clone());
            }
            admitted
        });
        admitted.count() as u64
    }

    /// Guarantee S-6: a session that confirms nothing is stopped by the bytes that are kept for it, and goes on once it confirms.
    #[test]
    fn bounds_the_bytes_kept_for_a_session() {
        let mut sessions = Sessions::default();
        let id = sessions.open(Session::default(), Rules::of(2)).unwrap();
        let longest =
            plain(Ok(Answer::Txn { held: true, answers: vec![Answer::Done; crate::limits::MAX_TXN_PARTS] }));
        let kept = fill(&mut sessions, id, &longest);
        assert!((3_700..u64::from(MAX_KEPT_PER_SESSION)).contains(&kept), "{kept}");
        let refusal = Refusal::TooManyUnconfirmed { session: id, number: kept + 1, confirmed: 0 };
        assert_eq!(sessions.admit(id, kept + 1, 0, Rules::of(2)), Err(refusal));
        assert_eq!(sessions.admit(id, kept + 1, 1, Rules::of(2)), Ok(None));
    }

    /// Guarantee S-6: whatever other sessions keep, each has its share.
    #[test]
    fn one_session_s_answers_never_use_up_another_s_room() {
        let mut sessions = Sessions::default();
        let id = sessions.open(Session::default(), Rules::of(2)).unwrap();
        sessions.bytes = MAX_KEPT_BYTES;
        assert_eq!(fill(&mut sessions, id, &Ok(Reply::DONE)), 32);
    }

    /// Guarantee S-1: who opens as many sessions as there can be keeps nobody else out.
    #[test]
    fn each_principal_has_a_share_of_the_sessions() {
        let mut sessions = Sessions::default();
        let mut open = |name: &str, version| {
            let principal = Principal::named(name).unwrap_or_default();
            sessions.open(Session { principal, ..Session::default() }, version)
        };
        for _ in 0..MAX_SESSIONS {
            open("", Rules::of(2)).unwrap();
        }
        assert!(open("", Rules::of(2)).is_err() && open("ann", Rules::of(1)).is_err());
        for _ in 0..SESSIONS_SHARE {
            open("ann", Rules::of(2)).unwrap();
        }
        assert!(open("ann", Rules::of(2)).is_err() && open("bob", Rules::of(2)).is_ok());
        assert!(open("", Rules::of(3)).is_err() && open("", Rules::of(4)).is_ok());
    }
}
