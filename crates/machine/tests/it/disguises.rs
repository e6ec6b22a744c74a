//! The disguised commands of cell version 5 with every kind of sender and condition, including those that no replica sends.
//! Replicas of all releases must agree on these too, so each test compares a hash of everything that happened with the
//! one that release 39d52ebc computes.

use std::collections::BTreeSet;
use std::hash::Hasher;

use bramah_machine::keyspace::{Call, Operation, Origin};
use bramah_machine::mirror::{Action, Difference, MirrorCommand, Scope, Summary};
use bramah_machine::{
    AclNames, BatchBuilder, CellMap, Command, Conditions, CreateDirectory, Identity, OpenSession, Outcome,
    Path, Principal, RaiseVersion, Request, SessionId, SessionStep, SetAcl, SetContents, State, Txn,
    TxnOperation, encode_outcomes,
};
use twox_hash::XxHash3_64;

const CELLS: &str = "self east 1\ncell west 2 west:7501\n";
const REVOKED: [u8; 16] = [0xab; 16];

fn path(text: &str) -> Path {
    Path::parse(text).unwrap()
}

fn write(name: &str, text: &str) -> SetContents {
    SetContents { path: path(name), contents: text.to_owned().into(), if_generation: None, parents: true }
}

fn known(name: &str, key: Option<&str>) -> Identity {
    Identity::Known { principal: Principal::named(name).unwrap(), key: key.map(Vec::from) }
}

fn map(mounts: &str, generation: u64) -> Command {
    CellMap::write(format!("{CELLS}{mounts}").into(), generation)
}

fn mirror(id: u64, top: &str, action: Action) -> Command {
    MirrorCommand::new(id, Scope::Tree(path(top)), action).into()
}

fn addition() -> Action {
    let mut summary = Summary::default();
    summary.history = 2;
    Action::Add { cell: "west".into(), source: Scope::Tree(path("/s")), summary, now_ms: 0 }
}

fn call(number: u64, operation: Operation) -> Command {
    Command::Keyspace(Box::new(Call {
        origin: Origin { sender: 1, number, settled: 0 },
        token: None,
        operation,
    }))
}

fn changed(mut command: Command, change: impl FnOnce(&mut SetContents)) -> Command {
    let Command::SetContents(set) = &mut command else { panic!("{command:?} is no write") };
    change(set);
    command
}

/// Returns the outcome and the number of events.
fn apply(state: &mut State, request: &Request, conditions: &Conditions) -> (Outcome, usize) {
    let (mut batch, mut events) = (BatchBuilder::new(), Vec::new());
    batch.push_encoded(&request.encode_with(conditions).unwrap()).unwrap();
    let mut outcomes = state.apply_batch(&batch.finish(state.time_ms() + 1), 1, &mut events).unwrap();
    (outcomes.remove(0), events.len())
}

/// A cell with the sessions 1 of `admin` and 2 of `writer`. From version 5 on, it has a mount and a mirror.
fn cell(version: u32, has_acls: bool) -> State {
    let mut state = State::new();
    let mut run =
        |identity, command| apply(&mut state, &Request { identity, command }, &Conditions::NONE).0.unwrap();
    let open = Command::OpenSession(OpenSession { lease_ms: 12_000, client: String::new(), secret: [0; 16] });
    run(known("admin", None), open.clone());
    run(known("writer", None), open);
    let revoked = format!("{} 5000", "ab".repeat(16));
    let files =
        [("/acl/admins", "admin"), ("/acl/writers", "admin\nwriter"), ("/acl/revoked-tokens", &revoked)];
    let mut commands = vec![Command::RaiseVersion(RaiseVersion { to: version })];
    commands.extend(files.map(|(name, text)| Command::SetContents(write(name, text))));
    if version >= 3 {
        commands.push(call(1, Operation::Grant { id: 1, ttl: 60 }));
    }
    if version >= 5 {
        let directory = Command::CreateDirectory(CreateDirectory { path: path("/d"), parents: false });
        commands.extend([map("mount closed east east,west /d", 0), directory]);
        commands.extend([map("mount active east east,west /d", 1), mirror(7, "/m", addition())]);
        commands.push(mirror(
            7,
            "/m",
            Action::Report { at: (2, None), trouble: String::new(), stops: false },
        ));
    }
    if has_acls {
        let names = AclNames { read: "admins".into(), write: "writers".into(), change_acl: "admins".into() };
        commands.push(Command::SetAcl(SetAcl { path: Path::root(), names, if_generation: None }));
    }
    commands.into_iter().for_each(|command| drop(run(Identity::Anonymous, command)));
    state
}

