//! Mirrors between two states, without a network.

use bytes::Bytes;

use super::*;
use crate::command::{
    Command, DeleteTree, MAX_CONTENTS_BYTES, OpenNode, Request, SetAcl, SetContents, SetQuota, Txn,
    TxnOperation,
};
use crate::encoding::batch::Batch;
use crate::keyspace::{self, Call, Effects, KeyRange, Operation, Origin, Put, Step};
use crate::names::principal::AclNames;
use crate::results::outcome::{Answer, Outcome, Refusal};
use crate::sessions::handle::Mode;
use crate::sessions::session::Identity;
use crate::testing::*;
use crate::tree::quota::Quota;

mod holders;

const ID: u64 = 7;

fn tree(top: &str) -> Scope {
    Scope::Tree(path(top))
}

fn keys(prefix: &'static str) -> Scope {
    Scope::Keys(prefix.into())
}

fn cell(history: u64) -> Cell {
    let mut cell = Cell::newest();
    cell.state.history.id = history;
    cell
}

fn write(name: &str, contents: impl Into<Bytes>) -> Command {
    Command::SetContents(SetContents {
        path: path(name),
        contents: contents.into(),
        if_generation: None,
        parents: true,
    })
}

fn delete_tree(name: &str) -> Command {
    Command::DeleteTree(DeleteTree { path: path(name) })
}

fn readers(name: &str, acl: &str) -> Command {
    let names = AclNames { read: acl.into(), ..AclNames::default() };
    Command::SetAcl(SetAcl { path: path(name), names, if_generation: None })
}

fn quota(name: &str, bytes: u64) -> Command {
    Command::SetQuota(SetQuota { path: path(name), quota: Quota { nodes: None, bytes: Some(bytes) } })
}

fn addition(id: u64, from: &Cell, source: Scope, target: Scope) -> Command {
    let summary = from.state.mirror_summary(&Principal::superuser(), &source).unwrap();
    MirrorCommand::new(id, target, Action::Add { cell: "east".into(), source, summary, now_ms: 0 }).into()
}

#[track_caller]
fn assert_refused(cell: &mut Cell, command: impl Into<Command>, part: &str) {
    let text = cell.refused(command.into()).to_string();
    assert!(text.contains(part), "{text}");
}

fn call(cell: &mut Cell, operation: Operation) -> Result<(), keyspace::Error> {
    cell.moment.time_ms += 1;
    let (time_ms, mut effects) = (cell.moment.time_ms, Effects { sender: Some(1), ..Effects::default() });
    let origin = Origin { sender: 1, number: time_ms, settled: time_ms - 1 };
    let command = Command::Keyspace(Box::new(Call { origin, token: None, operation }));
    let requests = vec![Request { identity: Identity::Anonymous, command }];
    cell.state.apply_with_effects(Batch { time_ms, requests }, 1, &mut Vec::new(), &mut effects);
    effects.replies.remove(0).1.map(drop)
}

fn put(key: &'static str, lease: i64) -> Operation {
    let (key, value) = (key.into(), Some(key.into()));
    Operation::Step(Step::Put(Put { key, value, lease: Some(lease), returns_previous: false }))
}

fn delete_keys(start: &'static str, end: &'static str) -> Operation {
    let range = KeyRange { start: start.into(), end: end.into() };
    Operation::Step(Step::Delete(keyspace::Delete { range, returns_previous: false }))
}

/// West has a mirror of east.
struct Pair {
    east: Cell,
    west: Cell,
    cursor: Option<Cursor>,
}

impl Pair {
    fn new(source: Scope, target: Scope) -> Pair {
        let (mut east, mut west) = (cell(1), cell(2));
        east.run(write("/s/a", "1")).unwrap();
        west.run(addition(ID, &east, source, target)).unwrap();
        let mut pair = Pair { east, west, cursor: None };
        pair.sync();
        pair
    }

    fn of_trees() -> Pair {
        Pair::new(tree("/s"), tree("/in/m"))
    }

    fn mirror(&self) -> Mirror {
        self.west.state.mirrors().next().unwrap().clone()
    }

