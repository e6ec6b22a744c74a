//! Data folders, backups and archives that released versions wrote open, and nothing of them is lost:
//! `examples/write_data.rs` says what is in them.

use std::future::ready;
use std::io;
use std::path::Path as FilePath;
use std::sync::Arc;
use std::time::Duration;

use bramah_cell::backup::{Backup, Replay, Segment, Until};
use bramah_cell::data_folder::DataFolder;
use bramah_cell::disk::RealDisk;
use bramah_cell::{
    Cell, CellConfig, Change, FolderError, LogOptions, Member, StartError, Tuning, WallClock, World,
};
use bramah_machine::internal::access::{Store, is_superseded};
use bramah_machine::internal::{
    EMBARGO_VERSION, SHARING_VERSION, consul, free_permit, owner_of, quotas, roster,
};
use bramah_machine::{
    Answer, Command, HISTORY_VERSION, Identity, Increment, NEWEST_VERSION, Principal, Request, SessionId,
    State,
};
use bramah_wire::transport::{Listener, Stream, Tcp, Transport};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::membership::until;
use crate::trio::{LIMIT, path};

/// A folder for each release, called by its commit.
const FOLDERS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released");

/// The commit and the cell version of each.
const RELEASES: [(&str, u32); 5] =
    [("d9361a8", 1), ("39d52ebc", 5), ("bbd31d00", 6), ("78e84bae", 7), ("68e6f148", 8)];

/// How many commands the session of the lock's holder had sent.
const COMMANDS: u64 = 7;

/// A network without names or other machines. The addresses in the folders belong to nobody now.
#[derive(Default)]
struct Unplugged {
    called: Mutex<Vec<String>>,
}

impl Transport for Unplugged {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        self.called.lock().push(address.to_owned());
        Box::pin(ready(Err(io::ErrorKind::NetworkUnreachable.into())))
    }

    fn resolve(&self, _: &str) -> BoxFuture<'static, io::Result<Vec<String>>> {
        Box::pin(ready(Err(io::ErrorKind::NetworkUnreachable.into())))
    }

    fn listen(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        Tcp.listen(address)
    }
}

fn copy(from: &FilePath, to: &FilePath) {
    std::fs::create_dir_all(to).expect("a temporary folder");
    for entry in std::fs::read_dir(from).expect("it is there").flatten() {
        let (source, copied) = (entry.path(), to.join(entry.file_name()));
        match source.is_dir() {
            true => copy(&source, &copied),
            false => drop(std::fs::copy(&source, &copied).expect("a temporary folder")),
        }
    }
}

