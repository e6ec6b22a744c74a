//! Writes what a replica of this version stores: `data`, a data folder that has something of everything, as a power failure
//! leaves it, and `backups`, with a backup and the archive after it. `learner` has the identity of a folder that a leader
//! has admitted. Those of each release stay in `tests/released`, and later versions open them (docs/adding.md).

use std::fs::{self, File};
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use bramah_cell::disk::RealDisk;
use bramah_cell::internal::{propose_tagged, push_repeatable};
use bramah_cell::{Cell, CellConfig, Change, LogOptions, Member, Requests, Tuning, WallClock, World};
use bramah_machine::internal::access::Store;
use bramah_machine::internal::{
    Conditions, NoteMembers, OpenOption, RemoveUnusedService, SetPrefixQuota, Tagged, consul,
};
use bramah_machine::keyspace::{Call, Operation, Origin, Put, Step};
use bramah_machine::mirror::{Action, Cursor, MirrorCommand, Scope};
use bramah_machine::{
    AclNames, Acquire, Answer, CellMap, Command, CreateDirectory, Creation, HandleId, Identity, Increment,
    Mode, Moment, NodeKind, OpenNode, OpenSession, Path, Principal, Quota, Request, SessionId, SetAcl,
    SetContents, SetQuota, State,
};
use bramah_wire::transport::{ReservedPorts, Tcp};
use tokio::time::{Instant, sleep};

/// How long anything here may take.
const LIMIT: Duration = Duration::from_secs(60);

/// The first session of Consul stays, and the second ends after the backup.
const CONSUL_SESSIONS: [consul::Uuid; 2] = [consul::Uuid([1; 16]), consul::Uuid([2; 16])];

#[tokio::main]
async fn main() {
    let folder = PathBuf::from(std::env::args_os().nth(1).expect("name a folder that is not there yet"));
    let data = folder.join("data");
    let backups = folder.join("backups");
    fs::create_dir_all(&backups).expect("the folder is writable");
    let ports = ReservedPorts::new(2).expect("two ports are free");
    let cell = start(1, data.clone(), &ports).await;
    let mut holder = Session::open(&cell, "holder").await;
    let mut waiter = Session::open(&cell, "waiter").await;
    holder.call(&cell, write("/app/config", b"first")).await;
    holder.call(&cell, add("/app/hits", 40)).await;
    let held = holder.open_node(&cell).await;
    let waiting = waiter.open_node(&cell).await;
    holder.call(&cell, Command::Acquire(Acquire { handle: held, shared: false, wait: true })).await;
    waiter.call(&cell, Command::Acquire(Acquire { handle: waiting, shared: false, wait: true })).await;
    propose(&cell, Identity::Anonymous, put(1, "first")).await;
    fill_consuls_table(&cell).await;
    waiter.open_semaphore(&cell).await;
    note(&cell, SetPrefixQuota { store: Store::Etcd, prefix: "fir".into(), quota: quota() }).await;
    let unused = CreateDirectory { path: path("/services/unused"), parents: true };
    propose(&cell, Identity::Anonymous, Command::CreateDirectory(unused)).await;
    propose(&cell, Identity::Anonymous, write("/acl/revoked-tokens", b"generation 2 holder\n")).await;
    note(&cell, NoteMembers::Folders(vec![(3, 17)])).await;
    let map = "self released 0\ncell west 2 west.example:7501\nmount closed released west /far\n";
    propose(&cell, Identity::Anonymous, CellMap::write(map.into(), 0)).await;
    let west = source_of_mirror();
    let summary = west.mirror_summary(&Principal::anonymous(), &tree("/")).expect("it has no ACLs");
    let addition = Action::Add { cell: "west".to_owned(), source: tree("/"), summary, now_ms: 0 };
    propose(&cell, Identity::Anonymous, MirrorCommand::new(1, tree("/copy"), addition).into()).await;
    holder.call(&cell, Command::SetQuota(SetQuota { path: path("/app"), quota: quota() })).await;
    let names = AclNames { write: "writers".into(), ..AclNames::default() };
    let acl = SetAcl { path: path("/app/config"), names, if_generation: None };
    holder.call(&cell, Command::SetAcl(acl)).await;
    add_learner(&cell, &data, &ports).await;
    // What comes now is in the log alone, all before it in the snapshot, too.
    for round in 0.. {
        if cell.status().snapshot_index > 0 {
            break;
        }
        propose(&cell, Identity::Anonymous, write("/filler", &[round; 1_000])).await;
        sleep(Duration::from_millis(10)).await;
    }
    let backup = cell.backup();
    let index = backup.header().index;
    backup.write(File::create(backups.join("backup")).expect("it is new")).expect("there is room");
    propose(&cell, Identity::Key(b"once".to_vec()), add("/app/hits", 1)).await;
    Session::open(&cell, "latecomer").await;
    let index = archive(&cell, index, backups.join("segment-1")).await;
    // The two segments have different times of day.
    sleep(Duration::from_millis(10)).await;
    holder.call(&cell, add("/app/hits", 1)).await;
    // The cell has ACLs by now, so the keyspace refuses this. A replay must refuse it too.
    propose(&cell, Identity::Anonymous, put(2, "second")).await;
    propose(&cell, Identity::Anonymous, cell.read(|state| first_step(state, &west))).await;
    call_consul(&cell, 5, consul::Operation::End(CONSUL_SESSIONS[1])).await;
    note(&cell, NoteMembers::Folders(vec![(4, 23)])).await;
    note(&cell, SetPrefixQuota { store: Store::Consul, prefix: "he".into(), quota: quota() }).await;
    note(&cell, RemoveUnusedService { directory: path("/services/unused") }).await;
    for generation in [1, 2] {
        write_with_token(&cell, generation).await;
    }
    archive(&cell, index, backups.join("segment-2")).await;
    cell.kill().await;
    fs::remove_file(data.join("lock")).expect("the replica has created it");
}