    fn steps(&mut self) -> Vec<MirrorCommand> {
        let (mirror, east, west) = (self.mirror(), &self.east.state, &self.west.state);
        let difference =
            self.cursor.as_mut().map(|cursor| cursor.advance(east).unwrap()).unwrap_or_else(|| {
                let sums = west.mirror_checksums(&mirror.target);
                let compared =
                    Cursor::compare_with(east, Principal::superuser(), mirror.source.clone(), &sums, true)
                        .unwrap();
                self.cursor = Some(compared.0);
                west.mirror_changes(&mirror.target, &compared.1, compared.2)
            });
        mirror.step(&difference, east.revision_of(&mirror.source), 0)
    }

    fn sync(&mut self) {
        self.steps().into_iter().for_each(|command| drop(self.west.run(command.into()).unwrap()));
        let Mirror { source, target, .. } = self.mirror();
        let all = |cell: &Cell, scope| Difference::new(cell.state.items(scope), Vec::new());
        assert_eq!(all(&self.west, &target), all(&self.east, &source));
    }

    fn act(&mut self, action: Action) -> Outcome {
        self.west.run(self.mirror().command(action).into())
    }
}

#[test]
fn each_step_reaches_a_state_of_the_source_with_one_revision() {
    for (mut seed, source) in [(1_u64, "/s"), (2, "/")] {
        let mut below = |bound: u64| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (seed >> 33) % bound
        };
        let mut pair = Pair::new(tree(source), tree("/in/m"));
        pair.west.run(readers("/in", "local")).unwrap();
        let mut session = pair.east.open_session();
        for round in 0..2_000 {
            let name: String =
                (0..=below(4)).map(|_| ["/s", "/s", "/s-", "/s0"][below(4) as usize]).collect();
            let ephemeral = crate::command::Creation { ephemeral: true, ..file() };
            // Many of these are refused.
            let _ = match below(8) {
                0 | 1 => pair.east.run(write(&name, round.to_string())),
                2 => pair.east.run(increment(&name, 1)),
                3 => pair.east.run(create_directories(&name)),
                4 => pair.east.run(readers(&name, ["", "ops"][below(2) as usize])),
                5 => pair.east.by(session, open_node(&name, Some(ephemeral))),
                _ => pair.east.run(delete_tree(&name)),
            };
            if below(30) == 0 {
                pair.east.die(session);
                (session, pair.cursor) = (pair.east.open_session(), None);
            }
            if below(6) == 0 {
                let before = pair.west.state.revision();
                pair.sync();
                assert!(pair.west.state.revision() <= before + 1);
            }
        }
    }
}

#[test]
fn pieces_are_invisible_and_survive_a_snapshot() {
    let mut pair = Pair::of_trees();
    (0..5).for_each(|n| drop(pair.east.run(write(&format!("/s/{n}"), vec![n; MAX_CONTENTS_BYTES]))));
    let seen = |state: &State| {
        (state.revision(), state.node_count(), state.items(&tree("/")), state.usage(&path("/")))
    };
    let (before, mut steps) = (seen(&pair.west.state), pair.steps());
    let last = steps.pop().unwrap();
    assert_refused(&mut pair.west, steps[1].clone(), "in the meantime");
    for piece in steps {
        assert_refused(&mut pair.west, last.clone(), "in the meantime");
        let encoded = Request { identity: Identity::Anonymous, command: piece.into() }.encode().unwrap();
        pair.west.run(Request::decode(&encoded).unwrap().command).unwrap();
    }
    let mut snapshot = Vec::new();
    pair.west.state.write_snapshot(&mut snapshot).unwrap();
    pair.west.state = State::read_snapshot(&mut &snapshot[..]).unwrap();
    assert_eq!(seen(&pair.west.state), before);
    pair.west.run(last.into()).unwrap();
    assert_eq!(pair.west.state.tree.nodes.len(), before.1 + 5 + 1, "only the record is left");
    pair.sync();
}