/// Alone, and held at this version.
async fn start(data: &FilePath, newest_version: u32, transport: Arc<Unplugged>) -> Cell {
    let member = Member { peer_address: "127.0.0.1:1".to_owned(), client_address: "127.0.0.1:2".to_owned() };
    let config = CellConfig {
        cell: "released".to_owned(),
        replica: 1,
        data: data.to_owned(),
        members: vec![(1, member)],
        bootstrap: false,
        replace: false,
        join: Vec::new(),
        peers_listen: "127.0.0.1:0".to_owned(),
        tuning: Tuning {
            newest_version,
            snapshot_log_bytes: 8 << 10,
            log: LogOptions { segment_bytes: 16 << 10, ..LogOptions::default() },
            ..Tuning::default()
        },
    };
    let world = World { disk: Arc::new(RealDisk), transport, clock: WallClock::system() };
    let deadline = Instant::now() + LIMIT;
    loop {
        match Cell::start(config.clone(), world.clone()).await {
            // The tasks of the replica that was stopped let go of the folder a moment later.
            Err(StartError::Folder(FolderError::InUse { .. })) if Instant::now() < deadline => {}
            started => return started.expect("it was whole when it was written"),
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

async fn add_again(cell: &Cell, identity: Identity) -> Answer {
    let increment = Increment { path: path("/app/hits"), delta: 1, create: true, floor: None, ceiling: None };
    let request = Request { identity, command: Command::Increment(increment) };
    let outcome = cell.propose(&request, Instant::now() + LIMIT).await;
    outcome.expect("it leads alone").expect("nothing is in the way")
}

fn session_of(state: &State, client: &str) -> SessionId {
    let mut sessions = state.sessions();
    sessions.find(|(_, session)| &*session.client == client).expect("it has not ended").0
}

async fn holds_everything(cell: &Cell) {
    // A replica may lead before it has applied its log.
    cell.read_barrier(Instant::now() + LIMIT).await.expect("it leads alone");
    // A copy of what was done is not done again, whether its answer is in the snapshot or only in the log.
    let holder = cell.read(|state| session_of(state, "holder"));
    let again = Identity::Session { session: holder, number: COMMANDS, confirmed: 0 };
    assert!(matches!(add_again(cell, again).await, Answer::Counter { value: 42, .. }));
    let again = Identity::Key(b"once".to_vec());
    assert!(matches!(add_again(cell, again).await, Answer::Counter { value: 41, .. }));
    cell.read(holds_the_tree);
}

fn holds_the_tree(state: &State) {
    assert_eq!(state.get_counter(&path("/app/hits")).expect("it was made").0, 42);
    let file = state.get_contents(&path("/app/config")).expect("it was written");
    assert_eq!(&file.contents[..], b"first");
    assert_eq!(&*state.node(&path("/app/config")).expect("it was written").acl.write, "writers");
    assert_eq!(state.quota(&path("/app")).expect("it was set").nodes, Some(100));
    let lock = state.lock(&path("/app/leader")).expect("it is held");
    let holders: Vec<_> = lock.holders().map(|(session, ..)| session).collect();
    assert_eq!(holders, [session_of(state, "holder")]);
    let waiters: Vec<_> = lock.waiters().map(|waiter| waiter.session).collect();
    assert_eq!(waiters, [session_of(state, "waiter")]);
}

/// What only the folders of version 5 and later have.
fn holds_what_version_5_added(state: &State) {
    assert!(state.history().id != 0 && state.history().began_empty);
    let keys = state.keyspace().store();
    assert_eq!(keys.get(b"first").expect("it was put").value, "value");
    assert!(keys.get(b"second").is_none(), "the ACLs refused it");
    assert_eq!(
        state.cell_map().entries(),
        "cell west 2 west.example:7501\nmount closed released west /far\n"
    );
    let mirror = state.mirror(1).expect("it was added");
    assert_eq!((&*mirror.cell, mirror.revision), ("west", Some(1)));
    assert_eq!(state.get_contents(&path("/copy/colour")).expect("it was copied").contents, "green");
    session_of(state, "latecomer");
}

/// What only the folders of version 7 and later have.
fn holds_what_version_7_added(state: &State) {
    let table = consul::table(state).expect("it was opened");
    let session = consul::Uuid([1; 16]);
    let sessions = Vec::from_iter(table.sessions.iter().map(|(id, it)| (id, &*it.terms.name)));
    assert_eq!(sessions, [(session, "worker")]);
    for (key, holder) in [("held", Some(session)), ("freed", None)] {
        let entry = table.keys.get(key).expect("it was locked");
        assert_eq!((&entry.value[..], entry.flags, entry.session), (&b"value"[..], 7, holder));
    }
    assert!(table.keys.has_delays(), "the end of a session delays its lock");
    assert!(table.keys.below("deleted").any(|(_, row)| row.entry().is_none()), "a tombstone stays");
    let instance = path("/services/web/host@web");
    assert_eq!(table.attachment(&instance).expect("it was attached"), "checks");
    let revision = state.node(&instance).expect("it was written").modified_revision;
    // The rise to version 8 raises all indexes, and from then on so does a change of ACLs.
    let stamp = table.stamps.of(&consul::Subject::Service("web".into()));
    assert!(stamp == revision || (state.version() > 7 && stamp > revision), "{stamp} for {revision}");

    assert_eq!([3, 4].map(|member| roster(state).folders[&member]), [17, 23]);

    let semaphore = state.lock(&path("/app")).expect("its opening acquired it");
    let (session, handle, ..) = semaphore.holders().next().expect("it is held");
    assert_eq!(owner_of(state, session, handle), "thread 1");
    assert_eq!(free_permit(state, session, handle, 5), Ok(Some(2)), "it has three permits");
}

/// What only the folders of version 8 and later have.
fn holds_what_version_8_added(state: &State) {
    for (store, prefix) in [(Store::Etcd, "fir"), (Store::Consul, "he")] {
        let found = quotas(state, store).map(|(prefix, quota, used)| (prefix, quota.nodes, used.nodes));
        assert_eq!(Vec::from_iter(found), [(prefix.as_bytes(), Some(100), 1)]);
    }
    assert!(state.node(&path("/services/unused")).is_none(), "the leader removed it");
    let holder = Principal::named("holder").expect("a good name");
    assert_eq!([1, 2].map(|generation| is_superseded(state, &holder, generation)), [true, false]);
    assert_eq!(["/generation-1", "/generation-2"].map(|it| state.node(&path(it)).is_some()), [false, true]);
}

/// Its host name cannot be looked up, so only the file `addresses` can lead to the learner.
async fn remembers_its_learner(cell: &Cell, network: &Unplugged, data: &FilePath) {
    let line = std::fs::read_to_string(data.join("addresses")).expect("it was written");
    let address = line.split_whitespace().last().expect("it has a line");
    until("it calls the learner", || network.called.lock().iter().any(|called| called == address)).await;
    // A member that does not answer would keep the cell at its version.
    cell.change_members(Change::Remove { ids: [2].into() }, Instant::now() + LIMIT)
        .await
        .expect("it leads alone");
}

/// Guarantee G-10: each opens as it was, goes on to the newest version, and is the same then and after another start.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_of_released_versions_opens() {
    assert_eq!(std::fs::read_dir(FOLDERS).expect("they are part of the source").count(), RELEASES.len());
    for (commit, version) in RELEASES {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let data = folder.path().join("data");
        copy(&FilePath::new(FOLDERS).join(commit).join("data"), &data);
        for (round, newest_version) in [version, NEWEST_VERSION, NEWEST_VERSION].into_iter().enumerate() {
            let network = Arc::new(Unplugged::default());
            let cell = start(&data, newest_version, network.clone()).await;
            until("it leads", || cell.leadership().borrow().here).await;
            holds_everything(&cell).await;
            assert_eq!(
                cell.read(State::version),
                newest_version,
                "a lone member raises it before any request"
            );
            if version >= HISTORY_VERSION {
                cell.read(holds_what_version_5_added);
                if round == 0 {
                    remembers_its_learner(&cell, &network, &data).await;
                }
            }
            if version >= EMBARGO_VERSION {
                cell.read(holds_what_version_7_added);
            }
            if version >= SHARING_VERSION {
                cell.read(holds_what_version_8_added);
            }
            cell.stop().await;
        }
    }
}

/// The id of a folder is private, but a replica that writes its identity again shows which one it has read.
#[test]
fn folders_of_released_versions_keep_their_ids() {
    for (commit, _) in RELEASES.into_iter().filter(|(_, version)| *version >= EMBARGO_VERSION) {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let data = folder.path();
        copy(&FilePath::new(FOLDERS).join(commit).join("learner"), data);
        let line = |name: &str| {
            let identity = std::fs::read_to_string(data.join("identity")).expect("it was written");
            identity.lines().find_map(|line| line.strip_prefix(name)).expect("it has the line").to_owned()
        };
        let id = line("folder id: ");
        let owner = DataFolder::owner_of(&RealDisk, data).expect("it is whole").expect("it is in use");
        let opened = DataFolder::open(Arc::new(RealDisk), data, "released", owner.cell_id, 2);
        opened.expect("it is the learner's").removed().expect("there is room");
        assert_eq!([line("state: "), line("folder id: ")], ["removed", &*id]);
    }
}

/// Guarantee G-10: a backup has what it had, and the archive takes it to any later moment.
#[test]
fn backups_and_archives_of_released_versions_replay() {
    for (commit, version) in RELEASES.into_iter().filter(|(_, version)| *version >= HISTORY_VERSION) {
        let read =
            |name| std::fs::read(format!("{FOLDERS}/{commit}/backups/{name}")).expect("it was written");
        let backup = Backup::read(&read("backup")[..]).expect("it is whole");
        let segments =
            ["segment-1", "segment-2"].map(|name| Segment::decode(&read(name)).expect("it is whole"));
        let header = backup.header().clone();
        assert_eq!(
            (&*header.cell, header.history, header.keys),
            ("released", backup.state().history().id, 1)
        );
        let replay = |until| {
            let mut replay = Replay::new(backup.clone(), until);
            for segment in &segments {
                if !replay.has_stopped() {
                    replay.apply(segment, drop).expect("it continues the backup");
                }
            }
            replay.into_backup().state().clone()
        };
        let first_ms = segments[0].time_ms().expect("its entries have the time of day");
        for (until, hits) in [
            (Until::Entry(header.index), 40),
            (Until::Revision(header.revision + 1), 41),
            (Until::Time(first_ms), 41),
        ] {
            assert_eq!(
                replay(until).get_counter(&path("/app/hits")).expect("it was made").0,
                hits,
                "{until}"
            );
        }
        let last = replay(Until::End);
        holds_the_tree(&last);
        holds_what_version_5_added(&last);
        if version >= EMBARGO_VERSION {
            assert_eq!(header.consul_keys, 2);
            holds_what_version_7_added(&last);
        }
        if version >= SHARING_VERSION {
            holds_what_version_8_added(&last);
        }
    }
}
