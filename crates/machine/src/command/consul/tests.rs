//! The rules of Consul's table, by way of encoded entries and snapshots.

use super::*;
use crate::apply::{Changes, apply};
use crate::command::prefix_quota::SetPrefixQuota;
use crate::command::{RaiseVersion, SetAcl, SetQuota};
use crate::consul::{Call, Entry, News, Terms, Uuid};
use crate::encoding::batch::{BatchBuilder, LogEntry, append_to_run, decode_touching, encode_tagged};
use crate::encoding::conditions::Conditions;
use crate::keyspace::Origin;
use crate::names::principal::AclNames;
use crate::names::store::Store;
use crate::sessions::session::Identity;
use crate::testing::{Cell, create_directories, delete, path, set_with};
use crate::tree::quota::Quota;

struct Consul {
    cell: Cell,
    number: u64,
    caller: Principal,
}

fn step(verb: Verb, key: &str, value: &'static str) -> Step {
    Step { verb, key: key.into(), value: value.into(), flags: 0 }
}

impl Consul {
    fn new() -> Consul {
        Consul { cell: Cell::newest(), number: 0, caller: Principal::anonymous() }
    }

    fn encode(&mut self, operation: Operation) -> Vec<u8> {
        self.number += 1;
        let call = Call { origin: Origin { sender: 1, number: self.number, settled: 0 }, operation };
        encode_tagged(&Identity::sessionless(self.caller.clone(), None), &call, &Conditions::NONE).unwrap()
    }

    /// Sends each call twice, and continues with a snapshot.
    fn call(&mut self, operation: Operation) -> Result<Reply, Error> {
        let (request, mut news) = (self.encode(operation), News { sender: Some(1), ..News::default() });
        for _ in 0..2 {
            let (mut batch, mut snapshot, state) = (BatchBuilder::new(), Vec::new(), &mut self.cell.state);
            batch.push_encoded(&request).unwrap();
            let entry = LogEntry::decode(&batch.finish(self.cell.moment.time_ms)).unwrap();
            let mut changes = Changes { news, ..Changes::default() };
            apply(state, entry, 1, &mut changes);
            news = changes.news;
            state.write_snapshot(&mut snapshot).unwrap();
            let read = State::read_snapshot(&mut &snapshot[..]).unwrap();
            assert_eq!((read.digest(), read.memory_bytes()), (state.digest(), state.memory_bytes()));
            *state = read;
        }
        assert_eq!(news.replies.len(), 1);
        news.replies.remove(0).1
    }

    fn does(&mut self, verb: Verb, key: &str) -> bool {
        self.call(Operation::Txn(vec![step(verb, key, "value")])).is_ok()
    }

    fn session(&mut self, deletes: bool) -> Uuid {
        let id = Uuid([self.number as u8; 16]);
        let terms =
            Terms { deletes, lock_delay_ns: 5_000_000_000, lifetime_ms: Some(20_000), ..Terms::default() };
        self.call(Operation::Create(id, Arc::new(terms))).unwrap();
        id
    }

    fn pass(&mut self, time_ms: u64) {
        self.cell.moment.time_ms += time_ms;
        self.call(Operation::Upkeep { ends_sessions: true }).unwrap();
    }

    fn table(&self) -> &Table {
        table(&self.cell.state).unwrap()
    }

    fn entry(&self, key: &str) -> Entry {
        Entry::clone(self.table().keys.get(key).unwrap())
    }
}

#[test]
fn a_transaction_sees_its_own_steps_and_fails_as_a_whole() {
    let mut consul = Consul::new();
    let steps = vec![step(Verb::Set, "a", "1"), step(Verb::Get, "a", ""), step(Verb::Cas(0), "a", "2")];
    assert!(matches!(consul.call(Operation::Txn(steps)), Err(Error::Steps(failed)) if failed[0].0 == 2));
    assert_eq!((consul.table().revision, consul.table().bytes()), (1, 0));
    assert!(consul.does(Verb::Set, "a") && consul.does(Verb::Set, "a"));
    assert_eq!(consul.table().revision, 2, "a write that changes nothing moves no index");
}

