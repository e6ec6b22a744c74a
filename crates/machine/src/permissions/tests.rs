//! The rows of the table in `docs/permissions.md`.

use super::*;
use crate::command::{
    Command, Comparison, CreateDirectory, Creation, Delete, DeleteTree, Guard, Increment, OpenNode,
    RaiseVersion, ResetCounter, SetAcl, SetContents, SetQuota, Txn, TxnOperation,
};
use crate::names::id::SessionId;
use crate::names::sequencer::Sequencer;
use crate::results::outcome::{Answer, Outcome};
use crate::results::stat::NodeKind;
use crate::sessions::handle::Mode;
use crate::sessions::session::Identity;
use crate::testing::*;
use crate::tree::event::Change;
use crate::tree::quota::Quota;

const READ_ONLY: Mode = Mode { read: true, write: false, change_acl: false };

fn known(name: &str) -> Principal {
    Principal::named(name).unwrap()
}

fn names(read: &str, write: &str, change_acl: &str) -> AclNames {
    AclNames { read: read.into(), write: write.into(), change_acl: change_acl.into() }
}

fn set_acl(text: &str, names: AclNames) -> Command {
    Command::SetAcl(SetAcl { path: path(text), names, if_generation: None })
}

fn set_quota(text: &str, nodes: u64, bytes: u64) -> Command {
    let quota = Quota { nodes: Some(nodes), bytes: Some(bytes) };
    Command::SetQuota(SetQuota { path: path(text), quota })
}

fn delete_tree(text: &str) -> Command {
    Command::DeleteTree(DeleteTree { path: path(text) })
}

/// A cell of the newest version in which `ann` and `ben` are in the ACLs of their names.
fn cell() -> Cell {
    let mut cell = Cell::with(&["/acl"]);
    cell.run(Command::RaiseVersion(RaiseVersion { to: crate::rules::NEWEST_VERSION })).unwrap();
    cell.run(set("/acl/ann", "ann")).unwrap();
    cell.run(set("/acl/ben", "ben")).unwrap();
    cell
}

fn by(cell: &mut Cell, name: &str, command: Command) -> Outcome {
    cell.apply(Identity::sessionless(known(name), None), command)
}

fn session_of(cell: &mut Cell, name: &str) -> SessionId {
    match by(cell, name, open_session(12_000)) {
        Ok(Answer::SessionOpened { session, .. }) => session,
        other => panic!("{other:?}"),
    }
}

/// Every command that names a node, in the forms that could tell something of this one.
fn commands_on(text: &str) -> Vec<TxnOperation> {
    let path = || path(text);
    let mut all = Vec::new();
    for if_generation in [None, Some(0), Some(1), Some(2)] {
        for parents in [false, true] {
            let contents = "x".into();
            all.push(TxnOperation::SetContents(SetContents {
                path: path(),
                contents,
                if_generation,
                parents,
            }));
        }
        all.push(TxnOperation::Delete(Delete { path: path(), if_generation }));
        all.push(TxnOperation::SetAcl(SetAcl { path: path(), names: AclNames::default(), if_generation }));
    }
    for bound in [None, Some(3)] {
        for create in [false, true] {
            let (floor, ceiling) = (bound, bound);
            all.push(TxnOperation::Increment(Increment { path: path(), delta: 1, create, floor, ceiling }));
            all.push(TxnOperation::ResetCounter(ResetCounter {
                path: path(),
                value: 1,
                expect: bound,
                create,
            }));
        }
    }
    for parents in [false, true] {
        all.push(TxnOperation::CreateDirectory(CreateDirectory { path: path(), parents }));
    }
    all.push(TxnOperation::DeleteTree(DeleteTree { path: path() }));
    all
}

fn guards_on(text: &str) -> Vec<Guard> {
    let sequencer = Sequencer { path: path(text), instance: 5, generation: 1, shared: false };
    vec![
        Guard::Exists(path(text)),
        Guard::Absent(path(text)),
        Guard::Generation(path(text), 1),
        Guard::Counter(path(text), Comparison::AtLeast, 3),
        Guard::Held(sequencer),
    ]
}