/// The replica stores where the host name of this member led.
async fn add_learner(cell: &Cell, data: &std::path::Path, ports: &ReservedPorts) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let learner = start(2, folder.path().join("data"), ports).await;
    let deadline = Instant::now() + LIMIT;
    cell.change_members(Change::Add { id: 2, member: member(2, ports) }, deadline).await.expect("it leads");
    while !data.join("addresses").exists() || learner.read(State::revision) < cell.read(State::revision) {
        assert!(Instant::now() < deadline, "the learner does not catch up");
        sleep(Duration::from_millis(10)).await;
    }
    learner.stop().await;
    let kept = data.with_file_name("learner");
    fs::create_dir(&kept).expect("it is new");
    fs::copy(folder.path().join("data/identity"), kept.join("identity")).expect("there is room");
}

/// Leaves two sessions with a lock each, a tombstone, and a file with an attachment.
async fn fill_consuls_table(cell: &Cell) {
    use consul::{Edit, FileEdit, Operation, Step, Terms, Verb};
    for (number, id) in (1..).zip(CONSUL_SESSIONS) {
        let terms = Terms { name: "worker".into(), lock_delay_ns: 15_000_000_000, ..Terms::default() };
        call_consul(cell, number, Operation::Create(id, terms.into())).await;
    }
    let steps = [
        (Verb::Lock(CONSUL_SESSIONS[0]), "held"),
        (Verb::Lock(CONSUL_SESSIONS[1]), "freed"),
        (Verb::Set, "deleted"),
        (Verb::Delete, "deleted"),
    ];
    let step = |(verb, key): (_, &str)| Step { verb, key: key.into(), value: "value".into(), flags: 7 };
    call_consul(cell, 3, Operation::Txn(steps.map(step).into())).await;
    let file = FileEdit {
        path: path("/services/web/host@web"),
        known: None,
        new: Some(("instance".into(), "checks".into())),
    };
    call_consul(cell, 4, Operation::Edit(Edit(vec![file]))).await;
}

/// Only the token of generation 2 may write its file.
async fn write_with_token(cell: &Cell, generation: u64) {
    let identity = Identity::sessionless(Principal::named("holder").expect("a good name"), None);
    let request = Request { identity, command: write(&format!("/generation-{generation}"), b"") };
    let mut conditions = Conditions::NONE;
    conditions.token = Some([9; 16]);
    conditions.token_generation = generation;
    submit_with(cell, request, &conditions).await;
}

async fn submit_with(cell: &Cell, request: Request, conditions: &Conditions) {
    let encoded = request.encode_with(conditions).expect("it can be encoded");
    let mut requests = Requests::default();
    push_repeatable(&mut requests, &encoded).expect("it is small");
    let (done, outcomes) = tokio::sync::oneshot::channel();
    cell.submit(requests, Instant::now() + LIMIT, Box::new(|result| drop(done.send(result))));
    outcomes.await.expect("the replica runs").expect("it leads alone");
}

async fn call_consul(cell: &Cell, number: u64, operation: consul::Operation) {
    let origin = Origin { sender: 1, number, settled: number - 1 };
    note(cell, consul::Call { origin, operation }).await;
}

async fn note(cell: &Cell, command: impl Tagged) {
    let outcome = propose_tagged(cell, &command, Instant::now() + LIMIT).await;
    outcome.expect("it leads alone").expect("nothing is in the way");
}

/// Writes the entries after `index`, and returns the index of the last one.
async fn archive(cell: &Cell, index: u64, file: PathBuf) -> u64 {
    let segment = cell.segment_after(index).await.expect("the log has them").expect("there are some");
    fs::write(file, segment.encode().expect("it can be encoded")).expect("there is room");
    segment.last()
}

fn source_of_mirror() -> State {
    let mut west = State::new();
    let moment = Moment { time_ms: 1, term: 1 };
    let request = Request { identity: Identity::Anonymous, command: write("/colour", b"green") };
    west.apply(request, moment, &mut Vec::new()).expect("nothing is in the way");
    west
}

