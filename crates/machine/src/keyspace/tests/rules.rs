//! What calls do, and who may make them.

use super::*;
use crate::command::{SetAcl, SetContents, SetQuota};
use crate::names::principal::AclNames;
use crate::results::outcome::Refusal;
use crate::testing::{create_directory, path};
use crate::tree::quota::Quota;

fn set(name: &str, contents: &str) -> Command {
    let contents = bytes(contents);
    Command::SetContents(SetContents { path: path(name), contents, if_generation: None, parents: true })
}

/// Guarantee V-2.
#[test]
fn a_copy_of_a_call_does_nothing_even_after_a_snapshot() {
    let mut cell = Replicas::new();
    let request = cell.request(Operation::Step(put("a", "1", 0)));
    assert!(request.recognises_copies() && cell.apply(&request).is_some());
    cell.restart_other();
    assert!(cell.apply(&request).is_none());
    assert_eq!([&cell.state, &cell.other].map(|state| state.keyspace().store().revision()), [2, 2]);
}

#[test]
fn a_cell_of_an_older_version_has_no_keyspace() {
    let request = Replicas::new().request(Operation::Step(put("a", "1", 0)));
    assert!(Cell::new().refused(request.command).to_string().contains("before version 3"));
}

#[test]
fn a_refused_transaction_changes_nothing_at_any_replica() {
    let mut cell = Replicas::new();
    (0..3).for_each(|_| _ = cell.put("a", "1"));
    cell.call(Operation::Compact(3)).unwrap();
    let read = |revision| Step::Read(Query { range: range("a", ""), revision, ..Query::default() });
    let keeping = Step::Put(Put { key: bytes("c"), ..Put::default() });
    for (last, error) in [
        (read(2), Error::Compacted),
        (read(5), Error::FutureRevision),
        (put("c", "", 9), Error::LeaseNotFound),
        (keeping, Error::KeyNotFound),
        (Step::Nested(0), Error::TooManyOperations),
    ] {
        assert_eq!(cell.refusal(all_of(vec![put("b", "1", 0), last])), Some(error));
    }
    cell.restart_other();
    assert_eq!(cell.store().revision(), 4);
}

/// The check for overlaps lets this through, as that of etcd does, which then panics.
#[test]
fn a_put_may_keep_the_value_of_a_key_that_its_transaction_has_deleted() {
    let mut cell = Replicas::new();
    cell.put("b", "1");
    cell.call(all_of(vec![delete("a", "\0"), Step::Put(Put { key: bytes("b"), ..Put::default() })])).unwrap();
    let now = cell.store().get(b"b").unwrap();
    assert_eq!((&now.value[..], now.created, now.index), (&b""[..], 3, 1));
    cell.restart_other();
}

#[test]
fn a_long_read_in_a_transaction_sees_the_steps_before_it_and_none_after() {
    let mut cell = Replicas::new();
    cell.call(all_of((0..1_500).map(|number| put(&format!("k{number}"), "", 0)).collect())).unwrap();
    let read = Step::Read(Query { range: range("k", "l"), ..Query::default() });
    let reply = cell.call(all_of(vec![put("ka", "", 0), read, delete("k", "l")])).unwrap().reply;
    assert!(reply.is_long(u64::MAX - 1));
    let Reply::Txn(true, mut steps) = reply else { panic!("{reply:?}") };
    let Reply::Read(read) = steps.remove(1).reply else { panic!("{steps:?}") };
    let Read { query, reading } = *read;
    assert_eq!((reading.finish(&query).count, cell.store().key_count()), (1_501, 0));
}