fn openings_of(text: &str) -> Vec<Command> {
    let kinds = [NodeKind::File, NodeKind::Counter, NodeKind::Directory];
    let creations = kinds
        .into_iter()
        .flat_map(|kind| [false, true].map(|must| Some(Creation { kind, must, parents: must, ..file() })));
    let open =
        |create| OpenNode { path: path(text), mode: READ_ONLY, create, lock_delay_ms: 0, within: None };
    std::iter::once(None).chain(creations).map(|create| Command::OpenNode(open(create))).collect()
}

/// All that `ben` is told of some names, by every command and every read, as text.
fn told_to_ben(cell: &mut Cell, texts: &[&str]) -> Vec<String> {
    let session = session_of(cell, "ben");
    let mut told = Vec::new();
    let mut note = |what: &dyn std::fmt::Debug, answer: String| told.push(format!("{what:?}: {answer}"));
    for text in texts {
        for operation in commands_on(text) {
            let alone = operation.clone().command();
            note(&alone, format!("{:?}", by(cell, "ben", alone.clone())));
            let txn = Txn { guards: Vec::new(), then: vec![operation], otherwise: Vec::new() };
            note(&alone, format!("in a transaction: {:?}", by(cell, "ben", Command::Txn(txn))));
        }
        for guard in guards_on(text) {
            let txn = Txn { guards: vec![guard.clone()], then: Vec::new(), otherwise: Vec::new() };
            note(&guard, format!("{:?}", by(cell, "ben", Command::Txn(txn))));
        }
        for open in openings_of(text) {
            note(&open, format!("{:?}", cell.by(session, open.clone())));
        }
        note(&"quota", format!("{:?}", by(cell, "ben", set_quota(text, 1, 1))));
        let ben = known("ben");
        let permissions = cell.state.permissions(&ben);
        let sequencer = Sequencer { path: path(text), instance: 5, generation: 1, shared: false };
        note(&"check", format!("{:?}", permissions.check_sequencer(&sequencer)));
        note(
            &"read",
            match permissions.read(&path(text)) {
                Ok(node) => format!("{:?} {:?} {:?}", node.stat(), node.directory(None, 9), node.quota()),
                Err(refusal) => refusal.to_string(),
            },
        );
    }
    let ben = known("ben");
    let permissions = cell.state.permissions(&ben);
    let root = Path::root();
    let listed = permissions.read(&root).and_then(|root| root.directory(None, 99));
    told.push(format!("{listed:?} {:?}", permissions.read(&root).and_then(|root| root.quota())));
    told.push(format!(
        "{:?}",
        permissions.locks_below(&root, None).map(|lock| &lock.path).collect::<Vec<_>>()
    ));
    let sessions = cell.state.sessions().map(|(id, _)| permissions.handles_of(id).count());
    told.push(format!("{:?}", sessions.collect::<Vec<_>>()));
    told
}

fn difference<'a>(one: &'a [String], other: &'a [String]) -> Option<(&'a String, &'a String)> {
    assert_eq!(one.len(), other.len());
    one.iter().zip(other).find(|(one, other)| one != other)
}

