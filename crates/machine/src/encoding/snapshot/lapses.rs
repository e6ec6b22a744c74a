//! The revoked sessions and the lapses of leases, in a snapshot: a record with both numbers, and one for each.

use std::io::{self, Read, Write};

use super::SnapshotError;
use super::records::{RecordReader, RecordWriter, check_order};
use crate::names::id::SessionId;
use crate::sessions::session::{Lapse, Sessions};

pub(super) fn write(sessions: &Sessions, records: &mut RecordWriter<'_, impl Write>) -> io::Result<()> {
    records.record(&(sessions.revoked.len() as u64, sessions.lapses.len() as u64))?;
    sessions.revoked.iter().try_for_each(|id| records.record(id))?;
    sessions.lapses.iter().try_for_each(|lapse| records.record(&lapse))
}

pub(super) fn read(
    records: &mut RecordReader<'_, impl Read>,
    sessions: &mut Sessions,
) -> Result<(), SnapshotError> {
    let (revoked, lapses): (u64, u64) = records.record("the numbers of revocations and lapses", 0)?;
    for index in 0..revoked {
        let id: SessionId = records.record("revocation", index)?;
        check_order("revocation", index, sessions.revoked.get_max().is_none_or(|last| *last < id))?;
        sessions.revoked.insert(id);
    }
    for index in 0..lapses {
        let (id, lapse): (SessionId, Lapse) = records.record("lapse", index)?;
        check_order("lapse", index, sessions.lapses.get_max().is_none_or(|(last, _)| *last < id))?;
        sessions.lapses.insert(id, lapse);
    }
    Ok(())
}
