//! Applying log entries to the state, each request exactly once.
//!
//! `remedies` and `urgency` tell a leader in advance which requests must not be refused, and which can wait. Nothing here
//! reads a clock: the time comes with the entry.

pub(crate) mod remedies;
pub(crate) mod urgency;

use crate::command::caller::Caller;
use crate::command::{
    Acquire, Command, CreateDirectory, Creation, Increment, OpenNode, OpenOption, Request, ResetCounter,
    SetContents,
};
use crate::encoding::batch::{Batch, BatchError, LogEntry};
use crate::encoding::conditions::Conditions;
use crate::encoding::disguise::released;
use crate::keyspace::{COMPARES_PER_ENTRY, Call, Effects, GROUP};
use crate::names::id::SessionId;
use crate::names::principal::Principal;
use crate::op::Op;
use crate::permissions::check_sender;
use crate::results::invalid::Invalid;
use crate::results::outcome::{Answer, Outcome, Refusal};
use crate::results::rejection::Rejection;
use crate::results::reply::{Opened, Reply};
use crate::results::response::Response;
use crate::rules::Rules;
use crate::sessions::idempotency::{KEYS_SHARE_BYTES, Keys};
use crate::sessions::kept;
use crate::sessions::session::{Identity, KEPT_SHARE_BYTES};
use crate::state::counts::has_moved;
use crate::state::{State, WORK_PER_ENTRY};
use crate::tree::event::Event;
use crate::{consul, mirror, planted};

/// The answer to a transaction with this many operations is no larger than a refusal.
const SMALL_TXN: usize = 8;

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

/// Where commands report what they have changed.
struct Changes<'a> {
    events: &'a mut Vec<Event>,
    effects: &'a mut Effects,
    consul: &'a mut consul::News,
}

fn keyspace_calls(requests: &[Request]) -> impl Iterator<Item = &Call> {
    requests.iter().filter_map(|request| match &request.command {
        Command::Keyspace(call) => Some(&**call),
        _ => None,
    })
}

/// The same as [`State::apply_entry`], with all that the responses say.
pub fn respond(
    state: &mut State,
    entry: LogEntry,
    term: u64,
    events: &mut Vec<Event>,
    effects: &mut Effects,
) -> Vec<Response> {
    respond_with_news(state, entry, term, events, effects, &mut consul::News::default())
}

/// The same, and adds what happened in Consul's table to `consul`.
pub fn respond_with_news(
    state: &mut State,
    entry: LogEntry,
    term: u64,
    events: &mut Vec<Event>,
    effects: &mut Effects,
    consul: &mut consul::News,
) -> Vec<Response> {
    let seen = events.len();
    let responses = state.apply_requests(entry, term, &mut Changes { events, effects, consul });
    if cfg!(debug_assertions) {
        state.assert_invariants_after(&events[seen..]);
    }
    responses
}

impl State {
    /// Applies the payload of a log entry: all its requests, in their order. Returns an outcome for each request, and
    /// adds an event for each node that changed.
    ///
    /// An error means that the bytes are not a batch of this version. Nothing was applied then, and the replica must
    /// stop, because its state would differ from the others without the entry.
    pub fn apply_batch(
        &mut self,
        encoded: &[u8],
        term: u64,
        events: &mut Vec<Event>,
    ) -> Result<Vec<Outcome>, BatchError> {
        Ok(self.apply_entry(LogEntry::decode(encoded)?, term, events, &mut Effects::default()))
    }

    /// Applies a batch that is already decoded.
    pub fn apply_decoded(&mut self, batch: Batch, term: u64, events: &mut Vec<Event>) -> Vec<Outcome> {
        self.apply_with_effects(batch, term, events, &mut Effects::default())
    }

    /// The same, and adds what happened in the keyspace to `effects`.
    pub fn apply_with_effects(
        &mut self,
        batch: Batch,
        term: u64,
        events: &mut Vec<Event>,
        effects: &mut Effects,
    ) -> Vec<Outcome> {
        self.apply_entry(batch.into(), term, events, effects)
    }