#[test]
fn pieces_of_two_leaders_do_not_mix() {
    let mut pair = Pair::of_trees();
    let [first, second] = [1, 2].map(|byte| {
        pair.east.run(write("/s/a", vec![byte; MAX_CONTENTS_BYTES])).unwrap();
        pair.steps()
    });
    pair.west.run(second[0].clone().into()).unwrap();
    pair.west.run(first[0].clone().into()).unwrap();
    assert_refused(&mut pair.west, second[1].clone(), "in the meantime");
}

#[test]
fn a_step_must_begin_where_the_mirror_is_and_lead_forward() {
    let mut pair = Pair::of_trees();
    let nothing = |mirror: Mirror, revision| mirror.step(&Difference::default(), revision, 0).remove(0);
    let old = pair.mirror();
    pair.east.run(write("/s/a", "2")).unwrap();
    pair.sync();
    let now = pair.mirror();
    let others = [old, Mirror { history: 9, ..now.clone() }, Mirror { id: 9, ..now.clone() }];
    for step in others.map(|mirror| nothing(mirror, 9)).into_iter().chain([nothing(now.clone(), 1)]) {
        assert_refused(&mut pair.west, step, "in the meantime");
    }
    pair.act(Action::Report { at: now.position(), trouble: "restored".into(), stops: true }).unwrap();
    assert_refused(&mut pair.west, nothing(now, 9), "in the meantime");
    (pair.east, pair.cursor) = (cell(3), None);
    pair.act(Action::Resync { id: 8, history: 3 }).unwrap();
    pair.sync();
}

#[test]
fn catching_up_sends_little_and_changes_only_what_differs() {
    let mut pair = Pair::of_trees();
    (0..300).for_each(|n| drop(pair.east.run(write(&format!("/s/{n}"), "x"))));
    pair.sync();
    pair.east.run(write("/s/7", "y")).unwrap();
    pair.east.run(delete("/s/8")).unwrap();
    let sums = pair.west.state.mirror_checksums(&tree("/in/m"));
    let (_, _, sent) = Cursor::compare(&pair.east.state, Principal::anonymous(), tree("/s"), &sums).unwrap();
    assert!(sent.items.len() < 20, "{}", sent.items.len());
    (pair.cursor, pair.west.events) = (None, Vec::new());
    pair.sync();
    assert_eq!(
        Vec::from_iter(pair.west.events.iter().map(|event| event.path.as_str())),
        ["/in/m/8", "/in/m/7"]
    );
}

#[test]
fn nodes_are_read_only_until_the_promotion_which_deletes_ephemeral_ones() {
    let mut pair = Pair::of_trees();
    let (owner, reader) = (pair.east.open_session(), pair.west.open_session());
    pair.east.open_ephemeral(owner, "/s/e");
    pair.sync();
    let then = vec![TxnOperation::DeleteTree(DeleteTree { path: path("/in/m/a") })];
    for command in [
        write("/in/m/a", "2"),
        increment("/in/m/n", 1),
        create_directory("/in/m/d"),
        delete("/in/m/a"),
        delete_tree("/in"),
        readers("/in/m", "ops"),
        quota("/in/m/a", 1),
        open_node("/in/m/a", None),
        Command::Txn(Txn { guards: Vec::new(), then, otherwise: Vec::new() }),
    ] {
        let text = pair.west.by(reader, command).unwrap_err().to_string();
        assert!(text.contains("mirror"), "{text}");
    }
    let mode = Mode { read: true, write: false, change_acl: false };
    let open = OpenNode { path: path("/in/m/e"), mode, create: None, lock_delay_ms: 0, within: None };
    let handle = opened(pair.west.by(reader, Command::OpenNode(open)));
    pair.west.share(reader, handle).unwrap_err();
    pair.west.close(reader, handle).unwrap();
    pair.west.run(write("/in/m2", "beside")).unwrap();
    pair.sync();
    assert_eq!(pair.act(Action::Promote), counted(1, pair.east.state.revision()));
    assert!(pair.west.state.node(&path("/in/m/e")).is_none());
    assert!(matches!(pair.west.run(write("/in/m/a", "2")), Ok(Answer::Written { created: false, .. })));
}