/// Who may not read a directory is told the same whatever is in it: that a name is taken or free, by what, and what is
/// done with it make no difference in any answer.
#[test]
fn nothing_is_told_of_a_hidden_directory() {
    let told = |inside: &[Command], locked: bool| {
        let mut cell = cell();
        cell.run(create_directory("/d")).unwrap();
        cell.run(set_acl("/d", names("ann", "ann", "ann"))).unwrap();
        let session = session_of(&mut cell, "ann");
        for command in inside {
            by(&mut cell, "ann", command.clone()).unwrap();
        }
        if locked {
            let handle = cell.open(session, "/d/x");
            cell.acquire(session, handle).unwrap();
        }
        told_to_ben(&mut cell, &["/d/x", "/d/x/y", "/d/x/y/z", "/d"])
    };
    let nothing = told(&[], false);
    assert!(nothing.iter().filter(|told| told.contains("NotPermitted")).count() > 100);
    for (inside, locked) in [
        (vec![set("/d/x", "secret")], false),
        (vec![set("/d/x", "secret")], true),
        (vec![increment("/d/x", 3)], false),
        (vec![create_directory("/d/x"), set("/d/x/y", "secret")], false),
        (vec![create_directories("/d/x/y/z")], false),
        (vec![set("/d/x", "1"), set_acl("/d/x", names("ann", "ann", ""))], false),
    ] {
        // What its opener may change the ACL of is no secret to him.
        let open = inside.iter().any(|command| matches!(command, Command::SetAcl(_)));
        let told = told(&inside, locked);
        let differs = difference(&told, &nothing);
        assert_eq!(differs.is_some(), open, "{inside:?}: {differs:?}");
    }
}

/// Who may read a directory learns the names and kinds in it, and nothing else of what it may not read.
#[test]
fn a_name_and_a_kind_are_told_of_a_hidden_node() {
    let told = |secret: &'static str, count: i64, inside: &[&str], locked: bool| {
        let mut cell = cell();
        for command in [set("/f", "x"), increment("/n", 1), create_directory("/d")] {
            cell.run(command).unwrap();
        }
        for text in ["/f", "/n", "/d"] {
            cell.run(set_acl(text, names("ann", "ann", "ann"))).unwrap();
        }
        let session = session_of(&mut cell, "ann");
        by(&mut cell, "ann", set("/f", secret)).unwrap();
        by(&mut cell, "ann", reset("/n", count, None)).unwrap();
        inside.iter().for_each(|text| drop(by(&mut cell, "ann", set(text, "x")).unwrap()));
        if locked {
            let handle = cell.open(session, "/f");
            cell.acquire(session, handle).unwrap();
        }
        let ben = known("ben");
        let (entries, _) =
            cell.state.permissions(&ben).read(&Path::root()).unwrap().directory(None, 9).unwrap();
        let shown: Vec<_> =
            entries.iter().map(|entry| (&*entry.name, entry.stat.kind, entry.stat.is_hidden())).collect();
        assert_eq!(
            shown,
            [
                ("acl", NodeKind::Directory, false),
                ("d", NodeKind::Directory, true),
                ("f", NodeKind::File, true),
                ("n", NodeKind::Counter, true)
            ]
        );
        told_to_ben(&mut cell, &["/f", "/n", "/d", "/d/x"])
    };
    let first = told("4711", 5, &[], false);
    assert_eq!(difference(&told("8", -77, &["/d/x", "/d/y"], true), &first), None);
}

/// Who may write and not read learns what its own writes answer: kind, generation, a counter's value, the lock. Not what is
/// in a file, nor how many nodes are in a directory.
#[test]
fn who_may_only_write_learns_what_its_writes_answer() {
    let mut cell = cell();
    for command in [set("/f", "4711"), increment("/n", 5), create_directory("/d"), set("/d/x", "y")] {
        cell.run(command).unwrap();
    }
    for text in ["/f", "/n", "/d"] {
        cell.run(set_acl(text, names("ann", "ben", "ann"))).unwrap();
    }
    assert!(matches!(by(&mut cell, "ben", increment("/n", 1)), Ok(Answer::Counter { value: 6, .. })));
    assert!(matches!(by(&mut cell, "ben", set("/f", "1")), Ok(Answer::Written { generation: 2, .. })));
    let refused = by(&mut cell, "ben", delete("/d")).unwrap_err();
    assert_eq!(refused, Refusal::NotEmpty { path: path("/d"), children: 0 });
    assert_eq!(
        refused.to_string(),
        "/d cannot be deleted because it has children; delete its contents first"
    );
    let refused = by(&mut cell, "ann", delete_tree("/d")).unwrap_err();
    assert!(
        matches!(refused, Refusal::NotPermitted { right: Right::Write, .. }),
        "she may read it, not write"
    );
    let ben = known("ben");
    for text in ["/f", "/n", "/d"] {
        assert!(cell.state.permissions(&ben).read(&path(text)).is_err());
    }
    // A node in it that is not his to delete is not named to him: what he lacks is the right to see it.
    cell.run(set_acl("/d/x", names("ann", "ann", "ann"))).unwrap();
    let said = by(&mut cell, "ben", delete_tree("/d")).unwrap_err().to_string();
    assert_eq!(said, "ben may not read /d: the ACL /acl/ann does not list ben");
    assert!(matches!(by(&mut cell, "ben", set("/d/y", "z")), Ok(Answer::Written { created: true, .. })));
    assert!(
        matches!(by(&mut cell, "ben", set("/d/x", "z")), Err(Refusal::NotPermitted { path: at, .. }) if at == path("/d/x"))
    );
}

