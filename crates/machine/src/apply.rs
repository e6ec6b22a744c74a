//! Applying log entries to the state, each request exactly once.

use crate::acl::Principal;
use crate::caller::Caller;
use crate::failure::Failure;
use crate::keys::Keys;
use crate::keyspace::{COMPARES_PER_ENTRY, Call, Effects, GROUP};
use crate::mirror::MirrorCommand;
use crate::permissions::check_sender;
use crate::state::WORK_PER_ENTRY;
use crate::{
    Answer, Batch, BatchError, Command, Conditions, CreateDirectory, Creation, Event, Identity, Increment,
    Invalid, LogEntry, OpenNode, Outcome, Refusal, Request, ResetCounter, SessionId, SetContents, State,
    kept, planted,
};

/// The time and term of a log entry, which apply to all commands in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Moment {
    /// The leader's time, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// The leader's term.
    pub term: u64,
}

fn keyspace_calls(requests: &[Request]) -> impl Iterator<Item = &Call> {
    requests.iter().filter_map(|request| match &request.command {
        Command::Keyspace(call) => Some(&**call),
        _ => None,
    })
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

    /// The same for requests that may have conditions.
    pub fn apply_entry(
        &mut self,
        LogEntry { batch, conditions }: LogEntry,
        term: u64,
        events: &mut Vec<Event>,
        effects: &mut Effects,
    ) -> Vec<Outcome> {
        let mut conditions = conditions.iter().peekable();
        let moment = Moment { time_ms: batch.time_ms, term };
        let seen = events.len();
        let mut outcomes = Vec::with_capacity(batch.requests.len());
        (self.work_left, self.compares_left) = (WORK_PER_ENTRY, COMPARES_PER_ENTRY);
        let mut requests = batch.requests.into_iter();
        for index in 0.. {
            if index % GROUP == 0 {
                self.keyspace.prepare(keyspace_calls(&requests.as_slice()[..GROUP.min(requests.len())]));
            }
            let Some(request) = requests.next() else { break };
            let own = conditions.next_if(|(of, _)| *of == index).map(|(_, own)| own);
            outcomes.push(self.apply_next(request, own, moment, events, effects));
        }
        if cfg!(debug_assertions) {
            self.assert_invariants_after(&events[seen..]);
        }
        outcomes
    }

    /// Whether applying this entry may take long, because it deletes or compares many keys.
    pub fn may_take_long(&self, batch: &Batch) -> bool {
        let mut of_mirrors = batch.requests.iter().filter_map(|request| MirrorCommand::of(&request.command));
        of_mirrors.any(|command| command.may_take_long())
            || self.keyspace.may_take_long(keyspace_calls(&batch.requests), batch.time_ms.max(self.time_ms))
    }

    /// Applies a request as if it were alone in a log entry.
    pub fn apply(&mut self, request: Request, moment: Moment, events: &mut Vec<Event>) -> Outcome {
        (self.work_left, self.compares_left) = (WORK_PER_ENTRY, COMPARES_PER_ENTRY);
        self.apply_next(request, None, moment, events, &mut Effects::default())
    }

    fn apply_next(
        &mut self,
        request: Request,
        conditions: Option<&Conditions>,
        moment: Moment,
        events: &mut Vec<Event>,
        effects: &mut Effects,
    ) -> Outcome {
        self.time_ms = self.time_ms.max(moment.time_ms);
        self.highest_term = self.highest_term.max(moment.term);
        self.keys.clear_expired(self.time_ms);
        self.nonces.clear_expired(self.time_ms);
        self.tree.revisions.begin();
        self.end_lock_delays(events);
        self.clear_orphaned_delays();
        let is_revoked = conditions.and_then(|own| own.token).is_some_and(|token| self.is_revoked(&token));
        let outcome = match request {
            Request { identity: Identity::Anonymous, command: Command::Keyspace(call) } => {
                self.call_keyspace(*call, &Principal::anonymous(), is_revoked, effects)
            }
            Request {
                identity: Identity::Known { principal, key: None },
                command: Command::Keyspace(call),
            } => self.call_keyspace(*call, &principal, is_revoked, effects),
            request if MirrorCommand::is_in(&request.command) => match is_revoked {
                true => Err(Failure::TokenRevoked.into()),
                false => self.apply_to_mirror(request, events, effects),
            },
            request => self.answer(request, conditions, events),
        };
        self.locks.merge_wanted(events);
        if self.version >= 2 { outcome } else { outcome.map_err(Refusal::with_text) }
    }

    /// Executes a request, or finds the answer that its first copy got.
    fn answer(
        &mut self,
        request: Request,
        conditions: Option<&Conditions>,
        events: &mut Vec<Event>,
    ) -> Outcome {
        if let Command::RaiseVersion(raise) = request.command
            && let Some(history) = raise.history_in(&request.identity)
        {
            return raise.apply_with_history(history, self);
        }
        if self.apply_capacity(&request) {
            return Ok(Answer::Done);
        }
        check_sender(&request)?;
        match request.identity {
            Identity::Anonymous => self.perform(
                request.command,
                conditions,
                &Caller::sessionless(Principal::anonymous()),
                events,
            ),
            Identity::Session { session, number, confirmed } => {
                self.perform_numbered(session, number, confirmed, request.command, conditions, events)
            }
            Identity::Key(key) => self.perform_keyed(
                key,
                request.command,
                conditions,
                &Caller::sessionless(Principal::anonymous()),
                events,
            ),
            Identity::Known { principal, key: None } => {
                self.perform(request.command, conditions, &Caller::sessionless(principal), events)
            }
            Identity::Known { principal, key: Some(key) } => {
                self.perform_keyed(key, request.command, conditions, &Caller::sessionless(principal), events)
            }
        }
    }

    /// Executes a command of a session, unless it is a copy of an earlier one (guarantee S-6). A refusal for lack of
    /// room is not kept, so that the same number succeeds once there is room.
    fn perform_numbered(
        &mut self,
        session: SessionId,
        number: u64,
        confirmed: u64,
        command: Command,
        conditions: Option<&Conditions>,
        events: &mut Vec<Event>,
    ) -> Outcome {
        if let Some(outcome) = self.sessions.admit(session, number, confirmed, self.version)? {
            return outcome;
        }
        let caller = Caller::new(Some(session), self.principal_of(session)?);
        if let Some(step) = conditions.and_then(|conditions| conditions.step) {
            self.take_step(session, number, step, &caller.principal)?;
        }
        let outcome = self.perform(command, conditions, &caller, events);
        if !is_overload(&outcome) {
            self.sessions.keep_answer(session, number, self.to_keep(&outcome));
        }
        outcome
    }

    /// Executes a command with a key, unless it is a copy of an earlier one (guarantee S-6). A refusal for lack of room
    /// is not kept, so that the same key succeeds once there is room.
    fn perform_keyed(
        &mut self,
        key: Vec<u8>,
        command: Command,
        conditions: Option<&Conditions>,
        caller: &Caller,
        events: &mut Vec<Event>,
    ) -> Outcome {
        let (now_ms, opens) = (self.time_ms, matches!(command, Command::OpenSession(_)));
        let version = self.version;
        if let Some(outcome) = self.keys_for(opens).admit(&key, &caller.principal, now_ms, version)? {
            return outcome;
        }
        let outcome = self.perform(command, conditions, caller, events);
        if !is_overload(&outcome) {
            let owner = if version >= 2 { caller.principal.clone() } else { Principal::anonymous() };
            let kept = self.to_keep(&outcome);
            self.keys_for(opens).keep_answer(key, owner, now_ms, kept);
        }
        outcome
    }

    /// The part of an outcome that is kept for copies of the command.
    fn to_keep(&self, outcome: &Outcome) -> Outcome {
        match planted::rules(self.version) {
            1 => outcome.clone().map_err(Refusal::with_text),
            _ => kept::abridged(outcome),
        }
    }

    /// The table for the key of a command. Session openings have their own, so that other keys cannot keep sessions
    /// out.
    fn keys_for(&mut self, opens: bool) -> &mut Keys {
        if opens { &mut self.nonces } else { &mut self.keys }
    }

    fn perform(
        &mut self,
        command: Command,
        conditions: Option<&Conditions>,
        caller: &Caller,
        events: &mut Vec<Event>,
    ) -> Outcome {
        if let Some(conditions) = conditions {
            self.check_conditions(conditions, &command, caller)?;
        }
        self.check_ownership(&command, caller.session().ok())?;
        match command {
            Command::Txn(command) => command.apply(self, caller, events),
            Command::SetContents(set) if set.path.as_str() == crate::MAP_PATH => {
                self.write_map(set, &caller.principal, events)
            }
            command => self.carry_out(command, caller, events),
        }
    }

    /// Executes any command but a transaction.
    pub(crate) fn carry_out(
        &mut self,
        command: Command,
        caller: &Caller,
        events: &mut Vec<Event>,
    ) -> Outcome {
        self.permissions_of_command(&caller.principal).permit_command(&command)?;
        if self.work_left == 0 {
            self.check_work(self.missing_ancestors(&command))?;
        }
        let instances = self.tree.instances;
        let outcome = self.dispatch(command, caller, events);
        self.count_work((self.tree.instances - instances) as usize);
        outcome.map_err(|refusal| self.permissions_of_command(&caller.principal).redacted(refusal))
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

    fn dispatch(&mut self, command: Command, caller: &Caller, events: &mut Vec<Event>) -> Outcome {
        match command {
            Command::OpenSession(command) => command.apply(self, &caller.principal),
            Command::EndSession(command) => command.apply(self, events),
            Command::ExpireSession(command) => command.apply(self, events),
            Command::SetContents(command) => command.apply(&mut self.tree, events),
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
            Command::Acquire(command) => command.apply(self, caller.session()?, events),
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
        }
    }
}

fn is_overload(outcome: &Outcome) -> bool {
    matches!(outcome, Err(refusal) if refusal.is_overload())
}
