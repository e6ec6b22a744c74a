//! Reads the tables that every version of a snapshot has.

use std::io::Read;
use std::sync::Arc;

use imbl::OrdMap;

use super::outdated::Outdated;
use super::records::{RecordReader, check, check_order};
use super::{Counts, LockRecord, ReadKeyRecord, SessionRecord, SnapshotError};
use crate::names::id::SessionId;
use crate::names::path::Path;
use crate::names::principal::Principal;
use crate::results::response::{Response, Stored};
use crate::sessions::handle::{Handle, Handles};
use crate::sessions::idempotency::{KeptAnswer, Keys};
use crate::sessions::lock::{HandleKey, Lock, Locks, Waiter};
use crate::sessions::session::{Session, Sessions};
use crate::tree::acl_files::AclFiles;
use crate::tree::node::Node;
use crate::tree::quota::{Quota, Quotas};
use crate::tree::{Revisions, Tree};

pub(super) fn read_tree(
    records: &mut RecordReader<'_, impl Read>,
    counts: &Counts,
    outdated: &mut Outdated<'_>,
) -> Result<Tree, SnapshotError> {
    let mut nodes: OrdMap<Path, Arc<Node>> = OrdMap::new();
    for index in 0..counts.nodes {
        let (path, mut node): (Path, Node) = records.record("node", index)?;
        check_order("node", index, nodes.get_max().is_none_or(|(last, _)| *last < path))?;
        // Most nodes have the same ACL names as their parent, and share them in memory.
        if let Some(parent) =
            path.parent().and_then(|parent| nodes.get(&parent)).filter(|it| it.acl == node.acl)
        {
            node.acl = Arc::clone(&parent.acl);
        }
        let (path, node) = outdated.share_node(path, node)?;
        nodes.insert(path, node);
    }
    let revisions = Revisions::at(counts.revision);
    let guarded = nodes.values().filter(|node| node.is_guarded()).count() as u64;
    let quotas = read_quotas(records, counts)?;
    let counted = nodes.iter().filter(|(path, _)| !path.is_internal());
    let quotas = Quotas::over(quotas.into_iter(), counted.map(|(path, node)| (path, &**node)));
    let mut acls = AclFiles::default();
    nodes.iter().for_each(|(path, node)| acls.wrote(path, &node.kind));
    Ok(Tree {
        health_writes: Vec::new(),
        nodes,
        revisions,
        quotas,
        instances: counts.instances,
        first_generation: 1,
        deleted_lock_generation: None,
        has_queue_reserve: false,
        guarded,
        acls,
    })
}

fn read_quotas(
    records: &mut RecordReader<'_, impl Read>,
    counts: &Counts,
) -> Result<OrdMap<Path, Quota>, SnapshotError> {
    let mut quotas: OrdMap<Path, Quota> = OrdMap::new();
    for index in 0..counts.quotas {
        let (path, quota): (Path, Quota) = records.record("quota", index)?;
        check_order("quota", index, quotas.get_max().is_none_or(|(last, _)| *last < path))?;
        check("quota", index, quota != Quota::default(), || "has no limits".to_owned())?;
        quotas.insert(path, quota);
    }
    Ok(quotas)
}

/// Reads the handles, and counts those of each session.
pub(super) fn read_handles(
    records: &mut RecordReader<'_, impl Read>,
    counts: &Counts,
    tree: &Tree,
    sessions: &mut Sessions,
) -> Result<Handles, SnapshotError> {
    let mut handles = Handles { opened: counts.handles_opened, ..Handles::default() };
    for index in 0..counts.handles {
        let (who, mut handle): (HandleKey, Handle) = records.record("handle", index)?;
        check_order("handle", index, handles.table.get_max().is_none_or(|(last, _)| *last < who))?;
        let known = sessions.sessions.contains_key(&who.0);
        check("handle", index, known, || format!("belongs to session {}, which does not exist", who.0))?;
        sessions.count_handles(who.0, 1, handle.name_bytes());
        handle.path = tree.own(handle.path);
        handles.restore(who, handle);
    }
    Ok(handles)
}

