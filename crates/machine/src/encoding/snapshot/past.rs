//! What a snapshot keeps of a cell's past: a record with its history and its capacity, and from version 6 on one with the highest
//! lock generation of a deleted node, one with its timelines, and one with its spares.

use std::io::{self, Read, Write};

use super::SnapshotError;
use super::records::{RecordReader, RecordWriter};
use crate::cells::timeline::Timelines;
use crate::names::history::History;
use crate::rules::LAPSE_VERSION;
use crate::state::{Standby, State};
use crate::tree::Tree;

type Standbys = Vec<(u64, Standby)>;

pub(super) fn write(state: &State, records: &mut RecordWriter<'_, impl Write>) -> io::Result<()> {
    match state.capacity() {
        Some(capacity) => records.record(&(state.history, capacity))?,
        None => records.record(&state.history)?,
    }
    if state.version() >= LAPSE_VERSION {
        records.record(&state.tree.deleted_lock_generation.unwrap_or(0))?;
        records.record(&(state.timelines.begun.iter().collect::<Vec<_>>(), state.timelines.restart))?;
        records.record(&state.spares.iter().collect::<Vec<_>>())?;
    }
    Ok(())
}

pub(super) fn read(
    records: &mut RecordReader<'_, impl Read>,
    version: u32,
    tree: &mut Tree,
) -> Result<(History, Timelines, Standbys), SnapshotError> {
    const WHAT: &str = "the history";
    records.read(WHAT, 0)?;
    let (history, capacity) = match records.decode(WHAT, 0) {
        Ok((history, capacity)) => (history, Some(capacity)),
        Err(_) => (records.decode(WHAT, 0)?, None),
    };
    tree.quotas.capacity = capacity;
    if version < LAPSE_VERSION {
        return Ok((history, Timelines::default(), Vec::new()));
    }
    tree.deleted_lock_generation = Some(records.record("the lock generation", 0)?);
    let (begun, restart): (Vec<(u64, [u64; 2])>, _) = records.record("the timelines", 0)?;
    Ok((history, Timelines { begun: begun.into(), restart }, records.record("the spares", 0)?))
}