/// What is below a quota is told whole to who may set it; others are told of what they may read, and a refusal leaves the
/// sum out.
#[test]
fn a_quota_does_not_measure_hidden_nodes() {
    let mut cell = cell();
    for command in [create_directory("/d"), set("/d/open", "12"), set("/d/hidden", "4711")] {
        cell.run(command).unwrap();
    }
    cell.run(set_acl("/d/hidden", names("ann", "ann", "ann"))).unwrap();
    cell.run(set_acl("/d", names("", "", "ann"))).unwrap();
    by(&mut cell, "ann", set_quota("/d", 9, 10)).unwrap();
    let used = |cell: &Cell, name: &str| {
        let principal = known(name);
        let (_, used) = cell.state.permissions(&principal).read(&path("/d")).unwrap().quota().unwrap();
        (used.nodes, used.bytes)
    };
    assert_eq!((used(&cell, "ann"), used(&cell, "ben")), ((2, 6), (1, 2)));
    let said = |outcome: Outcome| outcome.unwrap_err().to_string();
    assert_eq!(
        said(by(&mut cell, "ben", set("/d/new", "12345"))),
        "/d/new would take /d past its quota of 10 bytes; delete something in that directory, or raise the quota"
    );
    assert_eq!(
        said(by(&mut cell, "ann", set("/d/new", "12345"))),
        "/d/new would take /d to 11 bytes, but its quota allows 10; delete something in that directory, or raise the quota"
    );
}

/// An event is told to who might read the node then, and may read it now, or might when it was deleted.
#[test]
fn events_keep_to_the_acl_of_then_and_now() {
    let mut cell = cell();
    cell.told();
    let (open, hidden) = (AclNames::default(), names("ann", "ann", "ann"));
    cell.run(increment("/n", 1)).unwrap();
    cell.run(set_acl("/n", hidden.clone())).unwrap();
    by(&mut cell, "ann", increment("/n", 123_456)).unwrap();
    by(&mut cell, "ann", delete("/n")).unwrap();
    let events = cell.told();
    assert!(events.iter().all(|event| event.instance == events[0].instance));
    let (ann, ben) = (known("ann"), known("ben"));
    let told = |principal, newest: &AclNames| {
        let permissions = cell.state.permissions(principal);
        events.iter().map(|event| permissions.may_hear(event, newest)).collect::<Vec<_>>()
    };
    assert_eq!(told(&ann, &hidden), [true; 4]);
    assert_eq!(told(&ben, &hidden), [false; 4], "nor what was open, since it was hidden later");
    assert_eq!(told(&ben, &open), [true, false, false, false], "nor what was hidden, though it is open now");
    cell.run(increment("/m", 1)).unwrap();
    cell.run(set_acl("/m", hidden.clone())).unwrap();
    let made = cell.told().swap_remove(0);
    assert!(!cell.state.permissions(&ben).may_hear(&made, &open), "it is still there, and hidden");
    let session = cell.open_session();
    let handle = cell.open(session, "/acl");
    cell.acquire(session, handle).unwrap();
    let of_lock = cell.told().pop().unwrap();
    assert!(matches!(of_lock.change, Change::LockAcquired { .. }));
    assert!(cell.state.permissions(&ben).may_hear(&of_lock, &open));
    assert!(!cell.state.permissions(&ben).may_hear(&of_lock, &hidden));
}