    /// The same for requests that may have conditions or tagged commands.
    #[doc(hidden)]
    pub fn apply_entry(
        &mut self,
        entry: LogEntry,
        term: u64,
        events: &mut Vec<Event>,
        effects: &mut Effects,
    ) -> Vec<Outcome> {
        respond(self, entry, term, events, effects).into_iter().map(released).collect()
    }

    /// The same, without a check of the invariants.
    fn apply_requests(
        &mut self,
        LogEntry { batch, conditions, tagged }: LogEntry,
        term: u64,
        changes: &mut Changes<'_>,
    ) -> Vec<Response> {
        let (mut conditions, mut tagged) = (conditions.iter().peekable(), tagged.into_iter().peekable());
        let moment = Moment { time_ms: batch.time_ms, term };
        let mut outcomes = Vec::with_capacity(batch.requests.len());
        (self.work_left, self.compares_left) = (WORK_PER_ENTRY, COMPARES_PER_ENTRY);
        let mut requests = batch.requests.into_iter();
        for index in 0.. {
            if index % GROUP == 0 {
                self.keyspace.prepare(keyspace_calls(&requests.as_slice()[..GROUP.min(requests.len())]));
            }
            let Some(request) = requests.next() else { break };
            let own = conditions.next_if(|(of, _)| *of == index).map(|(_, own)| own);
            let (sender, op) = match tagged.next_if(|(of, _)| *of == index) {
                None => request.into_op(),
                Some((_, op)) if self.rules.has_tagged_commands() => (request.identity, op),
                Some(_) => {
                    outcomes.push(Err(Refusal::invalid(TAGGED_TOO_EARLY).into()));
                    continue;
                }
            };
            outcomes.push(self.apply_next(sender, op, own, moment, changes));
        }
        outcomes
    }

    /// Whether applying this entry may take long, because it deletes or compares many keys.
    pub fn may_take_long(&self, batch: &Batch) -> bool {
        let is_long = |request: &Request| match request.op() {
            Op::Mirror(command) => command.may_take_long(),
            Op::Plain(_)
            | Op::WriteMap(_)
            | Op::MalformedMirror
            | Op::SetCapacity(_)
            | Op::NameHistory { .. }
            | Op::RevokeSession(_)
            | Op::RecordLapses(_)
            | Op::BeginTimeline(_)
            | Op::SetSpare(_)
            | Op::NoteMembers(_)
            | Op::SetPrefixQuota(_)
            | Op::RemoveUnusedService(_)
            | Op::Consul(_)
            | Op::NoteProgress(_)
            | Op::Move(_)
            | Op::LiftFence(_) => false,
        };
        batch.requests.iter().any(is_long)
            || self.keyspace.may_take_long(keyspace_calls(&batch.requests), batch.time_ms.max(self.time_ms))
    }

    /// The same for an entry that may have tagged commands.
    #[doc(hidden)]
    pub fn entry_may_take_long(&self, entry: &LogEntry) -> bool {
        let of_consul = entry.tagged.iter().filter_map(|(_, op)| match op {
            Op::Consul(call) => Some(&call.operation),
            _ => None,
        });
        self.consul_may_take_long(of_consul, entry.batch.time_ms)
            || entry.tagged.iter().any(|(_, op)| matches!(op, Op::Move(step) if step.may_take_long()))
            || entry.tagged.iter().any(|(_, op)| matches!(op, Op::SetPrefixQuota(_)))
            || self.may_take_long(&entry.batch)
    }

    /// Applies a request as if it were alone in a log entry.
    pub fn apply(&mut self, request: Request, moment: Moment, events: &mut Vec<Event>) -> Outcome {
        (self.work_left, self.compares_left) = (WORK_PER_ENTRY, COMPARES_PER_ENTRY);
        let (sender, op) = request.into_op();
        released(self.apply_next(
            sender,
            op,
            None,
            moment,
            &mut Changes { events, effects: &mut Effects::default(), consul: &mut consul::News::default() },
        ))
    }

