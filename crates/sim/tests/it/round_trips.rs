//! How many round trips and syncs an operation waits for, in sequence (guarantee G-20). Each kind of delay is raised in turn.

use std::sync::Arc;
use std::time::Duration;

use bramah_cell::disk::simulated::{NoFaults, SimulatedDisk, Tasks};
use bramah_cell::{Cell, Member, Tuning, WallClock, World};
use bramah_client::{ClientBuilder, LockMode, Route};
use bramah_server::{InPlace, ServerConfig};
use bramah_sim::engine::network::address;
use bramah_sim::engine::{Engine, HostId};
use bramah_wire::transport::Transport;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

const CLIENT: HostId = 3;
/// What a raised round trip or sync takes. The others take 1 or 2 ms.
const RAISED_MS: u64 = 120;

#[derive(Clone, Copy, PartialEq)]
enum Raised {
    Client,
    Peers,
    Syncs,
}

struct Lab {
    engine: Engine,
    client: Arc<dyn Transport>,
    cells: Arc<Mutex<[Option<Cell>; 3]>>,
}

impl Lab {
    fn start(raised: Raised) -> Lab {
        let (mut engine, cells) = (Engine::new(1, 5), Arc::<Mutex<[Option<Cell>; 3]>>::default());
        let at = |host, port| address(host, port).to_string();
        let member = |host| Member { peer_address: at(host, 7_502), client_address: at(host, 7_501) };
        for name in ["r1", "r2", "r3", "client"] {
            engine.add_host(name);
        }
        for (from, to) in (0..4).flat_map(|from| (0..4).map(move |to| (from, to))) {
            let kind = if from == CLIENT || to == CLIENT { Raised::Client } else { Raised::Peers };
            let one_way = if kind == raised { RAISED_MS / 2 } else { 1 };
            engine.network().set_link(from, to, |link| link.delay_ms = (one_way, one_way));
        }
        for host in 0..3 {
            let config = ServerConfig {
                cell: "test".into(),
                replica: host as u64 + 1,
                data: "/data".into(),
                clients_listen: at(host, 7_501),
                peers_listen: at(host, 7_502),
                members: (0..3).map(|host| (host as u64 + 1, member(host))).collect(),
                bootstrap: true,
                replace: false,
                join: Vec::new(),
                max_connections: 256,
                token_key_file: None,
                dns: None,
                tuning: Tuning::default(),
            };
            let (transport, cells) = (engine.transport(host), Arc::clone(&cells));
            engine.start(host, async move {
                let sync = Duration::from_millis(if raised == Raised::Syncs { RAISED_MS } else { 1 });
                let disk =
                    SimulatedDisk::new(Arc::new(NoFaults), Arc::new(Tasks::new(Arc::new(move |_| sync))));
                let clock = WallClock::from_fn(|| 1_700_000_000_000);
                let replica =
                    InPlace::start(config, World { disk: disk.shared(), transport, clock }).await.unwrap();
                cells.lock()[host] = Some(replica.cell().clone());
                std::future::pending::<()>().await;
            });
        }
        let client = engine.transport(CLIENT);
        engine.start(CLIENT, std::future::pending());
        engine.run_until(20_000);
        Lab { engine, client, cells }
    }

    fn replica(&self, leads: bool) -> (HostId, Cell) {
        let cells = self.cells.lock().clone().map(Option::unwrap);
        cells.into_iter().enumerate().find(|(_, cell)| cell.leadership().borrow().here == leads).unwrap()
    }

    /// Runs a client that knows only the leader, or only a follower. It also gets the leader, to count entries.
    fn run<T, F>(&mut self, at_leader: bool, work: impl FnOnce(ClientBuilder, Cell) -> F) -> T
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let builder = bramah_client::Client::builder()
            .addresses([address(self.replica(at_leader).0, 7_501).to_string()])
            .transport(Arc::clone(&self.client))
            .route(Route::Fixed(0));
        let (working, result) = (work(builder, self.replica(true).1), Arc::new(Mutex::new(None)));
        let kept = Arc::clone(&result);
        self.engine.also(CLIENT, async move { *kept.lock() = Some(working.await) });
        let limit_ms = self.engine.now_ms() + 120_000;
        while result.lock().is_none() && self.engine.now_ms() < limit_ms {
            self.engine.run_until(self.engine.now_ms() + 100);
        }
        result.lock().take().expect("the client is done")
    }
}

