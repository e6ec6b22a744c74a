//! How cell version 5 fits new commands, replies and failures into the released enums, which cannot grow.
//!
//! Logs and snapshots contain these encodings, so they never change (docs/formats.md). No other module knows them.
//! Commands of later versions need no disguise: they are [tagged](crate::tagged).

use bytes::Bytes;

use crate::failure::Failure;
use crate::map_change::WriteMap;
use crate::mirror::{MirrorCommand, OVERTAKEN};
use crate::op::Op;
use crate::reply::{MirrorEnd, Renewal, Reply};
use crate::{
    Answer, CellMap, Command, HISTORY_VERSION, Identity, MAP_PATH, Outcome, Path, RaiseVersion, Refusal,
    Request, SessionId, SetContents,
};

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
            Op::Plain(_)
            | Op::WriteMap(_)
            | Op::RevokeSession(_)
            | Op::RecordLapses(_)
            | Op::BeginTimeline(_)
            | Op::SetSpare(_)
            | Op::NoteProgress(_)
            | Op::Move(_)
            | Op::LiftFence(_) => identity,
            // No answer is kept, because the position of the mirror reveals a duplicate.
            Op::Mirror(_) | Op::MalformedMirror => match identity {
                Identity::Known { principal, .. } => Identity::Known { principal, key: None },
                Identity::Anonymous | Identity::Key(_) | Identity::Session { .. } => Identity::Anonymous,
            },
            // The key was an argument.
            Op::SetCapacity(_) | Op::NameHistory { .. } => Identity::Anonymous,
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
            Some(Op::WriteMap(WriteMap { text: set.contents.clone(), if_generation: set.if_generation }))
        }
        Command::SetContents(set) if set.path.as_str() == MIRROR_PATH => {
            Some(MirrorCommand::decode(&set.contents).map(Box::new).map_or(Op::MalformedMirror, Op::Mirror))
        }
        Command::PassTime => {
            let bytes = number_in(identity)?;
            Some(Op::SetCapacity((bytes != NO_CAPACITY).then_some(bytes)))
        }
        Command::RaiseVersion(raise) if raise.to >= HISTORY_VERSION => {
            Some(Op::NameHistory { raise: *raise, id: number_in(identity)? })
        }
        _ => None,
    }
}

// Replies travel as the value of a counter. Only the sender of the command can tell them apart.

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
        }
    }
}

impl Renewal {
    /// Reads the answer to a keyspace call; `None` unless the call renewed a lease.
    pub fn of(answer: &Answer) -> Option<Renewal> {
        let Answer::Counter { value, revision } = *answer else { return None };
        Some(Renewal { ttl: value, revision: revision.cast_signed() })
    }
}

impl MirrorEnd {
    /// Reads the answer to a [`MirrorCommand`]; `None` unless the command promoted or removed the mirror.
    pub fn of(answer: &Answer) -> Option<MirrorEnd> {
        let Answer::Counter { value, revision } = *answer else { return None };
        Some(MirrorEnd { deleted: value.unsigned_abs(), revision })
    }
}

// The number of a session's last step is kept like the answer for an idempotency key.

/// Callers cannot choose this prefix.
pub(crate) fn step_key(session: SessionId, subject: u64) -> Vec<u8> {
    [&b"step:"[..], &session.0.to_le_bytes(), &subject.to_le_bytes()].concat()
}

pub(crate) fn encode_step(number: u64) -> Outcome {
    Ok(Answer::Deleted { revision: number })
}

pub(crate) fn decode_step(kept: &Outcome) -> Option<u64> {
    let Ok(Answer::Deleted { revision: number }) = kept else { return None };
    Some(*number)
}

// Failures travel as the text of an invalid argument.

/// The beginning of the [`Refusal::InvalidArgument`] for a path that a cell does not own.
pub const WRONG_CELL: &str = "wrong cell: ";
/// The text of the [`Refusal::InvalidArgument`] for a request whose token was revoked.
pub const TOKEN_REVOKED: &str = "the token was revoked; ask for a new one";

impl From<Failure> for Refusal {
    fn from(failure: Failure) -> Refusal {
        match failure {
            Failure::WrongCell { why } => Refusal::invalid(format!("{WRONG_CELL}{why}")),
            Failure::TokenRevoked => Refusal::invalid(TOKEN_REVOKED),
            Failure::MirrorOvertaken => Refusal::invalid(OVERTAKEN),
            Failure::Plain(refusal) => refusal,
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

#[cfg(test)]
mod tests;