#[test]
fn the_place_of_a_mirror_is_kept_before_its_first_copy() {
    let (east, mut west) = (cell(1), cell(2));
    west.run(create_directory("/m")).unwrap();
    west.run(addition(1, &east, tree("/"), tree("/in/m"))).unwrap();
    let session = west.open_session();
    let (old, above) = (west.open(session, "/m"), west.open(session, "/in"));
    west.run(addition(2, &east, tree("/"), tree("/m"))).unwrap();
    assert!(matches!(west.acquire(session, old), Err(Refusal::NodeDeleted { .. })));
    assert_refused(&mut west, delete("/in"), "contains a mirror");
    let verb = crate::command::Verb::Delete { if_generation: None };
    west.by(session, Command::OnHandle(crate::command::OnHandle { handle: above, verb })).unwrap_err();
    assert_refused(&mut west, MirrorCommand::new(1, tree("/in/m"), Action::Promote), "no copy yet");
}

#[test]
fn overlaps_and_cycles_are_refused() {
    let Pair { mut east, mut west, .. } = Pair::of_trees();
    west.run(write("/used/a", "1")).unwrap();
    for (target, why) in
        [("/in", "overlaps"), ("/in/m/x", "overlaps"), ("/used", "exists"), ("/acl", "configuration")]
    {
        assert_refused(&mut west, addition(1, &east, tree("/s"), tree(target)), why);
    }
    west.run(addition(1, &east, tree("/s"), tree("/in/m"))).unwrap();
    assert_eq!(west.state.mirrors().count(), 1);
    let mut north = cell(3);
    north.run(addition(1, &west, tree("/in"), tree("/n"))).unwrap();
    assert_refused(&mut east, addition(1, &west, tree("/in/m"), tree("/s/back")), "cycle");
    assert_refused(&mut east, addition(1, &north, tree("/n"), tree("/s/back")), "cycle");
    east.run(addition(1, &west, tree("/used"), tree("/s/back"))).unwrap();
}

#[test]
fn a_cycle_that_two_cells_close_at_once_takes_no_step() {
    let mut pair = Pair::of_trees();
    pair.east.run(addition(1, &cell(2), tree("/in"), tree("/s/back"))).unwrap();
    let step = pair.steps().remove(0);
    assert_refused(&mut pair.west, step, "cycle");
}

/// The difference skips what two versions of the tree share, which shows only in a tree with several levels.
#[test]
fn no_change_in_a_large_tree_is_missed() {
    let mut pair = Pair::of_trees();
    let mut numbers = (0_u64..).map(|number| twox_hash::XxHash3_64::oneshot(&number.to_le_bytes()));
    for changes in std::iter::once(1_500).chain(1..25) {
        for number in numbers.by_ref().take(changes) {
            let name = format!("/s/{}", number % 2_000);
            let command = if number % 3 == 0 { delete(&name) } else { write(&name, number.to_string()) };
            let request = Request { identity: Identity::Anonymous, command };
            let _ = pair.east.state.apply(request, pair.east.moment, &mut Vec::new());
        }
        pair.sync();
    }
}

#[test]
fn keys_that_the_source_begins_to_protect_reach_no_open_keyspace() {
    let mut pair = Pair::new(keys(""), keys(""));
    pair.east.run(readers("/s/a", "ops")).unwrap();
    let difference = pair.cursor.as_mut().unwrap().advance(&pair.east.state).unwrap();
    let refusal = pair.west.state.check_mirror_step(&pair.mirror(), &difference).unwrap_err();
    assert!(refusal.to_string().contains("everybody may read"), "{refusal}");
}

#[test]
fn quotas_count_whole_steps() {
    let mut pair = Pair::of_trees();
    pair.west.run(quota("/in/m", 10)).unwrap();
    pair.east.run(write("/s/z", "123456789")).unwrap();
    pair.sync();
    pair.east.run(write("/s/a", "123456789")).unwrap();
    pair.east.run(write("/s/z", "1")).unwrap();
    pair.sync();
    pair.east.run(write("/s/z", "12")).unwrap();
    let step = pair.steps().remove(0);
    assert_refused(&mut pair.west, step, "quota");
    pair.west.run(quota("/", 20)).unwrap();
    call(&mut pair.east, put("k", 0)).unwrap();
    assert_refused(&mut pair.west, addition(1, &pair.east, tree("/s"), tree("/new/m")), "quota");
    assert_refused(&mut pair.west, addition(1, &pair.east, keys(""), keys("")), "quota");
}

