//! The former holders of locks, in a snapshot: a record with their number, and one for each.

use std::io::{self, Read, Write};

use super::SnapshotError;
use super::records::{RecordReader, RecordWriter, check_order};
use crate::sessions::former_holders::FormerHolders;

pub(super) fn write(former: &FormerHolders, records: &mut RecordWriter<'_, impl Write>) -> io::Result<()> {
    records.record(&(former.by_handle.len() as u64))?;
    former.by_handle.iter().try_for_each(|(who, lost)| {
        let free_at_ms = former.by_path.get(&lost.path).map_or(0, |of_name| of_name.free_at_ms);
        records.record(&(who, lost, free_at_ms))
    })
}

pub(super) fn read(records: &mut RecordReader<'_, impl Read>) -> Result<FormerHolders, SnapshotError> {
    const WHAT: &str = "former holder";
    let mut former = FormerHolders::default();
    for index in 0..records.record("the number of former holders", 0)? {
        let (who, lost, free_at_ms) = records.record(WHAT, index)?;
        check_order(WHAT, index, former.by_handle.get_max().is_none_or(|(last, _)| *last < who))?;
        former.insert(who, lost, free_at_ms);
    }
    Ok(former)
}
