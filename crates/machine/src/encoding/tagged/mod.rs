//! The encoding of the commands that cell version 6 and later add (docs/formats.md).
//!
//! ```text
//! identity   as in any request
//! marker     varint  25, the number after those of `Command`
//! tag        varint  which command follows
//! length     varint
//! arguments  postcard
//! ```

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::capacity::SetCapacity;
use crate::cells::timeline::BeginTimeline;
use crate::command::prefix_quota::SetPrefixQuota;
use crate::command::{RecordLapses, RemoveUnusedService, RevokeSession, SetSpare};
use crate::consul;
use crate::mirror::NoteProgress;
use crate::op::Op;
use crate::sessions::session::Identity;
use crate::state::{LiftFence, Move, NoteMembers};

/// It takes the place of the number of a plain command.
pub(crate) const MARKER: u32 = 25;

/// The arguments of a tagged command.
pub trait Tagged: Serialize + DeserializeOwned {
    /// The number of the command in the log. It is never changed, and never used for another command.
    const TAG: u32;
}

impl Tagged for RevokeSession {
    const TAG: u32 = 1;
}

impl Tagged for RecordLapses {
    const TAG: u32 = 2;
}

impl Tagged for BeginTimeline {
    const TAG: u32 = 3;
}

impl Tagged for SetSpare {
    const TAG: u32 = 4;
}

impl Tagged for LiftFence {
    const TAG: u32 = 5;
}

impl Tagged for NoteProgress {
    const TAG: u32 = 6;
}

impl Tagged for Move {
    const TAG: u32 = 7;
}

impl Tagged for SetCapacity {
    const TAG: u32 = 8;
}

impl Tagged for NoteMembers {
    const TAG: u32 = 9;
}

impl Tagged for consul::Call {
    const TAG: u32 = 10;
}

impl Tagged for SetPrefixQuota {
    const TAG: u32 = 11;
}

impl Tagged for RemoveUnusedService {
    const TAG: u32 = 12;
}

type Decoder = fn(&[u8]) -> Result<Op, String>;

/// The commands that this binary knows. Each row is `(T::TAG, |bytes| arguments(bytes).map(Op::…))`.
const COMMANDS: &[(u32, Decoder)] = &[
    (RevokeSession::TAG, |bytes| arguments(bytes).map(Op::RevokeSession)),
    (RecordLapses::TAG, |bytes| arguments(bytes).map(Op::RecordLapses)),
    (BeginTimeline::TAG, |bytes| arguments(bytes).map(Op::BeginTimeline)),
    (SetSpare::TAG, |bytes| arguments(bytes).map(Op::SetSpare)),
    (LiftFence::TAG, |bytes| arguments(bytes).map(Op::LiftFence)),
    (NoteProgress::TAG, |bytes| arguments(bytes).map(|note| Op::NoteProgress(Box::new(note)))),
    (Move::TAG, |bytes| arguments(bytes).map(|step| Op::Move(Box::new(step)))),
    (SetCapacity::TAG, |bytes| arguments(bytes).map(Op::SetCapacity)),
    (NoteMembers::TAG, |bytes| arguments(bytes).map(Op::NoteMembers)),
    (consul::Call::TAG, |bytes| arguments(bytes).map(|call| Op::Consul(Box::new(call)))),
    (SetPrefixQuota::TAG, |bytes| arguments(bytes).map(|set| Op::SetPrefixQuota(Box::new(set)))),
    (RemoveUnusedService::TAG, |bytes| arguments(bytes).map(Op::RemoveUnusedService)),
    #[cfg(test)]
    (tests::Probe::TAG, |bytes| {
        arguments(bytes).map(|tests::Probe(it)| Op::SetCapacity(SetCapacity::decode(it)))
    }),
];

fn decoder(tag: u32) -> Result<Decoder, String> {
    let row = COMMANDS.iter().find(|(known, _)| *known == tag);
    row.map(|(_, decoder)| *decoder).ok_or_else(|| format!("this binary has no command with the tag {tag}"))
}

fn arguments<T: Tagged>(bytes: &[u8]) -> Result<T, String> {
    match postcard::take_from_bytes(bytes).map_err(|error| error.to_string())? {
        (arguments, []) => Ok(arguments),
        (_, rest) => Err(format!("{} bytes follow the arguments of the command {}", rest.len(), T::TAG)),
    }
}

/// Refuses a command that is not in [`COMMANDS`], because it would stop every replica.
pub(crate) fn encode<T: Tagged>(identity: &Identity, command: &T) -> Result<Vec<u8>, String> {
    decoder(T::TAG)?;
    let arguments = postcard::to_stdvec(command).map_err(|error| error.to_string())?;
    postcard::to_stdvec(&(identity, MARKER, T::TAG, arguments)).map_err(|error| error.to_string())
}

/// Whether a command may be as large as a call of the keyspace.
pub(crate) fn is_large<T: Tagged>(_: &T) -> bool {
    [Move::TAG, consul::Call::TAG].contains(&T::TAG)
}

/// The sender of an encoded request and the bytes of its command, if that is tagged.
pub(crate) fn split(request: &[u8]) -> Option<(Identity, &[u8])> {
    match postcard::take_from_bytes(request) {
        Ok(((identity, MARKER), command)) => Some((identity, command)),
        _ => None,
    }
}

/// The arguments of an encoded request, if it is this command without a sender, as a leader proposes it.
pub(crate) fn of_leader<T: Tagged>(request: &[u8]) -> Option<T> {
    // `Identity::Anonymous` is the first variant. Testing its byte spares decoding the senders of all other requests.
    let ((marker, tag), rest) = postcard::take_from_bytes::<(u32, u32)>(request.strip_prefix(&[0])?).ok()?;
    if (marker, tag) != (MARKER, T::TAG) {
        return None;
    }
    arguments(postcard::from_bytes(rest).ok()?).ok()
}

/// Decodes a command that [`split`] found, and returns the bytes that follow it.
pub(crate) fn decode(command: &[u8]) -> Result<(Op, &[u8]), String> {
    let ((tag, arguments), rest) = postcard::take_from_bytes(command).map_err(|error| error.to_string())?;
    Ok((decoder(tag)?(arguments)?, rest))
}

#[cfg(test)]
mod tests;
