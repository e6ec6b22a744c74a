//! What a request asks for, however it is encoded.

use crate::capacity::SetCapacity;
use crate::cells::timeline::BeginTimeline;
use crate::command::map_change::WriteMap;
use crate::command::prefix_quota::SetPrefixQuota;
use crate::command::{Command, RaiseVersion, RecordLapses, RemoveUnusedService, RevokeSession, SetSpare};
use crate::consul;
use crate::mirror::{MirrorCommand, NoteProgress};
use crate::state::{LiftFence, Move, NoteMembers};

/// Everything that a request can ask for. Unlike the released [`Command`], this type can get more variants. Code that
/// decides something about a request matches on it without a wildcard, so the compiler asks about each new variant.
///
/// `C` is `Command` where the request is applied, and `&Command` where it is only examined. Neither copies it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Op<C = Command> {
    /// A command that means what its variant says.
    Plain(C),
    WriteMap(WriteMap),
    Mirror(Box<MirrorCommand>),
    /// A command for a mirror that cannot be decoded. Its entry is valid, so it must be refused like any other.
    MalformedMirror,
    SetCapacity(SetCapacity),
    /// Raises the version, and gives the cell's history this id unless it has one.
    NameHistory {
        raise: RaiseVersion,
        id: u64,
    },
    RevokeSession(RevokeSession),
    RecordLapses(RecordLapses),
    BeginTimeline(BeginTimeline),
    SetSpare(SetSpare),
    LiftFence(LiftFence),
    NoteProgress(Box<NoteProgress>),
    Move(Box<Move>),
    NoteMembers(NoteMembers),
    Consul(Box<consul::Call>),
    SetPrefixQuota(Box<SetPrefixQuota>),
    RemoveUnusedService(RemoveUnusedService),
}
