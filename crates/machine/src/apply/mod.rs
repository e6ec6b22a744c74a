//! Applies log entries to the state. A request with a session's number or an idempotency key takes effect exactly once
//! (guarantee S-6).
//!
//! [`apply`] is the only way in. Each request of the entry advances the time, and then takes four steps:
//!
//! 1. **Admit** (`admission.rs`). A copy of an earlier request gets that request's answer, and ends here. So does a request with
//!    the wrong kind of sender, or whose answer could not be kept. These refusals are not kept.
//! 2. **Check** the conditions of the request, and the [facts](Facts) that its command states.
//! 3. **Execute** the command, by its [definition](crate::command::definition).
//! 4. **Keep the answer** for later copies. That includes a refusal from step 2 or 3, because a delayed copy must not succeed
//!    after the client has been told that the request failed. Only a refusal for lack of room is not kept: it asks for a retry.
//!
//! The calls of etcd's and Consul's clients have no session and no key. Their stores recognise copies and check rights by
//! themselves, so these calls take only step 3.
//!
//! [`Request`] and [`Command`] are *released* types, which cannot change any more. Newer commands are stored behind a *tag*, and
//! [`Op`] is either kind.
//!
//! Nothing here reads a clock: the time comes with the entry. `remedies`, `urgency` and `duration` tell a replica in advance
//! which requests must not be refused, which can wait, and which take long.

mod admission;
mod duration;
pub(crate) mod remedies;
pub(crate) mod urgency;

use self::admission::{Admission, Receipt};
use crate::command::caller::Caller;
use crate::command::definition::{Context, Facts, Sender};
use crate::command::{Command, Request};
use crate::consul;
use crate::encoding::batch::LogEntry;
use crate::encoding::conditions::Conditions;
use crate::keyspace::{COMPARES_PER_ENTRY, Call, Effects, GROUP};
use crate::op::Op;
use crate::permissions::check_identity;
use crate::results::outcome::Refusal;
use crate::results::rejection::Rejection;
use crate::results::response::Response;
use crate::sessions::session::Identity;
use crate::state::{State, WORK_PER_ENTRY};
use crate::tree::event::Event;

const TAGGED_TOO_EARLY: &str = "the command needs version 6 of the cell; upgrade all replicas";

/// The time and term of a log entry, which apply to all commands in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Moment {
    /// The leader's time, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// The leader's term.
    pub term: u64,
}

/// What commands have changed in each of the three stores.
#[derive(Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "internal")]
pub struct Changes {
    /// In the tree.
    pub events: Vec<Event>,
    /// In etcd's keyspace, with the results of its calls.
    pub effects: Effects,
    /// In Consul's table, with the results of its calls.
    pub news: consul::News,
}

/// Applies the requests of a log entry in their order. Returns a response for each, and adds to `changes`.
pub fn apply(state: &mut State, entry: LogEntry, term: u64, changes: &mut Changes) -> Vec<Response> {
    let moment = Moment { time_ms: entry.batch.time_ms, term };
    let first_event = changes.events.len();
    // The released `Request` can hold neither conditions nor a tagged command, so the entry lists those by index.
    let mut all_conditions = entry.conditions.iter().peekable();
    let mut all_tagged = entry.tagged.into_iter().peekable();
    let mut requests = entry.batch.requests.into_iter();
    let mut responses = Vec::with_capacity(requests.len());

    state.allow_work_of_entry();
    for index in 0..requests.len() {
        if index % GROUP == 0 {
            // This only fetches the keys of the next calls into the processor's cache.
            state.keyspace.prepare(keyspace_calls(&requests.as_slice()[..GROUP.min(requests.len())]));
        }
        let Some(request) = requests.next() else { break };
        let conditions = all_conditions.next_if(|(of, _)| *of == index).map(|(_, conditions)| conditions);
        let (identity, op) = match all_tagged.next_if(|(of, _)| *of == index) {
            None => request.into_op(),
            Some((_, op)) if state.rules.has_tagged_commands() => (request.identity, op),
            // The cell version has no tagged commands yet. The request has no effect, and does not advance the time.
            Some(_) => {
                responses.push(Err(Refusal::invalid(TAGGED_TOO_EARLY).into()));
                continue;
            }
        };
        responses.push(state.apply_request(identity, op, conditions, moment, changes));
    }
    if cfg!(debug_assertions) {
        state.assert_invariants_after(&changes.events[first_event..]);
    }
    responses
}

impl State {
    /// All later commands wait for an entry, so the work that it may do is limited.
    pub(crate) fn allow_work_of_entry(&mut self) {
        self.work_left = WORK_PER_ENTRY;
        self.compares_left = COMPARES_PER_ENTRY;
    }

