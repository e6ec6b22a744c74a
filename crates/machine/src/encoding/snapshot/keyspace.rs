//! The records of the keyspace in a snapshot.
//!
//! ```text
//! record   the head: revisions, the key of tokens, an import under way, and the number of each kind of record
//! records  swept versions, in the order of their keys
//! records  the other versions, in the order of their revisions
//! records  leases, users, roles, alarms and senders, each in the order of their ids or names
//! ```

use std::io::{self, Read, Write};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::SnapshotError;
use super::outdated::Outdated;
use super::records::{RecordReader, RecordWriter, check_order};
use crate::keyspace::{Alarm, Error, Import, Keyspace, MAX_LARGE_CALL_BYTES, Sender, Totals};

/// A version has a few numbers more than the call that made it.
const MAX_RECORD_BYTES: usize = MAX_LARGE_CALL_BYTES + 128;

#[derive(Serialize, Deserialize)]
struct Head {
    totals: Totals,
    token_key: Option<[u8; 32]>,
    import: Option<Import>,
    calls: u64,
    swept: u64,
    unswept: u64,
    leases: u64,
    users: u64,
    roles: u64,
    alarms: u64,
    senders: u64,
}

pub(super) fn write(keyspace: &Keyspace, records: &mut RecordWriter<'_, impl Write>) -> io::Result<()> {
    let Keyspace { store, leases, auth, alarms, senders, import } = keyspace;
    records.allow(MAX_RECORD_BYTES);
    records.record(&Head {
        totals: keyspace.totals(),
        token_key: auth.token_key,
        import: *import,
        calls: senders.calls,
        swept: store.swept().count() as u64,
        unswept: store.unswept().len() as u64,
        leases: leases.count(),
        users: auth.users.len() as u64,
        roles: auth.roles.len() as u64,
        alarms: alarms.len() as u64,
        senders: senders.by_id.len() as u64,
    })?;
    store.swept().chain(store.unswept()).try_for_each(|version| records.record(version))?;
    leases.iter().try_for_each(|lease| records.record(&lease))?;
    auth.users().try_for_each(|user| records.record(&user))?;
    auth.roles().try_for_each(|role| records.record(&role))?;
    alarms.iter().try_for_each(|alarm| records.record(&(alarm, ())))?;
    senders.by_id.iter().try_for_each(|sender| records.record(&sender))
}

pub(super) fn read(
    records: &mut RecordReader<'_, impl Read>,
    outdated: &mut Outdated<'_>,
) -> Result<Keyspace, SnapshotError> {
    const HEAD: &str = "the head of the keyspace";
    let head: Head = records.record(HEAD, 0)?;
    records.allow(MAX_RECORD_BYTES);
    outdated.compact(head.totals.compacted);
    let mut keyspace = Keyspace { import: head.import, ..Keyspace::default() };
    let Keyspace { store, leases, auth, alarms, senders, .. } = &mut keyspace;
    (auth.token_key, senders.calls) = (head.token_key, head.calls);
    for index in 0..head.swept {
        let version = outdated.share_version(records.record("swept version", index)?)?;
        accept("swept version", index, store.restore_swept(version))?;
    }
    for index in 0..head.unswept {
        let version = outdated.share_version(records.record("version", index)?)?;
        accept("version", index, store.restore(version))?;
    }
    read_sorted(records, "lease", head.leases, |id, lease| leases.restore(id, lease))?;
    read_sorted(records, "user", head.users, |name, user| auth.add_user(name, user))?;
    read_sorted(records, "role", head.roles, |name, role| auth.add_role(name, role))?;
    read_sorted(records, "alarm", head.alarms, |alarm: Alarm, ()| {
        alarms.insert(alarm);
        Ok(())
    })?;
    read_sorted(records, "sender", head.senders, |id, sender: Sender| {
        senders.by_id.insert(id, sender);
        Ok(())
    })?;
    accept(HEAD, 0, keyspace.set_totals(head.totals))?;
    Ok(keyspace)
}

/// Reads pairs in the order of their first halves.
fn read_sorted<K: DeserializeOwned + Ord + Clone, V: DeserializeOwned>(
    records: &mut RecordReader<'_, impl Read>,
    what: &'static str,
    count: u64,
    mut add: impl FnMut(K, V) -> Result<(), Error>,
) -> Result<(), SnapshotError> {
    let mut last = None;
    for index in 0..count {
        let (key, value): (K, V) = records.record(what, index)?;
        check_order(what, index, last.replace(key.clone()).is_none_or(|last| last < key))?;
        accept(what, index, add(key, value))?;
    }
    Ok(())
}

fn accept(what: &'static str, index: u64, added: Result<(), Error>) -> Result<(), SnapshotError> {
    added.map_err(|error| SnapshotError::BadRecord { what, index, why: format!("is refused: {error}") })
}