    fn apply_next(
        &mut self,
        sender: Identity,
        op: Op,
        conditions: Option<&Conditions>,
        moment: Moment,
        changes: &mut Changes<'_>,
    ) -> Response {
        self.time_ms = self.time_ms.max(moment.time_ms);
        self.highest_term = self.highest_term.max(moment.term);
        self.keys.clear_expired(self.time_ms);
        self.nonces.clear_expired(self.time_ms);
        self.count_bookkeeping();
        self.tree.revisions.begin();
        self.embargoes.pass_time(self.time_ms);
        let seen = changes.events.len();
        self.end_lock_delays(changes.events);
        self.clear_orphaned_delays();
        let outcome = self.answer(sender, op, conditions, changes);
        self.stamp_for_consul(&changes.events[seen..]);
        self.locks.merge_wanted(changes.events);
        if self.rules.keeps_reasons_of_refusals() {
            outcome
        } else {
            outcome.map_err(|it| it.map_plain(Refusal::with_text))
        }
    }

    /// Executes a request, or finds the answer that its first copy got.
    fn answer(
        &mut self,
        sender: Identity,
        op: Op,
        conditions: Option<&Conditions>,
        changes: &mut Changes<'_>,
    ) -> Response {
        check_sender(&sender, &op)?;
        let (principal, key) = match sender {
            Identity::Session { session, number, confirmed } => {
                return self.perform_numbered(session, number, confirmed, op, conditions, changes);
            }
            Identity::Anonymous => (Principal::anonymous(), None),
            Identity::Key(key) => (Principal::anonymous(), Some(key)),
            Identity::Known { principal, key } => (principal, key),
        };
        match (key, op) {
            // The keyspace recognises copies and refuses callers by itself, and tells the sender in the effects.
            (None, Op::Plain(Command::Keyspace(call))) => {
                let is_revoked =
                    conditions.is_some_and(|conditions| self.check_token(conditions, &principal).is_err());
                let reply = self.call_keyspace(*call, &principal, is_revoked, changes.effects)?;
                self.as_stored(Ok(reply))
            }
            (None, Op::Consul(call)) if self.rules.includes(consul::SINCE_VERSION) => {
                Ok(self.perform_for_consul(*call, conditions, &Caller::sessionless(principal), changes))
            }
            (None, op) => self.perform(op, conditions, &Caller::sessionless(principal), changes),
            (Some(key), op) => {
                self.perform_keyed(key, op, conditions, &Caller::sessionless(principal), changes)
            }
        }
    }

    /// Executes a call of Consul's API, unless it is a copy of an earlier one (guarantee U-1). The result goes into the news.
    fn perform_for_consul(
        &mut self,
        consul::Call { origin, operation }: consul::Call,
        conditions: Option<&Conditions>,
        caller: &Caller,
        Changes { events, effects, consul: news }: &mut Changes<'_>,
    ) -> Reply {
        let is_first = self.open_consul().senders.admit(origin.sender, origin.number, origin.settled);
        if !is_first && !planted::is(planted::Bug::ConsulCallRepeated) {
            return Reply::DONE;
        }
        let tells_renewal =
            matches!(operation, consul::Operation::Renew(_)) && self.rules.tells_consul_renewals();
        let result = match conditions.map(|conditions| self.check_token(conditions, &caller.principal)) {
            Some(Err(revoked)) => Err(revoked.into()),
            _ => self.call_consul(operation, &caller.principal, &mut news.keys, |state, command| {
                let changes = &mut Changes { events, effects, consul: &mut consul::News::default() };
                Ok(state.perform(Op::Plain(command), None, caller, changes).map(drop)?)
            }),
        };
        let reply = match result {
            Ok(_) | Err(consul::Error::NoSession(_)) if tells_renewal => {
                Reply::ConsulRenewal { is_alive: result.is_ok() }
            }
            _ => Reply::DONE,
        };
        if news.sender == Some(origin.sender) {
            news.replies.push((origin.number, result));
        }
        reply
    }

