//! The bytes of calls and of the keyspace in a snapshot, which the corpus of the fuzz tests keeps.

use super::*;
use crate::command::RaiseVersion;
use crate::encoding::batch::BatchBuilder;

fn one_of_each() -> Vec<Operation> {
    let query = Query {
        range: range("a", "z"),
        revision: 2,
        limit: 3,
        sort_by: SortTarget::Created,
        descending: true,
        keys_only: true,
        modified: (1, 20),
        created: (2, 30),
        ..Query::default()
    };
    let targets = [
        Target::Puts(1),
        Target::Created(2),
        Target::Revision(3),
        Target::Value(bytes("v")),
        Target::Lease(4),
    ];
    let compares =
        targets.map(|target| Compare { range: range("a", ""), target, holds_if: [true, false, true] });
    let outer = Branches {
        compares: compares.into(),
        then: vec![Step::Read(query)],
        otherwise: vec![Step::Nested(1)],
    };
    let inner = Branches { then: vec![put("b", "2", 5), delete("a", "b")], ..Branches::default() };
    let version =
        Version { key: bytes("a"), value: bytes("1"), revision: 2, index: 0, created: 2, puts: 1, lease: 0 };
    let grant = Grant { range: range("a", "c"), read: true, write: false };
    let records = vec![
        Record::Version(version),
        Record::Lease { id: 4, ttl: 9 },
        Record::User(
            ROOT.into(),
            User { password: Some(bytes("h")), roles: vec![ROOT.into()], password_revision: 0 },
        ),
        Record::Role("s".into(), Role { grants: vec![grant.clone()] }),
    ];
    let totals = Totals { revision: 2, compacted: -1, auth_is_enabled: false, auth_revision: 3 };
    let import = [
        ImportStep::Begin,
        ImportStep::Abandon,
        ImportStep::Begin,
        ImportStep::Add(records),
        ImportStep::Finish(totals),
    ];
    let (user, role) = (|| "u".to_owned(), || "r".to_owned());
    let auth = [
        AuthChange::Disable,
        AuthChange::AddUser { name: user(), password: None },
        AuthChange::ChangePassword { name: user(), password: bytes("p") },
        AuthChange::AddRole { name: role() },
        AuthChange::GrantPermission { role: role(), grant },
        AuthChange::GrantRole { user: user(), role: role() },
        AuthChange::RevokeRole { user: user(), role: role() },
        AuthChange::RevokePermission { role: role(), range: range("a", "c") },
        AuthChange::DeleteRole { name: role() },
        AuthChange::DeleteUser { name: user() },
        AuthChange::Enable,
    ];
    let others = [
        Operation::Grant { id: 5, ttl: 60 },
        Operation::Step(put("c", "3", 0)),
        Operation::Txn(Txn(vec![outer, inner])),
        Operation::Renew(5),
        Operation::Revoke(4),
        Operation::Compact(3),
        Operation::Upkeep { ends_leases: true, compacts_to: Some(4) },
        Operation::SetTokenKey([1; 32]),
        Operation::Alarm(Alarm { member: 2, is_corruption: false }, true),
    ];
    let import = import.map(|step| Operation::Import(8, step));
    import.into_iter().chain(auth.map(Operation::Auth)).chain(others).collect()
}

/// If this fails, a cell can no longer read what it wrote: make a new version of the rules (docs/adding.md).
#[test]
fn calls_and_snapshots_keep_their_format() {
    let (mut cell, mut batch) = (Replicas::new(), BatchBuilder::new());
    cell.token = Some(Token { user: ROOT.into(), revision: 9 });
    let raise =
        Request { identity: Identity::Anonymous, command: Command::RaiseVersion(RaiseVersion { to: 3 }) };
    batch.push_encoded(&raise.encode().unwrap()).unwrap();
    for operation in one_of_each() {
        let request = cell.request(operation);
        assert!(cell.apply(&request).unwrap().is_ok(), "{request:?}");
        batch.push_encoded(&request.encode().unwrap()).unwrap();
    }
    let (batch, mut state, mut snapshot) = (batch.finish(cell.time_ms), State::new(), Vec::new());
    state.apply_batch(&batch, 1, &mut Vec::new()).unwrap();
    state.write_snapshot(&mut snapshot).unwrap();
    assert_eq!(batch[..], include_bytes!("../../../__fuzz__/batch/corpus/keyspace")[..]);
    assert_eq!(snapshot, include_bytes!("../../../__fuzz__/snapshot/corpus/keyspace"));
}

#[test]
fn a_later_snapshot_reuses_the_memory_of_the_state_that_it_replaces() {
    let mut cell = Replicas::new();
    let file = crate::names::path::Path::parse("/file").unwrap();
    cell.command(crate::testing::set("/file", "contents"));
    for (key, value) in [("same", "value"), ("changed", "1"), ("changed", "2"), ("other", "")] {
        cell.put(key, value);
    }
    let old = cell.state.clone();
    let revision = cell.put("changed", "3");
    cell.call(Operation::Compact(revision)).unwrap();
    let (mut snapshot, mut shrunk) = (Vec::new(), old.clone());
    cell.state.write_snapshot(&mut snapshot).unwrap();
    let new = old.clone().read_successor(&mut &snapshot[..], u64::MAX, &mut |state| shrunk = state).unwrap();

    assert_eq!((new.digest(), new.summary_digest()), (cell.state.digest(), cell.state.summary_digest()));
    let value = |state: &State, key: &[u8]| state.keyspace().store().get(key).unwrap().value.clone();
    let same = |state: &State| state.keyspace().store().get(b"same").map(std::sync::Arc::as_ptr);
    assert_eq!(same(&new), same(&old));
    assert!(std::ptr::eq(new.node(&file).unwrap(), old.node(&file).unwrap()));
    assert_eq!((shrunk.keyspace().store().history_bytes(), value(&shrunk, b"changed")), (0, bytes("2")));

    cell.put("same", &"x".repeat(10_000));
    snapshot.clear();
    cell.state.write_snapshot(&mut snapshot).unwrap();
    let fits = |old: &State| {
        old.clone().read_successor(&mut &snapshot[..], old.memory_bytes() + 5_000, &mut drop).is_ok()
    };
    assert_eq!([fits(&cell.state), fits(&new)], [true, false], "only what has changed needs room");
}

#[test]
fn a_summary_shows_a_wrong_put_and_a_repeated_write() {
    let summary = |value, writes| {
        let mut cell = Replicas::new();
        cell.put("key", value);
        (0..writes).for_each(|_| cell.command(crate::testing::set("/file", "contents")));
        cell.state.summary_digest()
    };
    assert_eq!(
        [("a", 1), ("b", 1), ("a", 2)].map(|(value, writes)| summary(value, writes) == summary("a", 1)),
        [true, false, false]
    );
}
