//! Tells a new request from a copy of an earlier one, and keeps the answers for that (guarantee S-6).
//!
//! A client that gets no answer sends its request again, although the first one may be in the log. A session therefore numbers
//! its requests, and a caller without a session may give each an idempotency key.

use crate::command::Command;
use crate::command::caller::Caller;
use crate::encoding::conditions::Conditions;
use crate::names::id::SessionId;
use crate::names::principal::Principal;
use crate::op::Op;
use crate::results::outcome::Refusal;
use crate::results::rejection::Rejection;
use crate::results::response::Response;
use crate::sessions::idempotency::{KEYS_SHARE_BYTES, Keys};
use crate::sessions::session::{Identity, KEPT_SHARE_BYTES};
use crate::state::State;

/// The answer to a transaction with this many operations is no larger than a refusal.
const SMALL_TXN: usize = 8;

pub(super) enum Admission {
    /// The request was executed before, with this response.
    Copy(Response),
    New(Caller, Receipt),
}

/// Under which name the answer to a request is kept.
pub(super) enum Receipt {
    /// It is not kept, so a copy of the request would be executed again.
    None,
    Number(SessionId, u64),
    Key(Table, Vec<u8>),
}

/// Session openings have their own table of keys, so that other keys cannot keep sessions out.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Table {
    Openings,
    Callers,
}

impl State {
    /// A refusal from here is not kept. The request has had no effect, and can be sent again.
    pub(super) fn admit(
        &mut self,
        identity: Identity,
        op: &Op,
        conditions: Option<&Conditions>,
    ) -> Result<Admission, Refusal> {
        let (principal, key) = match identity {
            Identity::Session { session, number, confirmed } => {
                return self.admit_numbered(session, number, confirmed, op, conditions);
            }
            Identity::Anonymous => (Principal::anonymous(), None),
            Identity::Key(key) => (Principal::anonymous(), Some(key)),
            Identity::Known { principal, key } => (principal, key),
        };
        match key {
            Some(key) => self.admit_keyed(key, principal, op),
            None => Ok(Admission::New(Caller::sessionless(principal), Receipt::None)),
        }
    }

    fn admit_numbered(
        &mut self,
        session: SessionId,
        number: u64,
        confirmed: u64,
        op: &Op,
        conditions: Option<&Conditions>,
    ) -> Result<Admission, Refusal> {
        if let Some(response) = self.sessions.admit(session, number, confirmed, self.rules)? {
            return Ok(Admission::Copy(response));
        }
        self.check_room_for_answer(session, number, op)?;
        let caller = Caller::new(Some(session), self.principal_of(session)?);
        if let Some(step) = conditions.and_then(|conditions| conditions.step) {
            self.take_step(session, number, step, &caller.principal)?;
        }
        Ok(Admission::New(caller, Receipt::Number(session, number)))
    }

    /// Refuses a numbered command whose answer a full cell has no room to keep. One small answer always fits, so that every
    /// session can still delete and release.
    fn check_room_for_answer(&self, session: SessionId, number: u64, op: &Op) -> Result<(), Refusal> {
        let Some(found) = self.is_crowded().then(|| self.session(session)).flatten() else { return Ok(()) };
        let is_overcrowded = self.is_overcrowded();
        // The first unconfirmed number must pass, because the client cannot confirm any later answer before it has that one.
        if number > found.confirmed + 1
            && found.kept_bytes >= if is_overcrowded { 1 } else { KEPT_SHARE_BYTES }
        {
            return Err(Refusal::TooManyUnconfirmed { session, number, confirmed: found.confirmed });
        }
        match op {
            Op::Plain(Command::Txn(txn))
                if is_overcrowded && txn.then.len().max(txn.otherwise.len()) > SMALL_TXN =>
            {
                Err(Refusal::TooManyAnswers { kept: self.sessions.parts as u64 })
            }
            _ => Ok(()),
        }
    }

    fn admit_keyed(&mut self, key: Vec<u8>, principal: Principal, op: &Op) -> Result<Admission, Refusal> {
        let table =
            if matches!(op, Op::Plain(Command::OpenSession(_))) { Table::Openings } else { Table::Callers };
        let now_ms = self.time_ms;
        let rules = self.rules;
        if let Some(response) = self.keys_in(table).admit(&key, &principal, now_ms, rules)? {
            return Ok(Admission::Copy(response));
        }
        if table == Table::Callers && self.is_crowded() && self.keys.owners.of(&principal) >= KEYS_SHARE_BYTES
        {
            return Err(self.keys.too_many(now_ms));
        }
        Ok(Admission::New(Caller::sessionless(principal), Receipt::Key(table, key)))
    }

    pub(super) fn keep_answer(&mut self, receipt: Receipt, caller: Caller, response: &Response) {
        // A refusal for lack of room is not kept, so that the same number or key succeeds once there is room.
        if matches!(response, Err(Rejection::Plain(refusal)) if refusal.is_overload()) {
            return;
        }
        match receipt {
            Receipt::None => {}
            Receipt::Number(session, number) => {
                self.sessions.keep_answer(session, number, self.rules.kept_part(response))
            }
            Receipt::Key(table, key) => {
                let owner = if self.rules.limits_answers_by_bytes() {
                    caller.principal
                } else {
                    Principal::anonymous()
                };
                let kept = self.rules.kept_part(response);
                let now_ms = self.time_ms;
                self.keys_in(table).keep_answer(key, owner, now_ms, kept);
            }
        }
    }

    fn keys_in(&mut self, table: Table) -> &mut Keys {
        match table {
            Table::Openings => &mut self.nonces,
            Table::Callers => &mut self.keys,
        }
    }
}