fn first_step(state: &State, west: &State) -> Command {
    let mirror = state.mirror(1).expect("it was added");
    let sums = state.mirror_checksums(&mirror.target);
    let (_, buckets, answer) =
        Cursor::compare(west, Principal::anonymous(), tree("/"), &sums).expect("it has no ACLs");
    let difference = state.mirror_changes(&mirror.target, &buckets, answer);
    mirror.step(&difference, west.revision(), 0).remove(0).into()
}

fn member(replica: u64, ports: &ReservedPorts) -> Member {
    let port = ports.ports().start + replica as u16 - 1;
    Member {
        peer_address: format!("localhost:{port}"),
        client_address: format!("replica-{replica}.example:7501"),
    }
}

/// The first replica founds the cell, and another one joins it.
async fn start(replica: u64, data: PathBuf, ports: &ReservedPorts) -> Cell {
    let config = CellConfig {
        cell: "released".to_owned(),
        replica,
        data,
        members: vec![(replica, member(replica, ports))],
        bootstrap: replica == 1,
        replace: false,
        join: Vec::from_iter((replica > 1).then(|| member(1, ports).peer_address)),
        peers_listen: ports.addresses().remove(replica as usize - 1),
        tuning: Tuning {
            snapshot_log_bytes: 8 << 10,
            log_keep_bytes: 1 << 10,
            log: LogOptions { segment_bytes: 16 << 10, ..LogOptions::default() },
            ..Tuning::default()
        },
    };
    let world = World {
        disk: std::sync::Arc::new(RealDisk),
        transport: std::sync::Arc::new(Tcp),
        clock: WallClock::system(),
    };
    Cell::start(config, world).await.expect("the folder is new")
}

/// A client's session, and how many commands it has sent.
struct Session {
    id: SessionId,
    number: u64,
}

impl Session {
    async fn open(cell: &Cell, name: &str) -> Self {
        let open = OpenSession { lease_ms: 60_000, client: name.to_owned(), secret: [7; 16] };
        let identity = Identity::sessionless(Principal::named(name).expect("a good name"), Some(name.into()));
        match propose(cell, identity, Command::OpenSession(open)).await {
            Answer::SessionOpened { session, .. } => Self { id: session, number: 0 },
            other => panic!("a session opens: {other:?}"),
        }
    }

    /// As a client that never confirms having an answer, so that all are kept.
    async fn call(&mut self, cell: &Cell, command: Command) -> Answer {
        self.number += 1;
        let identity = Identity::Session { session: self.id, number: self.number, confirmed: 0 };
        propose(cell, identity, command).await
    }

    /// Opens `/app` with options, which only an encoded request can have.
    async fn open_semaphore(&mut self, cell: &Cell) {
        self.number += 1;
        let identity = Identity::Session { session: self.id, number: self.number, confirmed: 0 };
        let mode = Mode { read: true, write: true, change_acl: false };
        let open = OpenNode { path: path("/app"), mode, create: None, lock_delay_ms: 0, within: None };
        let mut conditions = Conditions::NONE;
        conditions.opening = vec![
            OpenOption::Acquire { shared: true },
            OpenOption::Permits(NonZeroU32::new(3).expect("it is not zero")),
            OpenOption::Owner("thread 1".into()),
        ];
        submit_with(cell, Request { identity, command: Command::OpenNode(open) }, &conditions).await;
    }

    async fn open_node(&mut self, cell: &Cell) -> HandleId {
        let creation = Creation {
            must: false,
            kind: NodeKind::File,
            ephemeral: true,
            contents: Vec::new().into(),
            acl: None,
            parents: true,
        };
        let mode = Mode { read: true, write: true, change_acl: false };
        let open = OpenNode {
            path: path("/app/leader"),
            mode,
            create: Some(creation),
            lock_delay_ms: 0,
            within: None,
        };
        match self.call(cell, Command::OpenNode(open)).await {
            Answer::NodeOpened { handle, .. } => handle,
            other => panic!("a node opens: {other:?}"),
        }
    }
}

async fn propose(cell: &Cell, identity: Identity, command: Command) -> Answer {
    let outcome = cell.propose(&Request { identity, command }, Instant::now() + LIMIT).await;
    outcome.expect("it leads alone").expect("nothing is in the way")
}

fn path(text: &str) -> Path {
    Path::parse(text).expect("a good path")
}

fn write(at: &str, contents: &[u8]) -> Command {
    let contents = contents.to_vec().into();
    Command::SetContents(SetContents { path: path(at), contents, if_generation: None, parents: true })
}

fn add(at: &str, delta: i64) -> Command {
    Command::Increment(Increment { path: path(at), delta, create: true, floor: None, ceiling: None })
}

fn put(number: u64, key: &'static str) -> Command {
    let put = Put { key: key.into(), value: Some("value".into()), lease: Some(0), returns_previous: false };
    let origin = Origin { sender: 1, number, settled: number - 1 };
    Command::Keyspace(Box::new(Call { origin, token: None, operation: Operation::Step(Step::Put(put)) }))
}

fn tree(top: &str) -> Scope {
    Scope::Tree(path(top))
}

fn quota() -> Quota {
    Quota { nodes: Some(100), bytes: None }
}
