//! The records of Consul's table, which follow the additions if one of those announces it.
//!
//! ```text
//! record   the head: revisions and floors
//! tables   keys, lock-delays, sessions, stamps, attachments and senders: each its length, and its rows in their order
//! ```

use std::io::{self, Read, Write};
use std::sync::Arc;

use imbl::OrdMap;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::SnapshotError;
use super::outdated::Outdated;
use super::records::{RecordReader, RecordWriter, check_order};
use crate::consul::Table;

pub(super) fn write(table: &Table, records: &mut RecordWriter<'_, impl Write>) -> io::Result<()> {
    let Table { revision, keys, sessions, stamps, attachments, senders, .. } = table;
    records.record(&[*revision, keys.floor, sessions.changed, stamps.floor, stamps.acls, senders.calls])?;
    write_rows(&keys.rows, records)?;
    write_rows(&keys.delays, records)?;
    write_rows(&sessions.by_id, records)?;
    write_rows(&stamps.by_subject, records)?;
    write_rows(attachments, records)?;
    write_rows(&senders.by_id, records)
}

fn write_rows<K: Serialize + Ord, V: Serialize>(
    rows: &OrdMap<K, V>,
    records: &mut RecordWriter<'_, impl Write>,
) -> io::Result<()> {
    records.record(&(rows.len() as u64))?;
    rows.iter().try_for_each(|row| records.record(&row))
}

pub(super) fn read(
    records: &mut RecordReader<'_, impl Read>,
    outdated: &mut Outdated<'_>,
) -> Result<Table, SnapshotError> {
    let mut table = Table::default();
    let Table { revision, keys, sessions, stamps, senders, .. } = &mut table;
    [*revision, keys.floor, sessions.changed, stamps.floor, stamps.acls, senders.calls] =
        records.record::<[u64; 6]>("the head of Consul's table", 0)?;
    try_read_rows(records, "Consul's key", |key: Arc<str>, row| {
        outdated.share_row(&key, row).map(|row| keys.set(key, row))
    })?;
    read_rows(records, "Consul's lock-delay", |key, until_ms| keys.delay(key, until_ms))?;
    read_rows(records, "Consul's session", |id, session| sessions.insert(id, session))?;
    read_rows(records, "stamp", |subject, revision| stamps.set(subject, revision))?;
    read_rows(records, "attachment", |file, attachment| table.attach(file, attachment))?;
    read_rows(records, "Consul's sender", |id, sender| _ = table.senders.by_id.insert(id, sender))?;
    Ok(table)
}

fn read_rows<K: DeserializeOwned + Ord + Clone, V: DeserializeOwned>(
    records: &mut RecordReader<'_, impl Read>,
    what: &'static str,
    mut add: impl FnMut(K, V),
) -> Result<(), SnapshotError> {
    try_read_rows(records, what, |key, value| {
        add(key, value);
        Ok(())
    })
}

fn try_read_rows<K: DeserializeOwned + Ord + Clone, V: DeserializeOwned>(
    records: &mut RecordReader<'_, impl Read>,
    what: &'static str,
    mut add: impl FnMut(K, V) -> io::Result<()>,
) -> Result<(), SnapshotError> {
    let mut last = None;
    for index in 0..records.record(what, 0)? {
        let (key, value): (K, V) = records.record(what, index)?;
        check_order(what, index, last.replace(key.clone()).is_none_or(|last| last < key))?;
        add(key, value)?;
    }
    Ok(())
}