#[test]
fn a_lock_passes_on_after_its_session_and_its_delay_even_if_the_key_is_deleted() {
    for deletes in [false, true] {
        let mut consul = Consul::new();
        let (first, second) = (consul.session(deletes), consul.session(false));
        assert!(consul.does(Verb::Lock(first), "lock"));
        consul.pass(20_000);
        assert!(!consul.does(Verb::Lock(second), "lock") && !consul.does(Verb::Unlock(second), "lock"));
        consul.call(Operation::Renew(second)).unwrap();
        consul.pass(1);
        assert_eq!(consul.call(Operation::Renew(first)), Err(Error::NoSession(first)));
        assert_eq!(consul.table().keys.get("lock").is_none(), deletes);
        consul.pass(4_999);
        assert!(!consul.does(Verb::Lock(second), "lock"));
        consul.pass(1);
        assert!(consul.does(Verb::Lock(second), "lock"));
        assert_eq!(consul.entry("lock").lock_index, if deletes { 1 } else { 2 });
    }
}

#[test]
fn no_index_falls_when_tombstones_and_stamps_are_reaped() {
    let (mut consul, mut last) = (Consul::new(), (0, 0));
    for number in 0..10 {
        let (key, file) = (format!("k{number}"), format!("/services/s{number}/one"));
        assert!(consul.does(Verb::Set, &key) && consul.does(Verb::Delete, &key));
        consul.cell.run(set_with(&file, "{}", None, true)).unwrap();
        consul.cell.run(delete(&file)).unwrap();
        let Table { keys, stamps, .. } = consul.table();
        assert_eq!(stamps.newest(), consul.cell.state.revision());
        let now = (keys.index_of("k0"), stamps.of(&Subject::Service("s0".into())));
        assert!(now.0 >= last.0 && now.1 >= last.1 && keys.rows.len() <= 4, "{now:?} after {last:?}");
        last = now;
    }
    assert!(consul.table().stamps.since(1).is_none());
}

#[test]
fn a_new_history_ends_sessions_raises_indexes_and_delays_locks() {
    let mut consul = Consul::new();
    let session = consul.session(false);
    assert!(consul.does(Verb::Lock(session), "lock"));
    let before = consul.entry("lock");
    consul.cell.state.begin_history(7, 0).unwrap();
    consul.cell.state.delay_all_locks(Some(10_000), 0);
    assert_eq!((consul.table().sessions.count(), consul.entry("lock").session), (0, None));
    assert!(consul.table().keys.index_of("lost").min(consul.table().stamps.newest()) > 1_000_000);
    let session = consul.session(false);
    assert!(!consul.does(Verb::Cas(before.modified), "lock") && !consul.does(Verb::Lock(session), "other"));
    consul.pass(10_000);
    assert!(consul.does(Verb::Lock(session), "lock"));
}

#[test]
fn a_full_cell_refuses_only_growth() {
    let mut consul = Consul::new();
    let session = consul.session(false);
    assert!(consul.does(Verb::Lock(session), "lock"));
    consul.cell.state.set_capacity(Some(1));
    assert!(!consul.does(Verb::Set, "more"));
    assert!(consul.call(Operation::Renew(session)).is_ok() && consul.call(Operation::End(session)).is_ok());
    assert!(consul.does(Verb::Delete, "lock"));
}

#[test]
fn directories_protect_prefixes_and_sessions_belong_to_their_principals() {
    let mut consul = Consul::new();
    let only = |name: &str| AclNames { read: name.into(), write: name.into(), change_acl: name.into() };
    consul.cell.run(set_with("/acl/vault", "vault", None, true)).unwrap();
    consul
        .cell
        .state
        .tree
        .set_acl(&Path::root(), AclNames { change_acl: "admins".into(), ..only("") })
        .unwrap();
    assert!(!consul.does(Verb::Set, "open"), "without /consul, all keys are closed");
    consul.cell.run(create_directories("/consul/vault")).unwrap();
    consul.cell.state.tree.set_acl(&path("/consul/vault"), only("vault")).unwrap();
    consul.caller = Principal::named("vault").unwrap();
    let session = consul.session(false);
    assert!(consul.does(Verb::Set, "vault//secret"));
    consul.caller = Principal::anonymous();
    assert!(consul.does(Verb::Set, "vaulted"));
    assert!(!consul.does(Verb::Get, "vault//secret") && !consul.does(Verb::DeleteTree, "v"));
    assert!(!consul.does(Verb::Lock(session), "open"));
    assert_eq!(consul.call(Operation::End(session)), Err(Error::Denied));
    let listed = consul.call(Operation::Txn(vec![step(Verb::GetTree, "", "")]));
    assert!(matches!(listed, Ok(Reply::Entries(found)) if found.len() == 1));
}