/// Guarantee V-4.
#[test]
fn a_lease_ends_after_its_last_renewal_and_takes_the_keys_that_it_still_has() {
    let mut cell = Replicas::new();
    for id in [1, 2] {
        cell.call(Operation::Grant { id, ttl: 5 }).unwrap();
    }
    cell.call(all_of(vec![put("c", "", 1), put("a", "", 1), put("b", "", 1), put("d", "", 2)])).unwrap();
    cell.put("b", "without a lease");
    cell.restart_other();
    cell.time_ms += 3_000;
    cell.call(Operation::Renew(1)).unwrap();
    for (later_ms, ended) in [(2_000, ""), (1, "d4"), (2_999, ""), (1, "a5c5")] {
        (cell.time_ms, cell.events) = (cell.time_ms + later_ms, Vec::new());
        cell.call(UPKEEP).unwrap();
        let told = cell
            .events
            .iter()
            .map(|event| format!("{}{}", event.version.key[0] as char, event.version.revision));
        assert_eq!(told.collect::<String>(), ended);
    }
    assert_eq!(cell.refusal(Operation::Renew(1)), Some(Error::LeaseNotFound));
    cell.restart_other();
}

/// Guarantee N-10.
#[test]
fn the_tree_and_the_keyspace_share_the_quota_of_the_root() {
    let mut cell = Replicas::new();
    cell.command(Command::SetQuota(SetQuota {
        path: path("/"),
        quota: Quota { nodes: None, bytes: Some(10_000) },
    }));
    cell.command(set("/file", &"x".repeat(4_000)));
    let value = "x".repeat(2_000);
    (0..2).for_each(|_| _ = cell.put("a", &value));
    assert_eq!(cell.refusal(Operation::Step(put("a", &value, 0))), Some(Error::NoSpace));
    cell.restart_other();
    let mut tree = Cell { state: cell.other.clone(), ..Cell::new() };
    assert!(matches!(tree.refused(set("/more", &value)), Refusal::QuotaExceeded { .. }));
    let grant = Grant { range: range(&value, ""), read: true, write: true };
    cell.call(Operation::Auth(AuthChange::AddRole { name: "r".into() })).unwrap();
    assert_eq!(
        cell.refusal(Operation::Auth(AuthChange::GrantPermission { role: "r".into(), grant })),
        Some(Error::NoSpace)
    );
    cell.call(Operation::Step(delete("a", ""))).unwrap();
    cell.call(Operation::Compact(4)).unwrap();
    cell.put("a", &value);
}

/// Guarantee V-5.
#[test]
fn acls_close_the_keyspace_until_its_own_opens_it() {
    let mut cell = Replicas::new();
    let write = || Operation::Step(put("a", "", 0));
    cell.command(set("/acl/all", "*"));
    cell.command(create_directory("/d"));
    let names = AclNames { read: "all".into(), ..AclNames::default() };
    cell.command(Command::SetAcl(SetAcl { path: path("/d"), names, if_generation: None }));
    assert_eq!(cell.refusal(write()), Some(Error::PermissionDenied));
    assert_eq!(
        cell.refusal(Operation::Auth(AuthChange::AddRole { name: "r".into() })),
        Some(Error::PermissionDenied)
    );
    cell.command(set("/acl/etcd", "ann"));
    for (name, refusal) in [("ann", None), ("ben", Some(Error::PermissionDenied))] {
        cell.principal = Principal::named(name).unwrap();
        assert_eq!(cell.refusal(write()), refusal);
    }
    cell.principal = Principal::superuser();
    assert_eq!(cell.refusal(write()), None);
}

/// A cell with Auth, whose user `ann` may write from `a` to `e` through two roles, and read from `a` to `c`.
pub(super) fn with_users() -> Replicas {
    let mut cell = Replicas::new();
    let mut change = |change| cell.call(Operation::Auth(change)).unwrap();
    for name in [ROOT, "ann"] {
        change(AuthChange::AddUser { name: name.into(), password: Some(bytes("hash")) });
    }
    for (role, range, read) in [("one", range("a", "c"), true), ("two", range("c", "e"), false)] {
        change(AuthChange::AddRole { name: role.into() });
        change(AuthChange::GrantPermission { role: role.into(), grant: Grant { range, read, write: true } });
        change(AuthChange::GrantRole { user: "ann".into(), role: role.into() });
    }
    change(AuthChange::GrantRole { user: ROOT.into(), role: ROOT.into() });
    change(AuthChange::Enable);
    cell.token = Some(Token { user: ROOT.into(), revision: 99 });
    cell
}