    /// Applies one request, together with what each request causes, even a copy or one that is refused.
    pub(crate) fn apply_request(
        &mut self,
        identity: Identity,
        op: Op,
        conditions: Option<&Conditions>,
        moment: Moment,
        changes: &mut Changes,
    ) -> Response {
        let first_event = changes.events.len();
        self.advance_to(moment, &mut changes.events);
        let response = self.execute_once(identity, op, conditions, changes);
        // Consul's catalog is stored in the tree, so changes there raise the indexes on which its queries wait.
        self.stamp_for_consul(&changes.events[first_event..]);
        // The holders of a lock get one event for all who have begun to wait in this request.
        self.locks.merge_wanted(&mut changes.events);
        // `in_sent_form` and `in_stored_form` change nothing under the newest rules.
        self.rules.in_sent_form(response)
    }

    /// Advances the time of the cell, and ends what has expired by then. The state has no timers, so this is the only way
    /// in which time has an effect.
    fn advance_to(&mut self, moment: Moment, events: &mut Vec<Event>) {
        self.time_ms = self.time_ms.max(moment.time_ms);
        self.highest_term = self.highest_term.max(moment.term);
        self.keys.clear_expired(self.time_ms);
        self.nonces.clear_expired(self.time_ms);
        self.count_bookkeeping();
        self.tree.revisions.begin();
        self.embargoes.pass_time(self.time_ms);
        self.end_lock_delays(events);
        self.clear_orphaned_delays();
    }

    /// Admits, checks and executes a request, and keeps its answer.
    fn execute_once(
        &mut self,
        identity: Identity,
        op: Op,
        conditions: Option<&Conditions>,
        changes: &mut Changes,
    ) -> Response {
        let facts = op.facts();
        check_identity(&identity, facts.sender)?;
        let (caller, receipt) = match self.admit(identity, &op, conditions)? {
            Admission::Copy(first_response) => return first_response,
            Admission::New(caller, receipt) => (caller, receipt),
        };
        let response = match self.check(&op, &facts, conditions, &caller, &receipt) {
            Ok(token) => self.execute(op, conditions, token, &caller, changes),
            Err(rejection) => Err(rejection),
        };
        let response = self.rules.in_stored_form(response);
        self.keep_answer(receipt, caller, &response);
        response
    }

    /// The first refusal is kept, and so is part of the state. All replicas must therefore check in this order.
    fn check(
        &self,
        op: &Op,
        facts: &Facts<'_>,
        conditions: Option<&Conditions>,
        caller: &Caller,
        receipt: &Receipt,
    ) -> Result<Token, Rejection> {
        let too_new = self.rules.refusal_of_newer(op, facts.since);
        let is_for_store = matches!(facts.sender, Sender::ClientOf(_)) && matches!(receipt, Receipt::None);
        if is_for_store && too_new.is_none() {
            // The store makes all checks, and its client gets the result from it, and not as the response. The store must
            // therefore also see a call whose token is revoked, in order to refuse it.
            let is_revoked = conditions.is_some_and(|it| self.check_token(it, &caller.principal).is_err());
            return Ok(if is_revoked { Token::Revoked } else { Token::Valid });
        }
        if let Some(conditions) = conditions {
            self.check_conditions(conditions, op, caller)?;
        }
        if let Some(refusal) = too_new {
            return Err(refusal.into());
        }
        self.check_ownership(facts.touches, caller.session)?;
        self.permissions_of_command(&caller.principal).permit_sender(facts.sender)?;
        match facts.sender {
            Sender::ClientOf(store) => {
                Err(Refusal::invalid(format!("a call of {store} has no session and no key")).into())
            }
            _ => Ok(Token::Valid),
        }
    }

    fn execute(
        &mut self,
        op: Op,
        conditions: Option<&Conditions>,
        token: Token,
        caller: &Caller,
        changes: &mut Changes,
    ) -> Response {
        let Changes { events, effects, news } = changes;
        let options = conditions.filter(|_| self.rules.has_open_options()).map_or(&[][..], |it| &it.opening);
        let is_token_revoked = token == Token::Revoked;
        // A session knows what its own command does to its locks, so the lock need not wait for it to confirm a loss.
        self.acting = caller.session;
        let response =
            op.apply(Context { state: self, caller, options, is_token_revoked, events, effects, news });
        self.acting = None;
        response
    }
}

/// The token of a request that has passed its checks. One without a token counts as valid.
#[derive(PartialEq, Eq)]
enum Token {
    Valid,
    Revoked,
}

fn keyspace_calls(requests: &[Request]) -> impl Iterator<Item = &Call> {
    requests.iter().filter_map(|request| match &request.command {
        Command::Keyspace(call) => Some(&**call),
        _ => None,
    })
}