#[test]
fn an_edit_is_guarded_and_known_to_caches_and_its_attachment_ends_with_the_file() {
    let (mut consul, file) = (Consul::new(), path("/services/web/a"));
    let edit =
        Edit(vec![FileEdit { path: file.clone(), known: None, new: Some(("{}".into(), "secret".into())) }]);
    assert_eq!(consul.call(Operation::Edit(edit.clone())), Ok(Reply::Done));
    assert_eq!(consul.call(Operation::Edit(edit.clone())), Err(Error::Overtaken));
    let mut run = Vec::new();
    append_to_run(&mut run, &consul.encode(Operation::Edit(edit.clone()))).unwrap();
    assert_eq!(decode_touching(1, &run).unwrap()[0].command, edit.command());
    assert!(consul.table().attachment(&file).is_some());
    consul.cell.run(delete(file.as_str())).unwrap();
    assert_eq!(consul.table().bytes(), 0);
}

#[test]
fn only_version_8_raises_indexes_for_acls_and_keeps_a_directory_that_guards_keys() {
    for to in [7, 8] {
        let mut consul = Consul { cell: Cell::with(&["/consul", "/consul/a"]), ..Consul::new() };
        consul.cell.run(Command::RaiseVersion(RaiseVersion { to })).unwrap();
        assert!(
            consul.does(Verb::Set, "a/key") && consul.does(Verb::Set, "0") && consul.does(Verb::Delete, "0")
        );
        let indexes = |table: &Table| [table.keys.floor, table.sessions.changed, table.stamps.newest()];
        let before = indexes(consul.table());
        let names = AclNames { read: "a".into(), ..AclNames::default() };
        consul
            .cell
            .run(Command::SetAcl(SetAcl { path: path("/consul/a"), names, if_generation: None }))
            .unwrap();
        let after = indexes(consul.table());
        assert!(before.iter().zip(&after).all(|(before, after)| (after > before) == (to == 8)));
        // These push out the tombstone from before the change.
        for key in ["1", "2", "3", "4"] {
            assert!(consul.does(Verb::Set, key) && consul.does(Verb::Delete, key));
        }
        assert!(consul.table().keys.floor >= after[0]);
        assert_eq!(consul.cell.run(delete("/consul/a")).is_err(), to == 8);
    }
}

#[test]
fn the_quota_of_a_prefix_refuses_only_growth_below_it_and_no_release() {
    let mut consul = Consul::new();
    let id = consul.session(false);
    assert!(consul.does(Verb::Lock(id), "app/lock"));
    let quota = Quota { nodes: None, bytes: Some(1) };
    crate::testing::execute(
        &mut consul.cell.state,
        None,
        SetPrefixQuota { store: Store::Consul, prefix: "app/".into(), quota },
    )
    .unwrap();
    assert!(!consul.does(Verb::Set, "app/new") && consul.does(Verb::Set, "apple"));
    consul.cell.state.tree.set_quota(Path::root(), quota).unwrap();
    consul.call(Operation::Renew(id)).unwrap();
    consul.call(Operation::Txn(vec![step(Verb::Unlock(id), "app/lock", "a longer value")])).unwrap();
    consul.cell.state.begin_history(7, 1_000).unwrap();
    let counted = Vec::from_iter(SetPrefixQuota::all_of(&consul.cell.state).map(|(_, used)| used));
    assert_eq!(counted, [Usage { nodes: 1, bytes: 22 }]);
    assert!(consul.does(Verb::DeleteTree, "app/"));
}

#[test]
fn a_stored_quota_below_consul_limits_no_key_and_a_new_one_is_refused() {
    let mut consul = Consul::new();
    let limit = |bytes| {
        Command::SetQuota(SetQuota { path: path("/consul/app"), quota: Quota { nodes: None, bytes } })
    };
    consul.call(Operation::Open).unwrap();
    consul.cell.run(create_directories("/consul/app")).unwrap();
    consul.cell.state.rules = crate::rules::Rules::of(7);
    consul.cell.run(limit(Some(1))).unwrap();
    consul.cell.state.rules = crate::rules::Rules::of(8);
    assert!(consul.does(Verb::Set, "app/key"));
    consul.cell.run(limit(None)).unwrap();
    assert!(consul.cell.refused(limit(Some(1))).to_string().contains("quota set --consul app/"));
}

#[test]
fn tombstones_give_way_when_room_is_short_and_no_index_falls() {
    let mut consul = Consul::new();
    consul.cell.state.tree.set_quota(Path::root(), Quota { nodes: None, bytes: Some(500) }).unwrap();
    for key in ["a", "b", "c", "d"] {
        assert!(consul.does(Verb::Set, key) && consul.does(Verb::Delete, key));
        assert_eq!(consul.table().keys.index_of(key), consul.table().revision);
    }
    assert_eq!(consul.table().bytes(), 0);
}
