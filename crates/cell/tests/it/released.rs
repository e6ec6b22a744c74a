//! Data folders that released versions wrote open, and nothing of them is lost: `examples/write_data.rs` says what is in them.

use std::path::Path as FilePath;
use std::sync::Arc;
use std::time::Duration;

use bramah_cell::disk::RealDisk;
use bramah_cell::{Cell, CellConfig, FolderError, LogOptions, Member, StartError, Tuning, WallClock, World};
use bramah_machine::{
    Answer, Command, Identity, Increment, NEWEST_VERSION, OLDEST_VERSION, Request, SessionId, State,
};
use bramah_wire::transport::Tcp;
use tokio::time::Instant;

use crate::membership::until;
use crate::trio::{LIMIT, path};

/// A folder for each release, called by its commit.
const FOLDERS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released");

/// How many commands the session of the lock's holder had sent.
const COMMANDS: u64 = 7;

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
async fn start(data: &FilePath, newest_version: u32) -> Cell {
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
    let world = World { disk: Arc::new(RealDisk), transport: Arc::new(Tcp), clock: WallClock::system() };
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
    cell.read(|state| {
        assert_eq!(state.get_counter(&path("/app/hits")).expect("it was made").0, 42);
        let file = state.get_contents(&path("/app/config")).expect("it was written");
        assert_eq!(&file.contents[..], b"first");
        assert_eq!(&*state.node(&path("/app/config")).expect("it was written").acl.write, "writers");
        assert_eq!(state.quota(&path("/app")).expect("it was set").nodes, Some(100));
        let lock = state.lock(&path("/app/leader")).expect("it is held");
        let holders: Vec<_> = lock.holders().map(|(session, ..)| session).collect();
        assert_eq!(holders, [holder]);
        let waiters: Vec<_> = lock.waiters().map(|waiter| waiter.session).collect();
        assert_eq!(waiters, [session_of(state, "waiter")]);
    });
}

/// Guarantee G-10: each opens as it was, goes on to the newest version, and is the same then and after another start.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_of_released_versions_opens() {
    let mut folders = 0;
    for released in std::fs::read_dir(FOLDERS).expect("they are part of the source").flatten() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let data = folder.path().join("data");
        copy(&released.path(), &data);
        for newest_version in [OLDEST_VERSION, NEWEST_VERSION, NEWEST_VERSION] {
            let cell = start(&data, newest_version).await;
            until("it leads", || cell.leadership().borrow().here).await;
            holds_everything(&cell).await;
            assert_eq!(
                cell.read(State::version),
                newest_version,
                "a lone member raises it before any request"
            );
            cell.stop().await;
        }
        folders += 1;
    }
    assert!(folders > 0);
}