/// How many raised delays an operation takes on a quiet cell, and how many entries. The least of three tries leaves out the cell's own.
async fn cost<F: Future>(leader: &Cell, operation: impl Fn(usize) -> F) -> (u64, u64) {
    let mut least = (u64::MAX, u64::MAX);
    for turn in 0..3 {
        sleep(Duration::from_millis(1_100)).await;
        let (began, index) = (Instant::now(), leader.status().applied_index);
        let _kept = operation(turn).await;
        let delays = (began.elapsed().as_millis() as u64 + RAISED_MS / 2) / RAISED_MS;
        least = (least.0.min(delays), least.1.min(leader.status().applied_index - index));
    }
    least
}

#[test]
fn operations_at_a_follower_waste_no_round_trip_or_sync() {
    let [client, peers, syncs] = [Raised::Client, Raised::Peers, Raised::Syncs].map(|raised| {
        Lab::start(raised).run(false, |builder, leader| async move {
            let (alone, connect) = (|| builder.clone().without_session(), || builder.clone().connect());
            let (session, leader) = (&connect().await.unwrap(), &leader);
            let set = cost(leader, |_| async { alone().await.unwrap().set("/a", "1").await.unwrap() }).await;
            let get = cost(leader, |_| async { alone().await.unwrap().get("/a").await.unwrap() }).await;
            let open = cost(leader, |_| async { connect().await.unwrap() }).await;
            let lock = |turn| async move { session.lock(format!("/l{turn}")).await.unwrap() };
            let fresh_lock =
                |turn| async move { connect().await.unwrap().lock(format!("/f{turn}")).await.unwrap() };
            [get, set, open, cost(leader, lock).await, cost(leader, fresh_lock).await]
        })
    });
    // TCP's handshake is one more round trip of the client.
    let handshakes = [1, 1, 1, 0, 1];
    let counts =
        [0, 1, 2, 3, 4].map(|at| [client[at].0 - handshakes[at], peers[at].0, syncs[at].0, peers[at].1]);
    assert_eq!(counts, [[1, 1, 0, 0], [1, 2, 1, 1], [1, 2, 1, 1], [1, 2, 1, 1], [2, 4, 2, 2]]);
}

#[test]
fn a_call_among_others_takes_little_more_than_one_round_trip() {
    for (at_leader, writes) in [(true, false), (false, false), (true, true)] {
        let mean_ms = Lab::start(Raised::Peers).run(at_leader, |builder, _| async move {
            let client = &builder.connect().await.unwrap();
            client.set("/a", "1").await.unwrap();
            let caller = |number: u64| async move {
                let mut total = Duration::ZERO;
                for turn in 0..20 {
                    sleep(Duration::from_millis((number * 37 + turn * 53) % 101)).await;
                    let began = Instant::now();
                    match writes {
                        true => drop(client.set("/a", "2").await.unwrap()),
                        false => drop(client.get("/a").await.unwrap()),
                    }
                    total += began.elapsed();
                }
                total / 20
            };
            (join_all((0..16).map(caller)).await.into_iter().sum::<Duration>() / 16).as_millis() as u64
        });
        assert!(
            mean_ms * 100 <= RAISED_MS * 115,
            "{mean_ms} ms; at the leader: {at_leader}, writes: {writes}"
        );
    }
}

#[test]
fn a_contended_lock_changes_hands_with_one_entry() {
    // The former holder asks again just before the next release, or just after it.
    for (raised, holds_ms, pauses_ms) in [(Raised::Client, 1, 0), (Raised::Syncs, 0, 10)] {
        let entries = Lab::start(raised).run(true, |builder, leader| async move {
            let (builder, leader) = (&builder, &leader);
            let contender = || async move {
                let client = builder.clone().connect().await.unwrap();
                let handle = client.open("/l").write().create().await.unwrap();
                let mut indexes = Vec::new();
                for _ in 0..12 {
                    handle.acquire(LockMode::Exclusive).await.unwrap();
                    indexes.push(leader.status().applied_index);
                    sleep(Duration::from_millis(holds_ms)).await;
                    handle.release().await.unwrap();
                    sleep(Duration::from_millis(pauses_ms)).await;
                }
                indexes[11] - indexes[1]
            };
            join_all((0..4).map(|_| contender())).await[0]
        });
        assert!(entries <= 44, "{entries} entries for 40 hand-overs, with pauses of {pauses_ms} ms");
    }
}
