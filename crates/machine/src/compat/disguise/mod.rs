//! How cell versions 5 and 6 fit new commands, replies, failures and state into older forms.
//!
//! Logs and snapshots contain these encodings, so they never change (docs/formats.md). No other module knows them. Later
//! versions need none: they have [tagged](crate::encoding::tagged) commands, [responses](crate::results::response) and additions to snapshots.
//! The released API still has only the older forms, so it gets these too.

use bytes::Bytes;

use crate::cells::map::{CellMap, MAP_PATH};
use crate::command::map_change::WriteMap;
use crate::command::raise_version::NameHistory;
use crate::command::{Command, OpenNode, RaiseVersion, Request, SetCapacity, SetContents};
use crate::keyspace::link::{Link, Phase};
use crate::mirror::{MalformedMirror, MirrorCommand, OVERTAKEN};
use crate::names::id::HandleId;
use crate::names::path::Path;
use crate::op::Op;
use crate::results::notice::Cause;
use crate::results::outcome::{Answer, Outcome, Refusal};
use crate::results::rejection::Rejection;
use crate::results::reply::{MirrorEnd, Opened, Renewal, Reply};
use crate::results::response::Response;
use crate::rules::HISTORY_VERSION;
use crate::sessions::session::Identity;

// Commands travel as writes to internal names, or in the idempotency key of a command that only the leader sends.

const MIRROR_PATH: &str = "/ls/mirror";
const NO_CAPACITY: u64 = u64::MAX;

impl CellMap {
    /// The command that replaces the map, if it has this generation. It needs [`HISTORY_VERSION`].
    pub fn write(text: Bytes, generation: u64) -> Command {
        write_to(MAP_PATH, text, Some(generation))
    }
}

impl From<MirrorCommand> for Command {
    fn from(command: MirrorCommand) -> Command {
        write_to(MIRROR_PATH, command.encode(), None)
    }
}

impl Request {
    /// The request with which a leader sets or removes the [capacity](crate::State::capacity). It is refused before
    /// [`HISTORY_VERSION`].
    #[doc(hidden)]
    pub fn set_capacity(bytes: Option<u64>) -> Request {
        Request { identity: key_of(bytes.unwrap_or(NO_CAPACITY)), command: Command::PassTime }
    }
}

impl RaiseVersion {
    /// The identity with which the leader sends this command. `random` is not 0.
    #[doc(hidden)]
    pub fn identity(self, random: u64) -> Identity {
        if self.to >= HISTORY_VERSION { key_of(random) } else { Identity::Anonymous }
    }
}

fn write_to(path: &str, contents: Bytes, if_generation: Option<u64>) -> Command {
    Command::SetContents(SetContents { path: Path::internal(path), contents, if_generation, parents: false })
}

fn key_of(number: u64) -> Identity {
    Identity::Key(number.to_le_bytes().to_vec())
}

fn number_in(identity: &Identity) -> Option<u64> {
    let Identity::Key(key) = identity else { return None };
    key.as_array().copied().map(u64::from_le_bytes)
}

impl Request {
    /// What the request asks for.
    pub(crate) fn op(&self) -> Op<&Command> {
        disguised(&self.identity, &self.command).unwrap_or(Op::Plain(&self.command))
    }

    /// The real sender of the request, and what it asks for.
    pub(crate) fn into_op(self) -> (Identity, Op) {
        let Request { identity, command } = self;
        let Some(op) = disguised(&identity, &command) else { return (identity, Op::Plain(command)) };
        let sender = match op {
            // No answer is kept, because the position of the mirror reveals a duplicate.
            Op::Mirror(_) | Op::MalformedMirror(_) => match identity {
                Identity::Known { principal, .. } => Identity::Known { principal, key: None },
                Identity::Anonymous | Identity::Key(_) | Identity::Session { .. } => Identity::Anonymous,
            },
            // The key was an argument.
            Op::SetCapacity(_) | Op::NameHistory(_) => Identity::Anonymous,
            _ => identity,
        };
        (sender, op)
    }
}

/// Whether this is a command of [`CellMap::write`].
pub fn writes_map(command: &Command) -> bool {
    matches!(disguised::<()>(&Identity::Anonymous, command), Some(Op::WriteMap(_)))
}