#[test]
fn mirrored_keys_must_fit_into_the_capacity_with_their_index() {
    let mut pair = Pair::of_trees();
    call(&mut pair.east, put("k", 0)).unwrap();
    pair.west.state.tree.quotas.capacity = Some(pair.west.state.memory_bytes() + 500);
    assert_refused(&mut pair.west, addition(1, &pair.east, keys(""), keys("")), "quota");
    pair.west.state.tree.quotas.capacity = Some(pair.west.state.memory_bytes() + 1_000);
    pair.west.run(addition(1, &pair.east, keys(""), keys(""))).unwrap();
}

#[test]
fn acls_apply_on_both_sides() {
    let (mut pair, nobody) = (Pair::of_trees(), Principal::anonymous());
    let (mut cursor, ..) = Cursor::compare(&pair.east.state, nobody.clone(), tree("/s"), &[0]).unwrap();
    pair.east.run(readers("/s/a", "ops")).unwrap();
    assert!(matches!(cursor.advance(&pair.east.state), Err(SourceError::Denied(..))));
    for scope in [tree("/s"), keys("")] {
        assert!(matches!(pair.east.state.mirror_summary(&nobody, &scope), Err(SourceError::Denied(..))));
    }
    let step = pair.steps().remove(0);
    assert_refused(&mut pair.west, step.clone(), "acl init");
    assert_refused(&mut pair.west, addition(1, &pair.east, keys(""), keys("")), "everybody may read");
    pair.west.run(write("/acl/admins", "ann")).unwrap();
    let names = AclNames { change_acl: "admins".into(), ..AclNames::default() };
    pair.west.run(Command::SetAcl(SetAcl { path: path("/"), names, if_generation: None })).unwrap();
    pair.west.run(step.into()).unwrap();
    assert!(pair.west.state.permissions(&nobody).read(&path("/in/m/a")).is_err());
    assert!(matches!(pair.act(Action::Remove), Err(Refusal::NotPermitted { .. })));
    pair.east.run(readers("/s", "ops")).unwrap();
    pair.sync();
    assert_eq!(pair.west.state.mirrors_for(&nobody).count(), 0);
}

#[test]
fn keys_are_copied_to_another_prefix_and_are_read_only() {
    let mut pair = Pair::new(keys("s/"), keys("m/"));
    // Another lease has the id that the mirror would take.
    call(&mut pair.west, Operation::Grant { id: 0x6d69_7272_6f72, ttl: 5 }).unwrap();
    let brief = [put("s/brief", 0), delete_keys("s/brief", "")];
    let lasting =
        [Operation::Grant { id: 5, ttl: 60 }, put("s/a", 0), put("s/b", 0), put("s/l", 5), put("t", 0)];
    brief.into_iter().chain(lasting).for_each(|operation| call(&mut pair.east, operation).unwrap());
    pair.sync();
    let store = pair.west.state.keyspace().store();
    assert_eq!((store.revision(), store.key_count()), (2, 3));
    let lease = store.get(b"m/l").unwrap().lease;
    for refused in [put("m/x", 0), delete_keys("m/a", ""), delete_keys("a", "z"), Operation::Revoke(lease)] {
        assert_eq!(call(&mut pair.west, refused), Err(keyspace::Error::PermissionDenied));
    }
    pair.west.moment.time_ms += 100_000;
    for allowed in
        [put("m0", 0), delete_keys("a", "m/"), Operation::Upkeep { ends_leases: true, compacts_to: None }]
    {
        call(&mut pair.west, allowed).unwrap();
    }
    pair.sync();
    for operation in [delete_keys("s/b", ""), put("t", 0), Operation::Compact(9)] {
        call(&mut pair.east, operation).unwrap();
    }
    assert_eq!(pair.cursor.take().unwrap().advance(&pair.east.state), Err(SourceError::Compacted));
    pair.sync();
    assert_eq!(pair.act(Action::Promote), counted(1, 9));
    call(&mut pair.west, put("m/x", 0)).unwrap();
    assert_refused(&mut pair.west, addition(1, &pair.east, keys("s/"), keys("m/")), "has keys");
}