/// Guarantee V-5.
#[test]
fn users_may_do_what_their_roles_cover_together() {
    let mut cell = with_users();
    cell.call(Operation::Grant { id: 1, ttl: 60 }).unwrap();
    cell.call(Operation::Step(put("z", "", 1))).unwrap();
    assert!(!cell.state.permissions_of_everybody().may_read_everything(), "a backup has all keys");
    let root =
        cell.token.replace(Token { user: "ann".into(), revision: cell.state.keyspace().auth().revision() });
    assert_eq!(cell.refusal(Operation::Step(delete("b", "e"))), None);
    let reading = Step::Delete(Delete { range: range("b", "d"), returns_previous: true });
    let unchosen = Txn(vec![Branches { otherwise: vec![put("z", "", 0)], ..Branches::default() }]);
    let steps = [delete("b", "e\0"), delete("a", "\0"), put("e", "", 0), put("a", "", 1), reading];
    let others = [Operation::Txn(unchosen), Operation::Revoke(1), Operation::Renew(1), Operation::Compact(1)];
    for operation in steps.map(Operation::Step).into_iter().chain(others) {
        assert_eq!(cell.refusal(operation.clone()), Some(Error::PermissionDenied), "{operation:?}");
    }
    let ann = std::mem::replace(&mut cell.token, root);
    cell.call(Operation::Auth(AuthChange::ChangePassword { name: "ann".into(), password: bytes("new") }))
        .unwrap();
    for (token, error) in [(ann, Error::InvalidToken), (None, Error::UserEmpty)] {
        cell.token = token;
        assert_eq!(cell.refusal(Operation::Step(put("a", "", 0))), Some(error));
    }
    cell.restart_other();
}

#[test]
fn an_import_is_invisible_until_it_is_complete_and_leaves_nothing_if_it_is_not() {
    let mut source = with_users();
    (0..4).for_each(|number| _ = source.put(["a", "b"][number % 2], "value"));
    source.call(Operation::Compact(4)).unwrap();
    let source = source.state.keyspace();
    let mut cell = Replicas::new();
    for (id, silent_ms) in [(1, 30_000), (2, 29_999)] {
        cell.call(Operation::Import(id, ImportStep::Begin)).unwrap();
        cell.call(Operation::Import(id, ImportStep::Add(source.records().collect()))).unwrap();
        assert_eq!(cell.refusal(Operation::Step(put("a", "", 0))), Some(Error::Importing));
        assert_eq!(cell.refusal(Operation::Import(9, ImportStep::Begin)), Some(Error::Importing));
        cell.restart_other();
        cell.time_ms += silent_ms;
        cell.call(UPKEEP).unwrap();
    }
    assert_eq!(
        cell.refusal(Operation::Import(1, ImportStep::Finish(source.totals()))),
        Some(Error::ImportAbandoned)
    );
    cell.call(Operation::Import(2, ImportStep::Finish(source.totals()))).unwrap();
    assert!(cell.store().versions().eq(source.store().versions()));
    assert_eq!(cell.state.keyspace().totals(), source.totals());
    cell.token = Some(Token { user: ROOT.into(), revision: 99 });
    assert_eq!(cell.refusal(Operation::Import(3, ImportStep::Begin)), Some(Error::NotEmpty));
}

#[test]
fn a_restored_cell_continues_beyond_all_revisions_and_tokens_of_the_old_one() {
    let mut cell = with_users();
    cell.put("a", "1");
    cell.call(Operation::SetTokenKey([7; 32])).unwrap();
    let mut backup = cell.state.clone();
    backup.remove_secrets();
    assert!(
        cell.state.keyspace().auth().token_key().is_some() && backup.keyspace().auth().token_key().is_none()
    );
    cell.state.begin_history(7, 1_800_000_000_000).unwrap();
    cell.other = cell.state.clone();
    assert_eq!(cell.store().readable(1_000_000), Err(Error::Compacted));
    assert!(cell.put("b", "2") > 1_000_000_000 && cell.store().get(b"a").is_some());
    cell.restart_other();
}