fn senders() -> Vec<Identity> {
    let session = |id| Identity::Session { session: SessionId(id), number: 1, confirmed: 0 };
    let keys = [&b"8 bytes!"[..], &[0xff; 8], b"short", b""].map(|key| Identity::Key(key.to_vec()));
    let known = [known("admin", None), known("admin", Some("8 bytes!")), known("writer", None)];
    [Identity::Anonymous, session(1), session(2), session(3)].into_iter().chain(keys).chain(known).collect()
}

fn commands(state: &State) -> Vec<Command> {
    let mounted = "mount active east east,west /d";
    let then = vec![TxnOperation::SetContents(write("/f", ""))];
    let mut commands = vec![
        Command::PassTime,
        Command::RaiseVersion(RaiseVersion { to: 4 }),
        Command::RaiseVersion(RaiseVersion { to: 5 }),
        map(mounted, 2),
        map(mounted, 1),
        map(mounted, u64::MAX),
        map("", 2),
        changed(map(mounted, 2), |set| set.if_generation = None),
        mirror(8, "/n", addition()),
        mirror(7, "/m", Action::Remove),
        mirror(7, "/m", Action::Promote),
        mirror(7, "/m", Action::Report { at: (2, None), trouble: "why".into(), stops: true }),
        mirror(9, "/m", Action::Resync { id: 10, history: 3 }),
        changed(mirror(7, "/m", Action::Remove), |set| set.contents.clear()),
        call(2, Operation::Renew(1)),
        Command::SetContents(write("/d/b", "")),
        Command::SetContents(write("/m/f", "")),
        Command::Txn(Txn { guards: Vec::new(), then, otherwise: Vec::new() }),
    ];
    let steps = state.mirrors().flat_map(|mirror| mirror.step(&Difference::default(), 5, 0));
    commands.extend(steps.map(Command::from));
    commands
}

fn conditions() -> Vec<Conditions> {
    let mut all = vec![Conditions::NONE; 5];
    all[1].token = Some(REVOKED);
    all[2].step = Some(SessionStep::new(1, 0));
    all[3].created_by = Some((path("/acl/admins"), 0));
    all[4].mounted = Some(path("/elsewhere"));
    all
}

/// Applies each combination twice to a fresh cell. Returns the hash, and the kinds of outcomes.
fn effects(version: u32) -> (u64, BTreeSet<String>) {
    let (mut hash, mut seen) = (XxHash3_64::new(), BTreeSet::new());
    for cell in [cell(version, false), cell(version, true)] {
        for (identity, command) in
            senders().iter().flat_map(|it| commands(&cell).into_iter().map(move |c| (it, c)))
        {
            let request = Request { identity: identity.clone(), command };
            for conditions in conditions() {
                let mut state = cell.clone();
                for _ in 0..2 {
                    let (outcome, events) = apply(&mut state, &request, &conditions);
                    seen.insert(format!("{outcome:?}"));
                    hash.write(&encode_outcomes(&[outcome]).unwrap());
                    hash.write(&(events as u64).to_le_bytes());
                }
                hash.write(&state.digest().to_le_bytes());
            }
        }
    }
    (hash.finish(), seen)
}

#[track_caller]
fn assert_effects(version: u32, released: u64, parts: &[&str]) {
    let (hash, seen) = effects(version);
    for part in parts {
        assert!(seen.iter().any(|outcome| outcome.contains(part)), "no outcome has {part:?}: {seen:#?}");
    }
    assert_eq!(hash, released, "the rules of version {version} have changed");
}

#[test]
fn version_1_refuses_them_as_released() {
    assert_effects(
        1,
        0x754e_42dd_6b35_afee,
        &["only the leader sends", "needs version 5", "malformed", "no keyspace"],
    );
}

#[test]
fn version_4_refuses_them_as_released() {
    assert_effects(
        4,
        0x4236_bd24_5b7d_c80d,
        &["LeadersAlone", "needs version 5", "malformed", "NotPermitted"],
    );
}

#[test]
fn version_5_applies_them_as_released() {
    let parts = [
        "wrong cell",
        "revoked",
        "in the meantime",
        "read-only",
        "GenerationMismatch",
        "Counter { value: 60",
    ];
    assert_effects(5, 0x0523_be39_8743_4db9, &parts);
}
