//! The main job, through the loss of a leader: real replicas count, lock, balance and answer each protocol.
//!
//! The README's test command runs these, so they need no rights, nothing that only Linux has, and no program but `sh`.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::process::{Child, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};

use bramah_client::Client;
use bramah_client::transport::Tcp;
use bramah_etcd::{methods, pb};
use rustix::process::Signal;

use crate::consul::{Answer, Api};
use crate::locks::{Running, lock_of, soon};
use crate::proxy::{Proxy, dns, get, resolver, server, until};
use crate::support::{PATIENCE, ProcessCell, Replica, bramah, look_until, ports, wait};

const REPLICAS: usize = 3;

/// Three replicas with all their ports. A *place* counts them from 0.
struct Site {
    cell: ProcessCell,
    consul: [Api; REPLICAS],
    dns: [SocketAddr; REPLICAS],
}

impl Site {
    fn start() -> Self {
        let mut site = Self {
            cell: ProcessCell::start_some(REPLICAS, 0),
            consul: std::array::from_fn(|_| Api::free()),
            dns: std::array::from_fn(|_| ([127, 0, 0, 1], ports(1)[0]).into()),
        };
        site.cell.replicas = (0..REPLICAS).map(|place| site.spawn(place)).collect();
        site.cell.wait_until_well();
        site
    }

    fn spawn(&self, place: usize) -> Replica {
        let data = self.cell.folder.path().join(place.to_string());
        let mut server = self.cell.layout.server(place + 1, &data);
        server.args(["--consul-listen", &self.consul[place].address]);
        Replica::spawn(server.args(["--dns-listen", &self.dns[place].to_string()]))
    }

    fn address(&self, place: usize) -> &str {
        &self.cell.layout.replicas[place].0
    }

    /// Sends a signal to the leader, waits until another replica leads, and returns the place of the old one.
    fn lose_leader(&self, signal: Signal) -> usize {
        let leader = self.cell.wait_for_leader();
        self.cell.replicas[leader - 1].signal(signal);
        soon(PATIENCE, "another replica leads", || self.cell.wait_for_leader() != leader);
        leader - 1
    }

    /// Starts a replica again once it has ended, and returns what it had logged.
    fn restart(&mut self, place: usize) -> String {
        let (_, log) = self.cell.replicas.remove(place).wait();
        self.cell.replicas.insert(place, self.spawn(place));
        log
    }

    fn crash_all(&mut self) {
        self.cell.replicas.iter().for_each(|replica| replica.signal(Signal::KILL));
        for place in 0..REPLICAS {
            self.restart(place);
        }
    }

    fn register(&self, service: &str, id: &str, port: u16) {
        self.cell.json(&[
            "service",
            "register",
            service,
            id,
            "--address",
            "127.0.0.1",
            "--port",
            &port.to_string(),
        ]);
    }
}

/// Repeats a request that may be repeated until it succeeds: a replica refuses it during an election.
#[track_caller]
fn answered(request: impl FnMut() -> Answer) -> Answer {
    let answer = look_until(request, |answer| answer.status == 200);
    assert_eq!(answer.status, 200, "{answer:?}");
    answer
}

