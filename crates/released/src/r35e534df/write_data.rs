//! Writes a data folder that has something of everything, as replicas of this version leave it when their power fails. One
//! of each released version stays in `tests/released`, and later versions open it (docs/adding.md).

use std::path::PathBuf;
use std::time::Duration;

use bramah_cell::disk::RealDisk;
use bramah_cell::{Cell, CellConfig, LogOptions, Member, Tuning, WallClock, World};
use bramah_machine::{
    AclNames, Acquire, Answer, Command, Creation, HandleId, Identity, Increment, Mode, NodeKind, OpenNode,
    OpenSession, Path, Principal, Quota, Request, SessionId, SetAcl, SetContents, SetQuota,
};
use bramah_wire::transport::Tcp;
use tokio::time::{Instant, sleep};

/// How long anything here may take.
const LIMIT: Duration = Duration::from_secs(60);

#[tokio::main]
async fn main() {
    let folder = std::env::args_os().nth(1).expect("name a folder that is not there yet");
    let cell = start(PathBuf::from(folder)).await;
    let mut holder = Session::open(&cell, "holder").await;
    let mut waiter = Session::open(&cell, "waiter").await;
    holder.call(&cell, write("/app/config", b"first")).await;
    holder.call(&cell, add("/app/hits", 40)).await;
    let (held, waiting) = (holder.open_node(&cell).await, waiter.open_node(&cell).await);
    holder.call(&cell, Command::Acquire(Acquire { handle: held, shared: false, wait: true })).await;
    waiter.call(&cell, Command::Acquire(Acquire { handle: waiting, shared: false, wait: true })).await;
    holder.call(&cell, Command::SetQuota(SetQuota { path: path("/app"), quota: quota() })).await;
    let names = AclNames { write: "writers".into(), ..AclNames::default() };
    let acl = SetAcl { path: path("/app/config"), names, if_generation: None };
    holder.call(&cell, Command::SetAcl(acl)).await;
    // What comes now is in the log alone, all before it in the snapshot, too.
    for round in 0.. {
        if cell.status().snapshot_index > 0 {
            break;
        }
        propose(&cell, Identity::Anonymous, write("/filler", &[round; 1_000])).await;
        sleep(Duration::from_millis(10)).await;
    }
    propose(&cell, Identity::Key(b"once".to_vec()), add("/app/hits", 1)).await;
    holder.call(&cell, add("/app/hits", 1)).await;
    cell.kill().await;
}

async fn start(data: PathBuf) -> Cell {
    // Nobody else is to reach it, so any free port will do, also when the folder is opened again.
    let member = Member { peer_address: "127.0.0.1:1".to_owned(), client_address: "127.0.0.1:2".to_owned() };
    let config = CellConfig {
        cell: "released".to_owned(),
        replica: 1,
        data,
        members: vec![(1, member)],
        bootstrap: true,
        replace: false,
        join: Vec::new(),
        peers_listen: "127.0.0.1:0".to_owned(),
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

fn quota() -> Quota {
    Quota { nodes: Some(100), bytes: None }
}