/// Its holder would believe that it still has the locks that it took after the backup.
#[test]
fn a_lease_from_before_a_restore_cannot_be_renewed_and_its_keys_end_with_it() {
    let mut cell = Replicas::new();
    cell.call(Operation::Grant { id: 5, ttl: 10 }).unwrap();
    cell.call(Operation::Step(put("lock", "", 5))).unwrap();
    cell.state.begin_history(7, 1_800_000_000_000).unwrap();
    cell.other = cell.state.clone();
    assert_eq!(cell.call(Operation::Renew(5)).err(), Some(Error::LeaseNotFound));
    assert_eq!(cell.call(Operation::Step(put("other", "", 5))).err(), Some(Error::LeaseNotFound));
    let lease = cell.store().get(b"lock").expect("it stays for now").lease;
    assert_eq!(cell.state.keyspace().leases().get(lease).map(|lease| lease.ttl), Some(10));
    cell.restart_other();
    cell.call(Operation::Revoke(lease)).unwrap();
    assert!(cell.store().get(b"lock").is_none());
}

/// Guarantees L-9 and M-3: the old cell may have granted the lock, or given the keys away, after the backup.
#[test]
fn a_restored_cell_delays_the_locks_of_etcd_and_a_fenced_one_all_writes() {
    let mut cell = Replicas::new();
    cell.command(Command::RaiseVersion(crate::command::RaiseVersion { to: 6 }));
    cell.state.delay_all_locks(None, 1);
    cell.other = cell.state.clone();
    cell.call(Operation::Grant { id: 0xab, ttl: 10 }).unwrap();
    assert_eq!(cell.refusal(all_of(vec![put("lock/ab", "", 0xab)])), Some(Error::TooManyRequests));
    cell.call(all_of(vec![put("events/1", "", 0xab)])).unwrap();

    let map = crate::command::map_change::WriteMap {
        text: "self a 0\ncell b 9 b:1\n".into(),
        if_generation: Some(0),
    };
    crate::testing::execute(&mut cell.state, None, map).unwrap();
    cell.state.fence_as("a");
    cell.other = cell.state.clone();
    assert_eq!(cell.refusal(Operation::Step(delete("events/1", ""))), Some(Error::TooManyRequests));
}

#[test]
fn a_restored_cell_whose_keyspace_is_unused_takes_an_import() {
    let mut cell = Replicas::new();
    let raise = crate::command::Command::RaiseVersion(crate::command::RaiseVersion {
        to: crate::rules::HISTORY_VERSION,
    });
    cell.apply(&crate::command::Request {
        identity: crate::sessions::session::Identity::Anonymous,
        command: raise,
    });
    cell.state.begin_history(7, 1_800_000_000_000).unwrap();
    cell.other = cell.state.clone();
    assert!(cell.store().revision() > 1);
    cell.restart_other();
    cell.call(Operation::Import(1, ImportStep::Begin)).unwrap();
}

#[test]
fn the_largest_call_has_a_batch_of_its_own_and_fits_into_a_snapshot() {
    let mut cell = Replicas::new();
    let request = cell.request(Operation::Step(put("a", &"x".repeat(1536 << 10), 0)));
    let mut builder = crate::encoding::batch::BatchBuilder::new();
    builder.push_encoded(&request.encode().unwrap()).unwrap();
    assert!(builder.push_encoded(&cell.request(UPKEEP).encode().unwrap()).is_err());
    assert_eq!(Batch::decode(&builder.finish(1)).unwrap().requests, std::slice::from_ref(&request));
    cell.apply(&request);
    cell.restart_other();
}

