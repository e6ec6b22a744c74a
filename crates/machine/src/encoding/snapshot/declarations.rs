//! The subtrees that sessions may cache, in a snapshot: a record with the number of these sessions, and one for each.

use std::io::{self, Read, Write};

use super::SnapshotError;
use super::records::{RecordReader, RecordWriter, check, check_order};
use crate::names::id::SessionId;
use crate::names::path::Path;
use crate::sessions::declarations::Declarations;

const WHAT: &str = "declaration of a cache";

pub(super) fn write(
    declarations: &Declarations,
    records: &mut RecordWriter<'_, impl Write>,
) -> io::Result<()> {
    records.record(&(declarations.by_session.len() as u64))?;
    declarations.by_session.iter().try_for_each(|(session, subtrees)| records.record(&(session, &**subtrees)))
}

pub(super) fn read(records: &mut RecordReader<'_, impl Read>) -> Result<Declarations, SnapshotError> {
    let mut declarations = Declarations::default();
    for index in 0..records.record::<u64>("the number of declarations", 0)? {
        let (session, subtrees): (SessionId, Vec<Path>) = records.record(WHAT, index)?;
        check_order(WHAT, index, declarations.by_session.get_max().is_none_or(|(last, _)| *last < session))?;
        let is_within_limits = subtrees.iter().all(|path| declarations.add(session, path.clone()).is_ok());
        let is_valid = is_within_limits && !subtrees.is_empty() && declarations.of(session) == subtrees;
        check(WHAT, index, is_valid, || "has subtrees that no session can have".to_owned())?;
    }
    Ok(declarations)
}