/// Calls etcd's API until the call succeeds.
#[tokio::main(flavor = "current_thread")]
async fn etcd<Q, R>(address: &str, method: methods::Typed<Q, R>, request: Q) -> R
where
    Q: prost::Message,
    R: prost::Message + Default,
{
    let limit = Instant::now() + PATIENCE;
    loop {
        let client = bramah_etcd::Client::connect(&Tcp, address).await.expect("the replica listens");
        match client.call(method, &request).await {
            Ok(reply) => return reply,
            Err(error) => assert!(Instant::now() < limit, "{error:?}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Increments a counter until `done`, and returns the value that each increment was told.
#[tokio::main(flavor = "current_thread")]
async fn count(addresses: &str, acknowledged: &AtomicU64, done: &AtomicBool) -> Vec<i64> {
    let client = Client::builder().addresses(addresses).lease(PATIENCE).deadline(PATIENCE);
    let client = client.connect().await.expect("the cell serves");
    // The limit ends this thread if the test has failed.
    let limit = Instant::now() + 5 * PATIENCE;
    let mut values = Vec::new();
    while !done.load(SeqCst) && Instant::now() < limit {
        values.push(client.counter("/visits").increment(1).await.expect("the client retries"));
        acknowledged.fetch_add(1, SeqCst);
    }
    values
}

/// Guarantees K-2, G-1, S-6.
#[test]
fn each_increment_counts_once_through_a_kill_a_pause_and_a_crash_of_all() {
    let mut site = Site::start();
    let addresses = site.cell.layout.addresses();
    let acknowledged = AtomicU64::new(0);
    let done = AtomicBool::new(false);
    let progress = || {
        let before = acknowledged.load(SeqCst);
        soon(PATIENCE, "the clients count", || acknowledged.load(SeqCst) > before + 50);
    };
    let mut values = std::thread::scope(|scope| {
        let clients = [(); 4].map(|()| scope.spawn(|| count(&addresses, &acknowledged, &done)));
        progress();
        let killed = site.lose_leader(Signal::KILL);
        progress();
        site.restart(killed);
        site.cell.wait_until_well();
        let paused = site.lose_leader(Signal::STOP);
        progress();
        site.cell.replicas[paused].signal(Signal::CONT);
        progress();
        site.crash_all();
        progress();
        done.store(true, SeqCst);
        clients.map(|client| client.join().expect("no increment fails")).concat()
    });
    values.sort_unstable();
    assert_eq!(values, Vec::from_iter(1..=values.len() as i64), "each increment has a value of its own");
    for place in 0..REPLICAS {
        assert_eq!(
            answered(|| Api::at(site.address(place)).get("counters/visits")).ok()["value"],
            values.len()
        );
    }
}

#[test]
fn a_lock_keeps_its_holder_and_its_queue_when_the_leader_is_killed() {
    let site = Site::start();
    let lock = |script: &str| -> Child {
        let mut lock = bramah(&["--addresses", &site.cell.layout.addresses(), "--timeout", "60s"]);
        lock.args(["lock", "/job", "--", "sh", "-c", script]).current_dir(site.cell.folder.path());
        lock.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the binary starts")
    };
    let mut holder = Running(lock("echo held; read line; echo first > order"));
    assert_eq!(holder.says(), "held");
    let mut waiter = Running(lock("read line < order; echo after the $line"));
    let is_queued = || lock_of(&site.cell, "/job").is_some_and(|lock| lock["waiters"][0].is_object());
    soon(PATIENCE, "the second command waits", is_queued);
    site.lose_leader(Signal::KILL);
    assert!(is_queued());
    drop(holder.0.stdin.take());
    assert_eq!(waiter.says(), "after the first");
    assert!(wait(&mut holder.0, PATIENCE).success() && wait(&mut waiter.0, PATIENCE).success());
}

#[test]
fn each_protocol_reads_at_every_replica_what_was_written_without_the_first_leader() {
    let mut site = Site::start();
    let killed = site.lose_leader(Signal::KILL);
    let other = (killed + 1) % REPLICAS;
    site.cell.json(&["set", "/greeting", "by gRPC"]);
    let increment = |address: &str| {
        let api = Api::at(address).with("Idempotency-Key: once");
        answered(|| api.send("POST", "/v1/counters/visits", "")).ok()
    };
    assert_eq!(increment(site.address(other))["value"], 1);
    let put = pb::PutRequest { key: "greeting".into(), value: "by etcd".into(), ..Default::default() };
    etcd(site.address(other), methods::PUT, put);
    answered(|| site.consul[other].put("kv/greeting", "by Consul"));
    site.register("web", "one", 80);

    site.restart(killed);
    site.cell.wait_until_well();
    site.crash_all();
    for place in 0..REPLICAS {
        site.cell.replicas[place].wait_for_log("the replica is running");
        assert_eq!(answered(|| Api::at(site.address(place)).get("files/greeting")).body, "by gRPC");
        assert_eq!(increment(site.address(place))["value"], 1, "a retry takes no effect");
        let range = pb::RangeRequest { key: "greeting".into(), ..Default::default() };
        assert_eq!(etcd(site.address(place), methods::RANGE, range).kvs[0].value, "by etcd");
        assert_eq!(answered(|| site.consul[place].get("kv/greeting?raw&consistent")).body, "by Consul");
        for name in ["web.service.test.internal", "web.service.consul"] {
            until((0, 1), || dns(site.dns[place], name));
        }
    }
}

/// Guarantees F-2, F-3.
#[test]
fn proxies_for_http_tcp_and_udp_follow_their_services_when_the_leader_is_killed() {
    let site = Site::start();
    site.register("web", "a", server("a"));
    site.register("web", "b", server("b"));
    site.register("names", "a", resolver().port());
    let proxy = |mode, service| {
        Proxy::start(&site.cell, &["--mode", mode, "--service", service, "--policy", "round-robin"])
    };
    let http = proxy("http", "web");
    let tcp = proxy("tcp", "web");
    let udp = proxy("udp", "names");
    let reach = |instances: [&str; 2]| {
        for proxy in [&http, &tcp] {
            let answering = || BTreeSet::from_iter((0..16).map(|_| get(proxy.address("listen")).1));
            until(BTreeSet::from(instances.map(str::to_owned)), answering);
        }
        assert_eq!(dns(udp.address("listen"), "any.example"), (0, 0));
    };
    reach(["a", "b"]);
    site.lose_leader(Signal::KILL);
    site.register("web", "c", server("c"));
    site.cell.json(&["service", "deregister", "web", "a"]);
    reach(["b", "c"]);
}

/// Guarantee G-12. The successor of a leader sends it entries and heartbeats while it stops.
#[test]
fn clean_starts_and_stops_log_no_error() {
    let mut site = Site::start();
    let mut logs = Vec::new();
    for _ in 0..6 {
        let stopped = site.lose_leader(Signal::TERM);
        logs.push(site.restart(stopped));
        site.cell.wait_until_well();
    }
    site.cell.replicas.iter().for_each(|replica| replica.signal(Signal::TERM));
    logs.extend(site.cell.replicas.drain(..).map(|replica| replica.wait().1));
    for log in logs {
        assert!(log.contains(" INFO ") && !log.contains(" ERROR "), "{log}");
    }
}