/// Whatever a source sends, it changes only the mirror, and completely or not at all.
#[test]
fn fuzz_differences() {
    let pairs =
        [Pair::of_trees(), Pair::new(keys(""), keys("m"))].map(|pair| (pair.mirror(), pair.west.state));
    let pairs = std::panic::AssertUnwindSafe(pairs);
    bramah_fuzz::fuzz!("mirror", |bytes: &[u8]| {
        let decoded = bramah_fuzz::within_bytes((2 << 20) + 200 * bytes.len(), || {
            pieces::decode(&[Bytes::copy_from_slice(bytes)])
        });
        let Ok(difference) = decoded else { return };
        for (mirror, state) in &*pairs {
            let mut west = Cell { state: state.clone(), ..Cell::new() };
            let outcome = west.run(mirror.step(&difference, 9, 0).remove(0).into());
            assert!(outcome.is_ok() || west.state.digest() == state.digest());
            assert!(west.events.iter().all(|event| mirror.target.contains(&Scope::Tree(event.path.clone()))));
        }
    });
}

const NOW_MS: u64 = 1_800_000_000_000;

fn take_over(lock_delay_ms: Option<u64>) -> Action {
    Action::TakeOver { now_ms: NOW_MS, lock_delay_ms, end: End::Promotion }
}

fn hand_over(pair: &mut Pair) {
    let Mirror { source, target, .. } = pair.mirror();
    let summary = pair.west.state.mirror_summary(&Principal::superuser(), &target).unwrap();
    let action =
        Action::HandOver { cell: "west".into(), source: target, summary, now_ms: 0, pause: Pause::Switch };
    pair.east.run(MirrorCommand::new(unused_id(&pair.east), source, action).into()).unwrap();
}

fn unused_id(cell: &Cell) -> u64 {
    100 + cell.state.mirrors().count() as u64
}

fn reloaded(state: &crate::state::State) -> crate::state::State {
    let mut bytes = Vec::new();
    state.write_snapshot(&mut bytes).unwrap();
    crate::state::State::read_snapshot(&mut &bytes[..]).unwrap()
}

/// Guarantee I-4.
#[test]
fn a_promoted_subtree_has_higher_numbers_and_delays_only_its_own_locks() {
    let mut pair = Pair::of_trees();
    pair.west.run(write("/own", "")).unwrap();
    pair.act(take_over(None)).unwrap();
    pair.west.state = reloaded(&pair.west.state);
    pair.west.run(write("/in/m/new", "")).unwrap();
    let generation = |name| pair.west.state.node(&path(name)).unwrap().lock_generation;
    let least = NOW_MS * 1_000 - 1;
    assert!(
        [generation("/in/m/a"), generation("/in/m/new"), pair.west.state.revision()]
            .iter()
            .all(|it| *it >= least)
    );
    assert_eq!(generation("/own"), 0);
    let session = pair.west.open_session();
    let [own, promoted] =
        ["/own", "/in/m/new"].map(|name| opened(pair.west.by(session, open_node(name, None))));
    let waits =
        |cell: &mut Cell, handle| matches!(cell.share(session, handle), Ok(Answer::LockWaiting { .. }));
    assert!(!waits(&mut pair.west, own) && waits(&mut pair.west, promoted));
    pair.west.moment.time_ms += 120_001;
    assert!(!waits(&mut pair.west, promoted));
}

