//! The body of a snapshot: the state, and behind it the members that are gone. `docs/formats.md` describes
//! the bytes.

use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Arc;

use bramah_machine::{SnapshotError, State};

use super::state_machine::{AppliedState, ReadmittedMembers, Removed, StateMachine, check_version};
use crate::consensus::ReplicaId;
use crate::memory::Gauge;
use crate::storage::snapshots::{Meta, SnapshotFile};

/// Begins the list of removed members: their count, then their numbers. Written only if there are any.
const REMOVED_MAGIC: &[u8; 8] = b"bramgone";

/// Begins the list of members that are away: a length, then their numbers and addresses. Written only if
/// there are any.
const AWAY_MAGIC: &[u8; 8] = b"bramaway";

/// The most removed members that are read: a damaged count must not make this replica ask for much memory.
const MAX_REMOVED: u32 = 1 << 20;

/// The most bytes of members that are away, for the same reason.
const MAX_AWAY_BYTES: u32 = 1 << 16;

/// A start measures its memory whenever it has loaded this much. Small nodes take ten times their size in a file.
pub(super) const GAUGE_BYTES: u64 = 1 << 20;

/// Writes the body of a snapshot.
pub(super) fn write(applied: &AppliedState, body: &mut impl Write) -> io::Result<()> {
    applied.state.write_snapshot(body)?;
    write_gone(&applied.removed, &applied.away, body)
}

/// Reads a whole snapshot file, if this program knows the version of its state. The result shares memory with the state
/// that it will replace, and the error is [`io::ErrorKind::OutOfMemory`] if the two do not fit side by side.
pub(super) fn read(
    file: &SnapshotFile,
    newest_version: u32,
    replaced: Option<&StateMachine>,
) -> io::Result<AppliedState> {
    let room = replaced.map_or(Room::Bytes(u64::MAX), Room::Beside);
    file.read_body(|body| decode(body, file.path(), file.meta(), newest_version, room))
}

/// The same at a start. It gives up before the kernel would kill the process.
pub(super) fn read_within(
    file: &SnapshotFile,
    newest_version: u32,
    gauge: &Gauge,
) -> io::Result<AppliedState> {
    if file.body_bytes() > gauge().hard_limit {
        return Err(io::ErrorKind::OutOfMemory.into());
    }
    file.read_body(|body| {
        let body = &mut Gauged { body, gauge, unchecked: 0 };
        decode(body, file.path(), file.meta(), newest_version, Room::Bytes(u64::MAX))
    })
}

struct Gauged<'a> {
    body: &'a mut dyn Read,
    gauge: &'a Gauge,
    unchecked: u64,
}

impl Read for Gauged<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.unchecked >= GAUGE_BYTES {
            if (self.gauge)().is_exhausted() {
                return Err(io::ErrorKind::OutOfMemory.into());
            }
            self.unchecked = 0;
        }
        self.body.read(buffer).inspect(|read| self.unchecked += *read as u64)
    }
}

/// How much memory a decoded state may take.
#[derive(Clone, Copy)]
pub(super) enum Room<'a> {
    Bytes(u64),
    /// What the state of this machine leaves. That state is shrunk, so no entry may be applied to it any more.
    Beside(&'a StateMachine),
}

/// Reads the body of the file at `path`.
pub(super) fn decode(
    mut body: &mut dyn Read,
    path: &Path,
    meta: &Meta,
    newest_version: u32,
    room: Room<'_>,
) -> io::Result<AppliedState> {
    let damaged = |error: &dyn std::fmt::Display| {
        io::Error::new(io::ErrorKind::InvalidData, format!("snapshot {}: {error}", path.display()))
    };
    let state = match room {
        Room::Beside(machine) => {
            machine
                .view()
                .state
                .read_successor(body, machine.install_limit(), &mut |state| machine.shrink(state))
        }
        Room::Bytes(most) => State::default().read_successor(body, most, &mut drop),
    };
    let state = state.map_err(|error| match error {
        SnapshotError::Io(error) if error.kind() == io::ErrorKind::OutOfMemory => error,
        error => damaged(&error),
    })?;
    check_version(state.version(), newest_version)?;
    let (removed, away) = read_gone(&mut body).map_err(|error| damaged(&error))?;
    Ok(AppliedState {
        state,
        last: meta.last_log_id,
        membership: meta.last_membership.clone(),
        removed: Arc::new(removed),
        away: Arc::new(away),
        previous_leader: None,
        previous_term: Default::default(),
        is_shrunk: false,
    })
}