    /// Executes a command of a session, unless it is a copy of an earlier one (guarantee S-6). A refusal for lack of
    /// room is not kept, so that the same number succeeds once there is room.
    fn perform_numbered(
        &mut self,
        session: SessionId,
        number: u64,
        confirmed: u64,
        op: Op,
        conditions: Option<&Conditions>,
        changes: &mut Changes<'_>,
    ) -> Response {
        if let Some(outcome) = self.sessions.admit(session, number, confirmed, self.rules)? {
            return outcome;
        }
        self.check_room_for_answer(session, number, &op)?;
        let caller = Caller::new(Some(session), self.principal_of(session)?);
        if let Some(step) = conditions.and_then(|conditions| conditions.step) {
            self.take_step(session, number, step, &caller.principal)?;
        }
        self.acting = Some(session);
        let outcome = self.perform(op, conditions, &caller, changes);
        self.acting = None;
        if !is_overload(&outcome) {
            self.sessions.keep_answer(session, number, self.to_keep(&outcome));
        }
        outcome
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

    /// Executes a command with a key, unless it is a copy of an earlier one (guarantee S-6). A refusal for lack of room
    /// is not kept, so that the same key succeeds once there is room.
    fn perform_keyed(
        &mut self,
        key: Vec<u8>,
        op: Op,
        conditions: Option<&Conditions>,
        caller: &Caller,
        changes: &mut Changes<'_>,
    ) -> Response {
        let (now_ms, opens) = (self.time_ms, matches!(op, Op::Plain(Command::OpenSession(_))));
        let rules = self.rules;
        if let Some(outcome) = self.keys_for(opens).admit(&key, &caller.principal, now_ms, rules)? {
            return outcome;
        }
        if !opens && self.is_crowded() && self.keys.owners.of(&caller.principal) >= KEYS_SHARE_BYTES {
            return Err(self.keys.too_many(now_ms).into());
        }
        let outcome = self.perform(op, conditions, caller, changes);
        if !is_overload(&outcome) {
            let owner = if rules.limits_answers_by_bytes() {
                caller.principal.clone()
            } else {
                Principal::anonymous()
            };
            let kept = self.to_keep(&outcome);
            self.keys_for(opens).keep_answer(key, owner, now_ms, kept);
        }
        outcome
    }

    /// The part of an outcome that is kept for copies of the command.
    fn to_keep(&self, outcome: &Response) -> Response {
        match Rules::of(planted::version(self.version())).keeps_reasons_of_refusals() {
            false => outcome.clone().map_err(|it| it.map_plain(Refusal::with_text)),
            true => kept::abridged(outcome),
        }
    }

    /// The table for the key of a command. Session openings have their own, so that other keys cannot keep sessions
    /// out.
    fn keys_for(&mut self, opens: bool) -> &mut Keys {
        if opens { &mut self.nonces } else { &mut self.keys }
    }

    /// Checks and executes a command.
    fn perform(
        &mut self,
        op: Op,
        conditions: Option<&Conditions>,
        caller: &Caller,
        changes: &mut Changes<'_>,
    ) -> Response {
        let options = conditions.filter(|_| self.rules.has_open_options()).map_or(&[][..], |it| &it.opening);
        let response =
            self.check(&op, conditions, caller).and_then(|()| self.execute(op, options, caller, changes));
        self.as_stored(response)
    }

    fn as_stored(&self, response: Response) -> Response {
        match self.rules.keeps_typed_responses() {
            true => response,
            false => Ok(Reply::Plain(released(response)?)),
        }
    }

    /// The first refusal is kept, so the order of these checks is a rule of the replicated state.
    fn check(&self, op: &Op, conditions: Option<&Conditions>, caller: &Caller) -> Result<(), Rejection> {
        if let Some(conditions) = conditions {
            self.check_conditions(conditions, op, caller)?;
        }
        self.check_version(op)?;
        self.check_ownership(op, caller.session().ok())?;
        Ok(self.permissions_of_command(&caller.principal).permit_op(op)?)
    }

    /// Refuses what the cell version does not have yet, as the replicas of that version do.
    fn check_version(&self, op: &Op) -> Result<(), Refusal> {
        match op {
            Op::Mirror(command) if !self.rules.includes(command.since_version()) => Err(mirror::malformed()),
            Op::SetCapacity(_) if !self.rules.has_history() => Err(Refusal::Invalid(Invalid::LeadersAlone)),
            // These check the version after the permissions, if they need a newer one.
            Op::Plain(_) | Op::WriteMap(_) => Ok(()),
            Op::Mirror(_) | Op::MalformedMirror | Op::SetCapacity(_) | Op::NameHistory { .. } => Ok(()),
            // They are as old as tagged commands.
            Op::RevokeSession(_)
            | Op::RecordLapses(_)
            | Op::BeginTimeline(_)
            | Op::SetSpare(_)
            | Op::NoteProgress(_)
            | Op::Move(_)
            | Op::LiftFence(_) => Ok(()),
            Op::NoteMembers(_) | Op::Consul(_) if self.rules.includes(7) => Ok(()),
            Op::NoteMembers(_) | Op::Consul(_) => Err(Refusal::invalid("this command needs cell version 7")),
            Op::SetPrefixQuota(_) | Op::RemoveUnusedService(_) if self.rules.includes(8) => Ok(()),
            Op::SetPrefixQuota(_) | Op::RemoveUnusedService(_) => {
                Err(Refusal::invalid("this command needs cell version 8"))
            }
        }
    }

    fn execute(
        &mut self,
        op: Op,
        options: &[OpenOption],
        caller: &Caller,
        changes: &mut Changes<'_>,
    ) -> Response {
        let Changes { events, effects, .. } = changes;
        Ok(match op {
            Op::Plain(Command::Txn(txn)) => Reply::Plain(txn.apply(self, caller, events)?),
            Op::Plain(Command::OpenNode(open)) => self.open(open, options, caller, events)?,
            Op::Plain(command) => self.carry_out(command, caller, events)?,
            Op::WriteMap(write) => Reply::Plain(write.apply(self, events)?),
            Op::Mirror(command) => self.apply_to_mirror(*command, &caller.principal, events, effects)?,
            Op::MalformedMirror => return Err(mirror::malformed().into()),
            Op::Consul(_) => {
                return Err(Refusal::invalid("a call of Consul has no session and no key").into());
            }
            Op::SetCapacity(set) => {
                set.apply(self);
                Reply::DONE
            }
            Op::NameHistory { raise, id } => Reply::Plain(raise.apply_with_history(id, self)?),
            Op::RevokeSession(revoke) => revoke.apply(self)?,
            Op::RecordLapses(record) => record.apply(self),
            Op::SetSpare(set) => {
                set.apply(self);
                Reply::DONE
            }
            Op::NoteMembers(note) => {
                note.apply(self);
                Reply::DONE
            }
            Op::SetPrefixQuota(set) => {
                set.apply(self)?;
                Reply::DONE
            }
            Op::RemoveUnusedService(remove) => {
                remove.apply(self, caller, events)?;
                Reply::DONE
            }
            Op::LiftFence(lift) => {
                lift.apply(self)?;
                Reply::DONE
            }
            Op::NoteProgress(note) => {
                note.apply(self);
                Reply::DONE
            }
            Op::Move(step) => {
                step.apply(self, effects)?;
                Reply::DONE
            }
            Op::BeginTimeline(begin) => {
                self.begin_timeline(begin);
                Reply::DONE
            }
        })
    }

    /// Executes an operation of a transaction. Its permission depends on what the operations before it have done.
    pub(crate) fn carry_out_part(
        &mut self,
        command: Command,
        caller: &Caller,
        events: &mut Vec<Event>,
    ) -> Outcome {
        self.permissions_of_command(&caller.principal).permit_command(&command)?;
        released(self.carry_out(command, caller, events))
    }

    /// Opens a handle, and does what the options say.
    fn open(
        &mut self,
        mut open: OpenNode,
        options: &[OpenOption],
        caller: &Caller,
        events: &mut Vec<Event>,
    ) -> Response {
        options.iter().try_for_each(|option| option.check(self, &open, &caller.principal))?;
        let mut acquire = options.iter().find_map(OpenOption::acquires);
        if let Some(shared) = open.acquires().filter(|_| self.rules.opens_with_lock()) {
            (acquire, open.within) = (Some(shared), None);
        }
        let (has_moved, first_new) = (has_moved(self, &open.path), self.tree.instances + 1);
        let reply = self.carry_out(Command::OpenNode(open), caller, events)?;
        let Reply::Plain(Answer::NodeOpened { handle, instance, created }) = reply else { return Ok(reply) };
        let session = caller.session()?;
        options.iter().for_each(|option| option.apply(self, (session, handle), first_new));
        // The client learns why it cannot have the lock when it asks for it again.
        let acquired = acquire.and_then(|shared| {
            match (Acquire { handle, shared, wait: false }).apply(self, session, events) {
                Ok(Reply::Plain(Answer::LockAcquired { generation, shared })) => Some((generation, shared)),
                _ => None,
            }
        });
        Ok(Reply::Opened(Opened { handle, instance, created, acquired, has_moved }))
    }

    /// Executes any plain command but a transaction.
    fn carry_out(&mut self, command: Command, caller: &Caller, events: &mut Vec<Event>) -> Response {
        if self.work_left == 0 {
            self.check_work(self.missing_ancestors(&command))?;
        }
        let instances = self.tree.instances;
        let outcome = self.dispatch(command, caller, events);
        self.count_work((self.tree.instances - instances) as usize);
        outcome.map_err(|it| {
            it.map_plain(|refusal| self.permissions_of_command(&caller.principal).redacted(refusal))
        })
    }

    /// How many directories a command would create besides its node.
    fn missing_ancestors(&self, command: &Command) -> usize {
        let path = match command {
            Command::SetContents(SetContents { path, parents: true, .. })
            | Command::CreateDirectory(CreateDirectory { path, parents: true })
            | Command::Increment(Increment { path, create: true, .. })
            | Command::ResetCounter(ResetCounter { path, create: true, .. })
            | Command::OpenNode(OpenNode { path, create: Some(Creation { parents: true, .. }), .. }) => path,
            _ => return 0,
        };
        self.tree.ancestors(path, true).map_or(0, |(_, missing)| missing.len())
    }

    fn dispatch(&mut self, command: Command, caller: &Caller, events: &mut Vec<Event>) -> Response {
        let outcome = match command {
            Command::OpenSession(command) => command.apply(self, &caller.principal),
            Command::EndSession(command) => command.apply(self, events),
            Command::ExpireSession(command) => command.apply(self, events),
            Command::SetContents(command) => command.apply(self, events),
            Command::CreateDirectory(command) => command.apply(&mut self.tree, events),
            Command::Delete(command) => command.apply(self, caller, events),
            Command::DeleteTree(command) => command.apply(self, caller, events),
            Command::Increment(command) => command.apply(&mut self.tree, events),
            Command::ResetCounter(command) => command.apply(&mut self.tree, events),
            Command::SetAcl(command) => command.apply(self, events),
            Command::SetQuota(command) => command.apply(self),
            Command::OpenNode(command) => command.apply(self, caller.session()?, events),
            Command::CloseHandles(command) => command.apply(self, caller.session()?, events),
            Command::RevokeHandle(command) => command.apply(self, events),
            Command::Acquire(command) => return command.apply(self, caller.session()?, events),
            Command::CancelAcquire(command) => command.apply(self, caller.session()?, events),
            Command::Release(command) => command.apply(self, caller.session()?, events),
            Command::SetSequencer(command) => command.apply(self, caller.session()?),
            Command::OnHandle(command) => command.apply(self, caller, events),
            Command::PassTime => Ok(Answer::Done),
            Command::RaiseVersion(command) => command.apply(self),
            Command::ConfirmAnswers(command) => command.apply(self),
            Command::DeclareCache(command) => command.apply(self, caller.session()?),
            Command::Keyspace(_) => Err(Refusal::invalid("a call of the keyspace has no session and no key")),
            Command::Txn(_) => Err(Refusal::Invalid(Invalid::TxnInTxn)),
        };
        Ok(Reply::Plain(outcome?))
    }
}

fn is_overload(outcome: &Response) -> bool {
    matches!(outcome, Err(Rejection::Plain(refusal)) if refusal.is_overload())
}