/// A listing that goes on in a state of a while ago tells of no node that is hidden by now, nor of one that was then.
#[test]
fn an_old_listing_keeps_to_the_acl_of_now() {
    let mut cell = cell();
    for text in ["/d/closed", "/d/opened", "/d/open"] {
        cell.run(set_with(text, "x", None, true)).unwrap();
    }
    cell.run(set_acl("/d/opened", names("ann", "ann", "ann"))).unwrap();
    let old = cell.state.clone();
    cell.run(set_acl("/d/closed", names("ann", "ann", "ann"))).unwrap();
    by(&mut cell, "ann", set_acl("/d/opened", AclNames::default())).unwrap();
    let ben = known("ben");
    let hidden = |cell: &Cell| {
        let directory = cell.state.permissions(&ben).read(&path("/d")).unwrap();
        let (entries, _) = directory.directory_in(&old, None, 9).unwrap().unwrap();
        entries.iter().map(|entry| entry.stat.is_hidden()).collect::<Vec<_>>()
    };
    assert_eq!(hidden(&cell), [true, false, true]);
    cell.run(set_acl("/d", names("ann", "", ""))).unwrap();
    assert!(cell.state.permissions(&ben).read(&path("/d")).is_err());
}

/// The cell's rules of before hold until all replicas know these.
#[test]
fn the_outcomes_of_version_1_stay() {
    let mut cell = Cell::with(&["/acl", "/d"]);
    cell.run(set("/acl/ann", "ann")).unwrap();
    cell.run(set("/d/f", "x")).unwrap();
    for text in ["/d/f", "/d"] {
        cell.run(set_acl(text, names("ann", "ann", "ann"))).unwrap();
    }
    assert_eq!(by(&mut cell, "ben", delete("/d/none")), Err(Refusal::NotFound { path: path("/d/none") }));
    let said = by(&mut cell, "ben", delete("/d/f")).unwrap_err().to_string();
    assert_eq!(said, "ben may not write /d/f: the ACL /acl/ann does not list ben");
    cell.run(set("/acl/ann", "\u{feff}ann")).unwrap();
    assert!(by(&mut cell, "ann", delete("/d/f")).is_err());
    cell.run(Command::RaiseVersion(RaiseVersion { to: 2 })).unwrap();
    by(&mut cell, "ann", delete("/d/f")).unwrap();
    for text in ["/d/f", "/d/none"] {
        let said = by(&mut cell, "ben", delete(text)).unwrap_err().to_string();
        assert_eq!(said, "ben may not write /d: the ACL /acl/ann does not list ben");
    }
}

fn is_nobody_left(refusal: &Refusal) -> bool {
    matches!(refusal, Refusal::Invalid(crate::results::invalid::Invalid::NobodyLeft { .. }))
}

/// ACL names after which nobody could ever change a node's ACL again are refused, whichever way they are set.
#[test]
fn nobody_locks_everybody_out() {
    let mut cell = Cell::new();
    cell.run(Command::RaiseVersion(RaiseVersion { to: 2 })).unwrap();
    let ops = names("ops", "ops", "ops");
    let said = cell.refused(set_acl("/", ops.clone())).to_string();
    assert!(said.contains("/acl/ops lists nobody") && said.contains("write that file first"), "{said}");
    let session = cell.open_session();
    let root = cell.open(session, "/");
    let verb = crate::command::Verb::SetAcl { names: ops.clone(), if_generation: None };
    let through = cell.by(session, Command::OnHandle(crate::command::OnHandle { handle: root, verb }));
    assert_eq!(through.unwrap_err().to_string(), said);
    // As long as somebody can write the file, it may come later.
    cell.run(create_directory("/d")).unwrap();
    cell.run(set_acl("/d", ops.clone())).unwrap();
    cell.run(create_directory("/acl")).unwrap();
    cell.run(set("/acl/ops", "# nobody yet\r\n")).unwrap();
    cell.run(set_acl("/", ops.clone())).unwrap();
    assert!(is_nobody_left(&cell.refused(set_acl("/acl/ops", ops.clone()))));
    cell.run(set("/acl/ops", "alice")).unwrap();
    by(&mut cell, "alice", set_acl("/acl", ops.clone())).unwrap();
    by(&mut cell, "alice", set_acl("/acl/ops", ops)).unwrap();
    by(&mut cell, "alice", set_acl("/", AclNames::default())).unwrap();
}