fn write_gone(removed: &Removed, away: &ReadmittedMembers, body: &mut impl Write) -> io::Result<()> {
    if !removed.is_empty() {
        body.write_all(REMOVED_MAGIC)?;
        body.write_all(&(removed.len() as u32).to_le_bytes())?;
        removed.iter().try_for_each(|id| body.write_all(&id.to_le_bytes()))?;
    }
    if !away.is_empty() {
        let away = postcard::to_stdvec(away).map_err(io::Error::other)?;
        body.write_all(AWAY_MAGIC)?;
        body.write_all(&(away.len() as u32).to_le_bytes())?;
        body.write_all(&away)?;
    }
    Ok(())
}

/// Reads to the end of the body. This is also the only way to learn that the end of the file is intact.
fn read_gone(body: &mut impl Read) -> io::Result<(Removed, ReadmittedMembers)> {
    let mut removed = Removed::new();
    let mut away = ReadmittedMembers::new();
    let mut magic = [0; 8];
    while body.read(&mut magic[..1])? != 0 {
        body.read_exact(&mut magic[1..])?;
        match &magic {
            REMOVED_MAGIC if removed.is_empty() && away.is_empty() => removed = read_removed(body)?,
            AWAY_MAGIC if away.is_empty() => away = read_away(body)?,
            _ => return Err(unreadable()),
        }
    }
    Ok((removed, away))
}

fn read_removed(body: &mut impl Read) -> io::Result<Removed> {
    let mut removed = Removed::new();
    let mut id = [0; 8];
    for _ in 0..read_u32(body, MAX_REMOVED)? {
        body.read_exact(&mut id)?;
        removed.insert(ReplicaId::from_le_bytes(id));
    }
    Ok(removed)
}

fn read_away(body: &mut impl Read) -> io::Result<ReadmittedMembers> {
    let mut bytes = vec![0; read_u32(body, MAX_AWAY_BYTES)? as usize];
    body.read_exact(&mut bytes)?;
    match postcard::take_from_bytes(&bytes) {
        Ok((away, [])) => Ok(away),
        _ => Err(unreadable()),
    }
}

fn read_u32(body: &mut impl Read, most: u32) -> io::Result<u32> {
    let mut number = [0; 4];
    body.read_exact(&mut number)?;
    Some(u32::from_le_bytes(number)).filter(|number| *number <= most).ok_or_else(unreadable)
}

fn unreadable() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the data after the state cannot be read")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::Member;

    /// Guarantee G-7: a snapshot remembers who was removed and who is away; one of a cell without such looks
    /// as it always did.
    #[test]
    fn members_that_are_gone_stand_behind_the_state() {
        let mut bytes = Vec::new();
        write_gone(&Removed::new(), &ReadmittedMembers::new(), &mut bytes).expect("a Vec takes all");
        assert!(bytes.is_empty());
        let member = Member { peer_address: "a:1".to_owned(), client_address: "b:1".to_owned() };
        for (removed, away) in [
            (Removed::new(), ReadmittedMembers::new()),
            (Removed::from([2, 9]), ReadmittedMembers::new()),
            (Removed::new(), ReadmittedMembers::from([(4, member.clone())])),
            (Removed::from([2, 9]), ReadmittedMembers::from([(4, member)])),
        ] {
            let mut bytes = Vec::new();
            write_gone(&removed, &away, &mut bytes).expect("a Vec takes all");
            assert_eq!(read_gone(&mut &*bytes).expect("it is whole"), (removed, away));
            let Some(last) = bytes.len().checked_sub(1) else { continue };
            assert!(read_gone(&mut &bytes[..last]).is_err());
            bytes[0] ^= 1;
            assert!(read_gone(&mut &*bytes).is_err());
        }
    }
}