/// Guarantee I-4.
#[test]
fn promoted_keys_have_higher_numbers_and_one_more_time_to_live() {
    let mut pair = Pair::new(keys("s/"), keys("m/"));
    let grants = [Operation::Grant { id: 5, ttl: 10 }, Operation::Grant { id: 6, ttl: 500 }];
    for operation in grants.into_iter().chain([put("s/a", 0), put("s/brief", 5), put("s/long", 6)]) {
        call(&mut pair.east, operation).unwrap();
    }
    pair.sync();
    pair.act(take_over(None)).unwrap();
    pair.west.state = reloaded(&pair.west.state);
    let store = pair.west.state.keyspace().store();
    let (key, least) = (store.get(b"m/a").unwrap(), NOW_MS as i64 * 1_000);
    assert!([key.revision, key.created, key.puts, store.compacted()].iter().all(|it| *it >= least));
    assert_eq!(store.history_bytes(), 0);
    for (later_ms, left) in [(9_000, 3), (2_000, 2), (490_000, 1)] {
        pair.west.moment.time_ms += later_ms;
        call(&mut pair.west, Operation::Upkeep { ends_leases: true, compacts_to: None }).unwrap();
        assert_eq!(pair.west.state.keyspace().store().key_count(), left);
    }
    assert_eq!(pair.west.state.keyspace().leases().count(), 0);
}

#[test]
fn a_restored_mirror_takes_no_step_until_it_is_resumed() {
    let mut pair = Pair::of_trees();
    pair.west.state.begin_history(9, NOW_MS).unwrap();
    pair.west.state = reloaded(&pair.west.state);
    pair.east.run(delete("/s/a")).unwrap();
    let step = pair.steps().remove(0);
    assert_refused(&mut pair.west, step.clone(), OVERTAKEN);
    pair.act(Action::Resume).unwrap();
    pair.west.run(step.into()).unwrap();
    pair.west.state.rules = crate::rules::Rules::of(5);
    assert!(
        pair.act(Action::Pause).is_err() && !pair.mirror().is_stopped,
        "replicas of version 5 do not know it"
    );
}

#[test]
fn keys_that_replace_others_need_no_room_of_their_own() {
    let mut pair = Pair::new(keys("s/"), keys("m/"));
    for letter in *b"abc" {
        let value = Some(vec![letter; 100_000].into());
        let large = Put { key: "s/large".into(), value, lease: Some(0), returns_previous: false };
        call(&mut pair.east, Operation::Step(Step::Put(large))).unwrap();
        pair.west.state.tree.quotas.capacity = Some(150_000);
        pair.sync();
    }
}

/// Guarantee I-5.
#[test]
fn a_subtree_that_is_handed_over_loses_its_holders_and_still_reaches_its_mirror() {
    let mut pair = Pair::of_trees();
    let session = pair.east.open_session();
    pair.east.open_ephemeral(session, "/s/e");
    let handle = opened(pair.east.by(session, open_node("/s/a", None)));
    pair.east.share(session, handle).unwrap();
    (0..2).for_each(|_| hand_over(&mut pair));
    assert_refused(&mut pair.east, write("/s/a", "2"), "read-only");
    assert!(pair.east.state.handle(session, handle).is_none());
    assert!(pair.east.state.lock_delay_within(&path("/s")) >= 60_000);
    pair.east.close(session, handle).unwrap();
    assert_eq!(pair.east.state.lock_delay_within(&path("/s")), 0);
    pair.sync();
    assert!(pair.west.state.node(&path("/in/m/e")).is_none());
}

/// Guarantee I-5.
#[test]
fn the_leases_of_keys_that_are_handed_over_cannot_be_renewed() {
    let mut pair = Pair::new(keys("s/"), keys("m/"));
    for operation in [Operation::Grant { id: 5, ttl: 10 }, put("s/lock", 5), put("other", 5)] {
        call(&mut pair.east, operation).unwrap();
    }
    hand_over(&mut pair);
    assert_eq!(call(&mut pair.east, Operation::Renew(5)), Err(keyspace::Error::LeaseNotFound));
    assert_eq!(pair.east.state.keyspace().store().key_count(), 2);
    pair.east.moment.time_ms += 11_000;
    call(&mut pair.east, Operation::Upkeep { ends_leases: true, compacts_to: None }).unwrap();
    pair.sync();
    assert_eq!([&pair.east, &pair.west].map(|cell| cell.state.keyspace().store().key_count()), [1, 1]);
}