/// Nor does somebody with ACLs that guard each other, or with the names that a node is made with.
#[test]
fn nobody_is_locked_out_in_a_roundabout_way() {
    let mut cell = Cell::newest();
    let session = cell.open_session();
    let mut create = |text: &str, contents: &'static str, names: AclNames| {
        let create = Some(Creation { acl: Some(names), contents: contents.into(), parents: true, ..file() });
        let mode = Mode { read: true, ..Mode::default() };
        let open = OpenNode { path: path(text), mode, create, lock_delay_ms: 0, within: None };
        cell.by(session, Command::OpenNode(open))
    };
    let guarded_by = |name: &str| names("", name, name);
    create("/acl/one", "", guarded_by("two")).unwrap();
    assert!(is_nobody_left(&create("/acl/two", "", guarded_by("one")).unwrap_err()));
    assert!(is_nobody_left(&create("/acl/own", "", guarded_by("own")).unwrap_err()));
    create("/acl/own", "ann", guarded_by("own")).unwrap();
    // Who may write the file of the one may let somebody into it, and so on.
    create("/acl/two", "", guarded_by("own")).unwrap();
    create("/f", "", guarded_by("one")).unwrap();
    let no_name = cell.refused(set_acl("/", names("", "", "a/b")));
    assert!(matches!(no_name, Refusal::Invalid(crate::results::invalid::Invalid::AclName(_))));
}

/// The way back for whoever runs the cell: a principal that no ACL can keep out, and that no client can name.
#[test]
fn the_superuser_may_do_everything() {
    let mut cell = cell();
    cell.run(set("/f", "x")).unwrap();
    cell.run(set_acl("/f", names("ann", "ann", "ann"))).unwrap();
    cell.run(set_acl("/", names("ann", "ann", "ann"))).unwrap();
    by(&mut cell, "ann", set("/acl/ann", "gone")).unwrap();
    assert!(by(&mut cell, "ann", set_acl("/", AclNames::default())).is_err());
    let superuser = Principal::superuser();
    assert_eq!(
        cell.state.permissions(&superuser).read(&path("/f")).unwrap().contents().unwrap().contents,
        "x"
    );
    cell.state.permissions(&superuser).permit_administration().unwrap();
    let identity = Identity::sessionless(superuser, None);
    cell.apply(identity.clone(), set_acl("/", AclNames::default())).unwrap();
    cell.apply(identity, delete("/f")).unwrap();
    assert!(Principal::named(Principal::superuser().name()).is_err());
    assert_eq!(Principal::superuser().to_string(), "superuser");
}

/// Guarantee A-1: a copy of everything also contains what the ACLs hide, so they do not give the right to it.
#[test]
fn only_a_superuser_reads_everything() {
    let mut cell = cell();
    let may = |cell: &Cell, principal: &Principal| cell.state.permissions(principal).may_read_everything();
    assert!(may(&cell, &known("ann")) && may(&cell, &Principal::anonymous()), "nothing is hidden");
    cell.run(set("/f", "hidden")).unwrap();
    cell.run(set_acl("/f", names("ann", "ann", "ann"))).unwrap();
    assert!(!may(&cell, &known("ann")) && !may(&cell, &Principal::anonymous()));
    assert!(may(&cell, &Principal::superuser()));
}