/// This ignores the cell version, which may rise after a request was examined and before it is applied.
fn disguised<C>(identity: &Identity, command: &Command) -> Option<Op<C>> {
    match command {
        Command::SetContents(set) if set.path.as_str() == MAP_PATH => {
            Some(Op::WriteMap(Box::new(WriteMap {
                text: set.contents.clone(),
                if_generation: set.if_generation,
            })))
        }
        Command::SetContents(set) if set.path.as_str() == MIRROR_PATH => {
            Some(match MirrorCommand::decode(&set.contents) {
                Some(command) => Op::Mirror(Box::new(command)),
                None => Op::MalformedMirror(Box::new(MalformedMirror)),
            })
        }
        Command::PassTime => {
            let bytes = number_in(identity)?;
            Some(Op::SetCapacity(Box::new(SetCapacity::decode((bytes != NO_CAPACITY).then_some(bytes)))))
        }
        Command::RaiseVersion(raise) if raise.to >= HISTORY_VERSION => {
            Some(Op::NameHistory(Box::new(NameHistory { raise: *raise, id: number_in(identity)? })))
        }
        _ => None,
    }
}

// The lowest bit of a capacity says that a disk sets it.

fn is_capacity_of_disk(capacity: u64) -> bool {
    capacity & 1 == 1
}

impl SetCapacity {
    /// The number that stands for it in older versions, and in what is sent to replicas that may have one.
    pub fn encode(self) -> Option<u64> {
        self.bytes.map(|bytes| bytes & !1 | u64::from(self.is_of_disk))
    }

    /// The meaning of such a number.
    pub fn decode(bytes: Option<u64>) -> SetCapacity {
        SetCapacity { bytes, is_of_disk: bytes.is_some_and(is_capacity_of_disk) }
    }
}

impl Link {
    /// A move that returns from a restart has a reason only if its standby had ended.
    pub(crate) fn was_alone(&self) -> bool {
        self.phase == Phase::Returning && self.why.is_some()
    }
}

/// No handle has these numbers. As [`OpenNode::within`] they ask for the lock, exclusive or shared.
const ACQUIRING: [HandleId; 2] = [HandleId(u64::MAX), HandleId(u64::MAX - 1)];

#[doc(hidden)]
impl OpenNode {
    /// Also acquires the lock if it is free, in the encoding of cell version 6.
    #[must_use]
    pub fn acquiring(self, shared: bool) -> OpenNode {
        OpenNode { within: self.within.or(Some(ACQUIRING[usize::from(shared)])), ..self }
    }

    /// Whether the lock is to be shared, if the command asks for it in that way.
    pub fn acquires(&self) -> Option<bool> {
        ACQUIRING.iter().position(|mark| self.within == Some(*mark)).map(|index| index == 1)
    }
}

/// A response in the released form.
pub fn released(response: Response) -> Outcome {
    response.map(Answer::from).map_err(Refusal::from)
}

/// Finds the meaning of a response that an older cell version or the released API may have disguised.
pub fn revealed(response: Response) -> Response {
    match response {
        Ok(Reply::Plain(answer)) => {
            Ok(opened_and_acquired(&answer).map_or(Reply::Plain(answer), Reply::Opened))
        }
        Err(Rejection::Plain(refusal)) => Err(Rejection::of_released(refusal)),
        newer => newer,
    }
}

// An opening that has acquired the lock travels as a transaction. Other replies travel as the value of a counter, and only the
// sender of the command can tell them apart.

impl From<Reply> for Answer {
    fn from(reply: Reply) -> Answer {
        match reply {
            Reply::Plain(answer) => answer,
            Reply::LeaseRenewed(Renewal { ttl, revision }) => {
                Answer::Counter { value: ttl, revision: revision.unsigned_abs() }
            }
            Reply::MirrorEnded(MirrorEnd { deleted, revision }) => {
                Answer::Counter { value: deleted.cast_signed(), revision }
            }
            Reply::Opened(Opened { handle, instance, created, acquired, .. }) => {
                let opened = Answer::NodeOpened { handle, instance, created };
                let Some((generation, shared)) = acquired else { return opened };
                Answer::Txn { held: true, answers: vec![opened, Answer::LockAcquired { generation, shared }] }
            }
            Reply::Withheld { waiters, .. } => Answer::LockWaiting { waiters },
            Reply::ConsulRenewal { .. } => Answer::Done,
        }
    }
}