pub(super) fn read_locks(
    records: &mut RecordReader<'_, impl Read>,
    counts: &Counts,
    tree: &Tree,
) -> Result<Locks, SnapshotError> {
    let mut locks = Locks { tickets: counts.tickets, ..Locks::default() };
    for index in 0..counts.locks {
        let record: LockRecord<'static> = records.record("lock", index)?;
        check_order("lock", index, locks.table.get_max().is_none_or(|(last, _)| *last < record.instance))?;
        if record.free_at_ms != 0 {
            locks.delays.insert((record.free_at_ms, record.instance));
        }
        let lock = Lock {
            path: tree.own(record.path.into_owned()),
            shared: record.shared,
            holders: OrdMap::new(),
            waiters: OrdMap::new(),
            free_at_ms: record.free_at_ms,
        };
        locks.insert(record.instance, lock);
    }
    let mut last = None;
    for index in 0..counts.holders {
        let (instance, who, since_ms): (u64, HandleKey, u64) = records.record("holder", index)?;
        let lock = locks.table.get_mut(&instance);
        check("holder", index, lock.is_some(), || "holds a lock that does not exist".to_owned())?;
        let place = (instance, who);
        check_order("holder", index, last.replace(place).is_none_or(|last| last < place))?;
        lock.map(|lock| Arc::make_mut(lock).holders.insert(who, since_ms));
    }
    let mut last = None;
    for index in 0..counts.waiters {
        let (instance, ticket, waiter): (u64, u64, Waiter) = records.record("waiter", index)?;
        let lock = locks.table.get_mut(&instance);
        check("waiter", index, lock.is_some(), || "waits for a lock that does not exist".to_owned())?;
        let place = (instance, ticket);
        check_order("waiter", index, last.replace(place).is_none_or(|last| last < place))?;
        lock.map(|lock| Arc::make_mut(lock).waiters.insert(ticket, waiter));
    }
    Ok(locks)
}

pub(super) fn read_sessions(
    records: &mut RecordReader<'_, impl Read>,
    counts: &Counts,
) -> Result<Sessions, SnapshotError> {
    let mut sessions = Sessions { opened: counts.sessions_opened, ..Sessions::default() };
    for index in 0..counts.sessions {
        let record: SessionRecord<'static> = records.record("session", index)?;
        check_order("session", index, sessions.sessions.get_max().is_none_or(|(last, _)| *last < record.id))?;
        let session = Session {
            lease_ms: record.lease_ms,
            client: Arc::from(record.client),
            secret: record.secret,
            opened_ms: record.opened_ms,
            confirmed: record.confirmed,
            principal: record.principal.into_owned(),
            handles: 0,
            names: 0,
            kept: 0,
            kept_bytes: 0,
            highest: 0,
        };
        sessions.insert(record.id, session);
    }
    Ok(sessions)
}

pub(super) fn read_answers(
    records: &mut RecordReader<'_, impl Read>,
    counts: &Counts,
    sessions: &mut Sessions,
) -> Result<(), SnapshotError> {
    let mut last = None;
    for index in 0..counts.answers {
        let (id, number, Stored(outcome)): (SessionId, u64, Stored<Response>) =
            records.record("answer", index)?;
        check_order("answer", index, last.replace((id, number)) < Some((id, number)))?;
        let known = sessions.sessions.contains_key(&id);
        check("answer", index, known, || format!("is for session {id}, which does not exist"))?;
        sessions.keep_answer(id, number, outcome);
    }
    Ok(())
}

/// Fills an empty table.
pub(super) fn read_keys(
    records: &mut RecordReader<'_, impl Read>,
    what: &'static str,
    (count, owned): (u64, bool),
    mut keys: Keys,
) -> Result<Keys, SnapshotError> {
    for index in 0..count {
        let (record, owner): (ReadKeyRecord, Principal) = match owned {
            true => records.record(what, index)?,
            false => (records.record(what, index)?, Principal::anonymous()),
        };
        let key: Arc<[u8]> = Arc::from(record.key);
        let place = (record.expires_ms, Arc::clone(&key));
        check_order(what, index, keys.by_expiry.get_max().is_none_or(|last| *last < place))?;
        keys.insert(key, KeptAnswer { expires_ms: record.expires_ms, outcome: record.outcome.0, owner });
    }
    Ok(keys)
}

pub(super) fn read_orphaned_delays(
    records: &mut RecordReader<'_, impl Read>,
    count: u64,
    locks: &mut Locks,
) -> Result<(), SnapshotError> {
    const WHAT: &str = "lock-delay";
    for index in 0..count {
        let (path, end_ms): (Path, u64) = records.record(WHAT, index)?;
        let last = locks.orphaned_delays.by_path.get_max();
        check_order(WHAT, index, last.is_none_or(|(last, _)| *last < path))?;
        locks.orphaned_delays.insert(path, end_ms);
    }
    Ok(())
}