#[test]
fn deletions_may_not_scan_without_end() {
    let mut cell = Replicas::new();
    cell.call(all_of((0..1_000).map(|number| put(&format!("k{number}"), "", 0)).collect())).unwrap();
    assert_eq!(cell.refusal(all_of(vec![delete("k", "l"); 2_001])), Some(Error::TooManyRequests));
    assert_eq!(cell.store().key_count(), 1_000);
}

#[test]
fn an_import_cannot_bring_a_revision_that_would_outgrow_snapshots() {
    let mut cell = Replicas::new();
    let totals = Totals { revision: i64::MAX / 2, ..cell.state.keyspace().totals() };
    cell.call(Operation::Import(1, ImportStep::Begin)).unwrap();
    assert_eq!(cell.refusal(Operation::Import(1, ImportStep::Finish(totals))), Some(Error::OutOfOrder));
    assert_eq!(cell.put("a", ""), 2);
}

#[test]
fn calls_that_visit_many_keys_are_known_in_advance() {
    let mut cell = Replicas::new();
    cell.call(Operation::Grant { id: 9, ttl: 5 }).unwrap();
    cell.call(all_of((0..6_000).map(|number| put(&format!("k{number:04}"), "", 9)).collect())).unwrap();
    let (now_ms, later_ms) = (cell.time_ms, cell.time_ms + 6_000);
    let half = || Operation::Step(delete("k", "k3"));
    for (operations, time_ms, is_long) in [
        (vec![half(), Operation::Renew(9), Operation::Step(put("a", "", 9)), UPKEEP], now_ms, false),
        (vec![half(), all_of(vec![delete("k3", "l")])], now_ms, true),
        (vec![Operation::Revoke(9)], now_ms, true),
        (vec![UPKEEP], later_ms, true),
    ] {
        let requests = operations.into_iter().map(|operation| cell.request(operation)).collect();
        let batch = Batch { time_ms, requests };
        assert_eq!(cell.state.may_take_long(&batch), is_long, "{batch:?}");
    }
}

#[test]
fn a_cell_at_its_capacity_refuses_only_growth() {
    let mut cell = Replicas::new();
    cell.apply(&Request::set_capacity(Some(100 << 30)));
    assert_eq!(cell.state.keyspace_quota(), 99 << 30);
    cell.put("key", "value");
    cell.command(crate::testing::set("/file", "12"));
    assert_eq!(cell.state.memory_bytes(), (8 + 192 + 448) + (7 + 320));
    cell.apply(&Request::set_capacity(Some(cell.state.memory_bytes())));
    cell.restart_other();

    let mut tree = Cell::newest();
    tree.state = cell.other.clone();
    for growth in [crate::testing::set("/file", "123"), crate::testing::set("/empty", "")] {
        assert!(matches!(tree.refused(growth), Refusal::QuotaExceeded { .. }));
    }
    cell.command(crate::testing::set("/file", "21"));
    assert_eq!(cell.refusal(Operation::Step(put("more", "", 0))), Some(Error::NoSpace));
    assert_eq!(cell.refusal(Operation::Step(delete("key", ""))), None);
    cell.apply(&Request::set_capacity(None));
    assert_eq!(cell.state.keyspace_quota(), DEFAULT_QUOTA_BYTES);
    cell.restart_other();
}

#[test]
fn an_empty_revision_frees_the_newest_deletion_from_version_5_on() {
    for (version, is_freed) in [(4, false), (5, true)] {
        let mut cell = Replicas::new();
        cell.state.rules = crate::rules::Rules::of(version);
        cell.other.rules = crate::rules::Rules::of(version);
        cell.put("key", "value");
        let deleted = cell.call(Operation::Step(delete("key", ""))).unwrap().revision;
        for revision in [deleted, deleted + 1, deleted + 1] {
            cell.call(Operation::Upkeep { ends_leases: false, compacts_to: Some(revision) }).unwrap();
        }
        assert_eq!(
            (cell.store().bytes() == 0, cell.store().revision()),
            (is_freed, deleted + i64::from(is_freed))
        );
        cell.restart_other();
    }
}