#[test]
fn the_values_of_a_large_step_take_the_memory_of_its_pieces() {
    let mut pair = Pair::new(keys("app/"), keys("app/"));
    let sizes = [100, 1_200_000, 3, 700_000, 200_000, 200_000, 0, 600_000, 600_000];
    for (number, size) in (0_u8..).zip(sizes) {
        let (key, value) = (format!("app/{number}").into(), Some(vec![number; size].into()));
        let put = Put { key, value, lease: Some(0), returns_previous: false };
        call(&mut pair.east, Operation::Step(Step::Put(put))).unwrap();
    }
    let mut steps = pair.steps();
    let (last, count) = (steps.pop().unwrap(), steps.len() as u32);
    steps.into_iter().for_each(|piece| drop(pair.west.run(piece.into()).unwrap()));
    let mut snapshot = Vec::new();
    pair.west.state.write_snapshot(&mut snapshot).unwrap();
    pair.west.state = State::read_snapshot(&mut &snapshot[..]).unwrap();
    let pieces: Vec<_> = (0..count).map(|index| pair.west.state.piece(ID, index).unwrap()).collect();
    pair.west.run(last.into()).unwrap();
    for key in ["app/0", "app/1", "app/3", "app/4", "app/5", "app/7"] {
        let value = pair.west.state.keyspace().store().get(key.as_bytes()).unwrap().value.as_ptr();
        assert!(pieces.iter().any(|piece| piece.as_ptr_range().contains(&value)), "{key}");
    }
    pair.sync();
}

#[test]
fn unchanged_values_from_the_source_need_no_memory() {
    let mut pair = Pair::of_trees();
    pair.east.run(write("/s/same", vec![1; 100_000])).unwrap();
    pair.sync();
    pair.east.run(write("/s/new", vec![2; 30_000])).unwrap();
    let mut encoded = Vec::new();
    let all = Difference::new(pair.east.state.items(&tree("/s")), Vec::new());
    all.items.iter().for_each(|item| item.encode(&mut encoded));
    let mut received = Difference::default();
    let needed =
        pair.west.state.receive_items(&tree("/in/m"), &mut received, &encoded, Purpose::Step).unwrap();
    assert_eq!(received, all);
    assert!((30_000..32_000).contains(&needed), "{needed}");

    let (west, mut received) = (&pair.west.state, Difference::default());
    let needed = west.receive_items(&tree("/in/m"), &mut received, &encoded, Purpose::Comparison).unwrap();
    let differing = west.mirror_changes(&tree("/in/m"), &[0], received);
    assert!(needed < 1_000 && differing.value_bytes() == 0, "a comparison keeps no values");
    assert_eq!(Vec::from_iter(differing.items.iter().map(|item| &item.name)), ["/new"]);
}

/// Guarantee I-4. The first cell has numbers from a clock that was ahead.
#[test]
fn a_promoted_mirror_of_a_mirror_passes_the_numbers_of_both_sources() {
    const NOW_MS: u64 = 1_800_000_000_000;
    let mut first = Pair::of_trees();
    first.east.state.continue_tree_at(&path("/"), (NOW_MS + 86_400_000) * 1_000);
    first.sync();
    let (middle, mut last) = (first.west, cell(3));
    last.run(addition(ID, &middle, tree("/in/m"), tree("/m"))).unwrap();
    let mut second = Pair { east: middle, west: last, cursor: None };
    second.sync();
    let (mirror, seen) = (second.mirror(), second.cursor.as_ref().unwrap().upstream_revision());
    let past = mirror.past.before_step(0, seen);
    assert_eq!(past.before_step(0, seen + 1), past);
    second.act(Action::Past { at: mirror.position(), past }).unwrap();
    second.act(take_over(None)).unwrap();
    assert!(second.west.state.revision() > first.east.state.revision());
}

#[test]
fn no_other_key_can_have_the_lease_of_a_mirrored_one() {
    let mut pair = Pair::new(keys("s/"), keys("m/"));
    for operation in [Operation::Grant { id: 5, ttl: 10 }, put("s/lock", 5)] {
        call(&mut pair.east, operation).unwrap();
    }
    pair.sync();
    let placeholder = pair.west.state.keyspace().store().get(b"m/lock").unwrap().lease;
    assert_eq!(call(&mut pair.west, put("own", placeholder)), Err(keyspace::Error::PermissionDenied));
}