fn opened_and_acquired(answer: &Answer) -> Option<Opened> {
    let Answer::Txn { answers, .. } = answer else { return None };
    let [Answer::NodeOpened { handle, instance, created }, Answer::LockAcquired { generation, shared }] =
        answers[..]
    else {
        return None;
    };
    Some(Opened { handle, instance, created, acquired: Some((generation, shared)), has_moved: false })
}

impl Renewal {
    /// Reads the reply to a keyspace call; `None` unless the call renewed a lease.
    pub fn of(reply: &Reply) -> Option<Renewal> {
        match *reply {
            Reply::LeaseRenewed(renewal) => Some(renewal),
            Reply::Plain(Answer::Counter { value, revision }) => {
                Some(Renewal { ttl: value, revision: revision.cast_signed() })
            }
            _ => None,
        }
    }
}

impl MirrorEnd {
    /// Reads the reply to a [`MirrorCommand`]; `None` unless the command promoted or removed the mirror.
    pub fn of(reply: &Reply) -> Option<MirrorEnd> {
        match *reply {
            Reply::MirrorEnded(end) => Some(end),
            Reply::Plain(Answer::Counter { value, revision }) => {
                Some(MirrorEnd { deleted: value.unsigned_abs(), revision })
            }
            _ => None,
        }
    }
}

// Rejections travel as the text of an invalid argument.

/// What a [`Refusal`] can stand for. New reasons go into [`Rejection`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Failure {
    /// See [`Rejection::WrongCell`].
    WrongCell {
        /// Who owns the path, and what to do.
        why: String,
    },
    /// See [`Rejection::TokenRevoked`].
    TokenRevoked,
    /// See [`Rejection::MirrorOvertaken`].
    MirrorOvertaken,
    /// A refusal that means what its variant says.
    Plain(Refusal),
}

/// The beginning of the [`Refusal::InvalidArgument`] for a path that a cell does not own.
pub const WRONG_CELL: &str = "wrong cell: ";
/// The text of the [`Refusal::InvalidArgument`] for a request whose token was revoked.
pub const TOKEN_REVOKED: &str = "the token was revoked; ask for a new one";

impl From<Rejection> for Refusal {
    fn from(failure: Rejection) -> Refusal {
        match failure {
            Rejection::WrongCell { why } => Refusal::invalid(format!("{WRONG_CELL}{why}")),
            Rejection::TokenRevoked => Refusal::invalid(TOKEN_REVOKED),
            Rejection::MirrorOvertaken => Refusal::invalid(OVERTAKEN),
            Rejection::Withheld { path, waiters, notice } => match &notice.embargo.cause {
                Cause::FailOver(cell) => Refusal::invalid(format!(
                    "the cell {cell} has taken over {}, and grants its locks; use that cell, or run `bramah cell resume` here",
                    notice.embargo.scope
                )),
                _ => Refusal::LockHeld { path, holders: 0, waiters },
            },
            Rejection::Plain(refusal) => refusal,
        }
    }
}

/// A transaction gets these failures as a whole, before its first operation, so none is inside a `TxnRefused`.
impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Failure {
        let Refusal::InvalidArgument { why } = &refusal else { return Failure::Plain(refusal) };
        match (why.as_str(), why.strip_prefix(WRONG_CELL)) {
            (_, Some(why)) => Failure::WrongCell { why: why.to_owned() },
            (TOKEN_REVOKED, _) => Failure::TokenRevoked,
            (OVERTAKEN, _) => Failure::MirrorOvertaken,
            _ => Failure::Plain(refusal),
        }
    }
}

impl From<&Refusal> for Failure {
    fn from(refusal: &Refusal) -> Failure {
        refusal.clone().into()
    }
}

impl From<Failure> for Refusal {
    fn from(failure: Failure) -> Refusal {
        Rejection::from(failure).into()
    }
}

impl From<Failure> for Rejection {
    fn from(failure: Failure) -> Rejection {
        match failure {
            Failure::WrongCell { why } => Rejection::WrongCell { why },
            Failure::TokenRevoked => Rejection::TokenRevoked,
            Failure::MirrorOvertaken => Rejection::MirrorOvertaken,
            Failure::Plain(refusal) => Rejection::Plain(refusal),
        }
    }
}

impl Rejection {
    /// The meaning of a refusal that may be a disguise.
    pub fn of_released(refusal: Refusal) -> Rejection {
        Failure::from(refusal).into()
    }
}

#[cfg(test)]
mod tests;
