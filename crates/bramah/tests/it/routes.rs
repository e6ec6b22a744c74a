//! Route tables, leaders, drains and checks, from the command line.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Instant;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::proxy::{Proxy, dns, until};
use crate::real::tool::left_out;
use crate::support::{PATIENCE, ProcessCell, Replica, assert_fails, bramah, ports, stderr, stdout};

/// A server that answers with its name, and the head of the request.
pub(crate) fn server(name: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port().to_string();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines =
                BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
            let body = format!("{name}: {}\n", lines.collect::<Vec<_>>().join("\n"));
            let _ = write!(
                stream,
                "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
        }
    });
    port
}

/// The whole answer. Further headers may follow the host.
pub(crate) fn get(address: SocketAddr, host: &str, path: &str) -> String {
    let (mut stream, mut answer) = (TcpStream::connect(address).unwrap(), String::new());
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream
        .write_all(format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n").as_bytes())
        .unwrap();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

pub(crate) fn figures(proxy: &Proxy) -> Value {
    serde_json::from_str(get(proxy.address("admin"), "h", "/figures").split_once("\r\n\r\n").unwrap().1)
        .unwrap()
}

fn register(cell: &ProcessCell, id: &'static str, more: &[&str]) {
    cell.json(
        &[&["service", "register", "api", id, "--address", "127.0.0.1", "--port", &server(id)], more]
            .concat(),
    );
}

pub(crate) fn apply(cell: &ProcessCell, text: &str) -> std::process::Output {
    let file = cell.folder.path().join("routes.toml");
    std::fs::write(&file, text).unwrap();
    cell.run(&["route", "apply", "edge", file.to_str().unwrap()])
}

#[track_caller]
pub(crate) fn assert_has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{text}");
}

const TABLE: &str = r#"
[[route]]
host = "shop.example"
path = "/api"
strip_prefix = true
request_headers = { host = "inner", x-team = "carts" }
response_headers = { x-frame-options = "DENY" }
to = [{ service = "api", tag = "stable", weight = 9 }, { service = "api", tag = "v1.2", weight = 1 }]

[[route]]
host = "*.example"
path = "/old"
redirect = "https://{host}/new{path}"
"#;

/// Guarantees F-5, F-8 and R-5.
#[test]
fn a_proxy_follows_its_table_and_starts_again_without_the_cell() {
    let cell = ProcessCell::start(1);
    register(&cell, "stable", &["--tag", "stable"]);
    register(&cell, "Canary:1", &["--tag", "v1.2"]);
    assert_fails(&cell.run(&["proxy", "--routes", "edge", "--listen", "127.0.0.1:0"]), 1, &["route apply"]);
    assert_fails(&apply(&cell, &TABLE.replace("weight = 1", "wieght = 1")), 2, &["line 8", "wieght"]);
    assert_fails(&apply(&cell, &format!("```toml{TABLE}```")), 2, &["line 1", "Markdown"]);
    assert!(apply(&cell, &format!("\u{feff}{}", TABLE.replace('\n', "\r\n"))).status.success());
    let explained = stdout(&cell.run(&["route", "explain", "edge", "https://shop.example:8443/api/x?y"]));
    assert_has(&explained, &["line 2 forwards /x?y", "tag v1.2 (10 %)", "Canary:1 at 127.0.0.1"]);
    let replica = cell.layout.addresses().parse().unwrap();
    assert_has(
        &get(replica, "127.0.0.1", "/v1/routes/edge?filter=v1.2"),
        &["\"count\":1", "\"serving\":[\"127.0.0.1:"],
    );

    let state = cell.folder.path().join("state");
    let flags = ["--routes", "edge", "--admin", "127.0.0.1:0", "--state", state.to_str().unwrap()];
    let proxy = Proxy::start(&cell, &flags);
    let at = proxy.address("listen");
    let answer = get(at, "Shop.Example:80", "/api/x?y");
    assert_has(
        &answer,
        &["x-frame-options: DENY", "GET /x?y ", "host: inner", "x-team: carts", "x-forwarded-prefix: /api"],
    );
    assert_has(&get(at, "a.example", "/old/1"), &[" 307 ", "location: https://a.example/new/old/1"]);
    assert_has(&get(at, "shop.example", "/apis"), &[" 404 "]);
    assert_has(&get(at, "shop.example", "/api/../old"), &[" 400 "]);
    let canaries = || (0..50).filter(|_| get(at, "shop.example", "/api").contains("Canary:1: ")).count();
    assert!((4..=6).contains(&canaries()));
    assert_eq!(figures(&proxy)["routes"][0]["answers"][1], 51);
    cell.json(&["service", "drain", "api", "stable"]);
    until(50, canaries);
    assert_has(&stdout(&cell.run(&["route", "explain", "edge", "shop.example/api"])), &["tag v1.2 (100 %)"]);
    assert_has(&get(replica, "127.0.0.1", "/v1/services/api"), &["\"drained\":true"]);
    cell.json(&["service", "undrain", "api", "stable"]);
    until(true, || canaries() < 10);

    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(SeqCst) {
                assert_has(&get(at, "shop.example", "/api"), &[" 200 OK"]);
            }
        });
        let tables = [TABLE.replace("tag = \"stable\",", ""), TABLE.replace("carts", "last")];
        let applied = tables.iter().cycle().take(10).all(|table| apply(&cell, table).status.success());
        is_done.store(true, SeqCst);
        assert!(applied);
    });
    until(true, || get(at, "shop.example", "/api").contains("x-team: last"));
    cell.json(&["set", "/routes/edge", "[[route]]"]);
    until(true, || figures(&proxy)["table_invalid"] == true);
    assert_has(&get(at, "shop.example", "/api"), &["x-team: last"]);

    until(true, || {
        std::fs::read_to_string(state.join("routes-edge.json")).is_ok_and(|saved| saved.contains("\\\"last"))
    });
    drop(proxy);
    cell.replicas.iter().for_each(|replica| replica.signal(Signal::KILL));
    let proxy = Proxy::start(&cell, &flags);
    assert_has(&get(proxy.address("listen"), "shop.example", "/api"), &["x-team: last"]);
    until(true, || figures(&proxy)["stale_seconds"].as_u64() > Some(0));
}

#[test]
fn a_check_that_nobody_runs_is_reported_and_one_process_runs_all() {
    let cell = ProcessCell::start(1);
    let closed = ports(1)[0].to_string();
    register(
        &cell,
        "a",
        &["--tag", "primary", "--check-http", "/", "--check-port", &closed, "--interval", "100ms"],
    );
    assert_has(&stderr(&cell.run(&["service", "lookup", "api"])), &["nobody runs the checks of api"]);
    let proxy = Proxy::start(&cell, &["--service", "api", "--dns-listen", "127.0.0.1:0"]);
    let named = || dns(proxy.address("dns"), "primary.tag.api.service.test.internal").1;
    assert_eq!(named(), 1);
    let checker =
        Replica::spawn(&mut bramah(&["--addresses", &cell.layout.addresses(), "service", "check", "--all"]));
    until(0, named);
    until(true, || checker.log().contains("an instance's health changed"));
    let found = cell.json(&["service", "lookup", "api"]);
    assert!(
        found["unchecked"] == false && found["instances"][0]["instance"]["health"] == "critical",
        "{found}"
    );
}

#[test]
fn a_setting_decides_whether_dns_names_a_service_without_healthy_instances() {
    for (setting, records) in [("all", 1), ("none", 0)] {
        let address = format!("127.0.0.1:{}", ports(1)[0]);
        let flags = ["--dns-listen", &address, "--dns-none-healthy", setting];
        let cell = ProcessCell::spawn(tempfile::tempdir().unwrap(), 1, 1, &flags);
        cell.wait_for_leader();
        let instance = r#"{"address":"127.0.0.1","port":1,"health":"critical"}"#;
        cell.json(&["set", "-p", "/services/api/a", instance]);
        until((0, records), || dns(address.parse().unwrap(), "api.service.test.internal"));
    }
}

#[test]
fn a_command_runs_before_its_cell_does() {
    let mut cell = ProcessCell::start(1);
    let (addresses, started) = (cell.layout.addresses(), cell.folder.path().join("started"));
    cell.replicas.remove(0).kill();
    let mut command =
        bramah(&["--addresses", &addresses, "run", "--service", "api", "--id", "a", "--port", "80"]);
    command.args(["--shutdown-delay", "1h", "--", "sh", "-c", "touch \"$0\"; exec sleep 600"]).arg(&started);
    let mut running = Replica::spawn(&mut command);
    until(true, || started.exists());
    let _replica = Replica::spawn(&mut cell.layout.server(1, &cell.folder.path().join("anew")));
    let is_registered = || cell.run(&["service", "lookup", "api"]).status.success();
    until(true, is_registered);
    running.signal(Signal::TERM);
    until(false, is_registered);
    assert!(running.is_running(), "the delay has not passed");
    running.signal(Signal::TERM);
    running.wait();
}

fn elect(cell: &ProcessCell, port: &str) -> Replica {
    let value = format!("127.0.0.1:{port}");
    Replica::spawn(&mut bramah(&[
        "--addresses",
        &cell.layout.addresses(),
        "elect",
        "/db",
        "--value",
        &value,
        "--",
        "sleep",
        "600",
    ]))
}

#[test]
fn the_leader_gets_requests_with_a_sequencer_that_no_client_can_forge() {
    let cell = ProcessCell::start(1);
    let proxy = Proxy::start(&cell, &["--leader", "/db", "--trust-forwarded"]);
    let ask = || get(proxy.address("listen"), "h\r\nX-Forwarded-Sequencer: forged", "/");
    assert_has(&ask(), &[" 503 "]);
    for name in ["first", "second"] {
        let leader = elect(&cell, &server(name));
        until(true, || ask().contains(&format!("{name}: ")));
        let (answer, elected) = (ask(), cell.json(&["elect", "/db", "--observe", "--lines", "1"]));
        let sequencer = answer.lines().find_map(|line| line.strip_prefix("x-forwarded-sequencer: ")).unwrap();
        assert!(!answer.contains("forged") && elected["sequencer"] == sequencer, "{answer}{elected}");
        leader.signal(Signal::TERM);
        leader.wait();
    }
}

/// Sends a command to Redis, and returns the number that it answers.
fn increment(mut stream: &TcpStream) -> Option<u64> {
    let mut line = String::new();
    stream.write_all(b"INCR n\r\n").and_then(|()| BufReader::new(stream).read_line(&mut line)).ok()?;
    line.strip_prefix(':')?.trim().parse().ok()
}

/// Guarantee F-7. The old primary keeps running, and one proxy hears nothing more from the cell.
#[test]
fn strict_proxies_never_feed_two_primaries() {
    if Command::new("redis-server").arg("--version").stdout(Stdio::null()).status().is_err() {
        return left_out("redis-server is not installed");
    }
    let cell = ProcessCell::start(1);
    let ports: Vec<String> = ports(2).iter().map(u16::to_string).collect();
    let redis = |port: &String| {
        let mut command = Command::new("redis-server");
        Replica::spawn(
            command
                .args(["--bind", "127.0.0.1", "--port", port, "--save", ""])
                .current_dir(cell.folder.path()),
        )
    };
    let _servers: Vec<_> = ports.iter().map(redis).collect();
    let relay = Proxy::start(&cell, &["--mode", "tcp", "--to", &cell.layout.addresses()]);
    let flags = ["--mode", "tcp", "--leader", "/db", "--strict"];
    let (cut_off, connected) =
        (Proxy::start_at(&relay.address("listen").to_string(), &flags), Proxy::start(&cell, &flags));
    let pooled = |proxy: &Proxy| {
        let found = std::cell::OnceCell::new();
        until(true, || {
            let stream = TcpStream::connect(proxy.address("listen")).unwrap();
            increment(&stream).is_some() && found.set(stream).is_ok()
        });
        found.into_inner().unwrap()
    };
    let first = elect(&cell, &ports[0]);
    let (old, told) = (pooled(&cut_off), pooled(&connected));
    let _second = elect(&cell, &ports[1]);
    std::thread::scope(|scope| {
        // When each acknowledged write was sent.
        let writer = scope.spawn(|| {
            let (limit, mut last) = (Instant::now() + PATIENCE, None);
            while let Some(sent) =
                Some(Instant::now()).filter(|sent| *sent < limit && increment(&old).is_some())
            {
                last = Some(sent);
            }
            last
        });
        kill_process(Pid::from_child(&relay.child), Signal::STOP).unwrap();
        first.signal(Signal::TERM);
        until(None, || increment(&told));
        pooled(&connected);
        let begun = Instant::now();
        assert!(writer.join().unwrap() < Some(begun), "the old primary has acknowledged a later write");
    });
}

#[test]
fn a_crashed_canary_fails_no_request_and_a_table_that_was_hidden_is_read_again() {
    let cell = ProcessCell::start(1);
    register(&cell, "stable", &["--tag", "stable"]);
    let closed = ports(1)[0].to_string();
    cell.json(&[
        "service",
        "register",
        "api",
        "dead",
        "--address",
        "127.0.0.1",
        "--port",
        &closed,
        "--tag",
        "v1.2",
    ]);
    assert!(apply(&cell, &TABLE.replace("weight = 9", "weight = 1")).status.success());
    let proxy = Proxy::start(&cell, &["--routes", "edge", "--admin", "127.0.0.1:0"]);
    let ask = || get(proxy.address("listen"), "shop.example", "/api");
    (0..20).for_each(|_| assert_has(&ask(), &[" 200 OK"]));

    cell.json(&["set", "-p", "/acl/readers", "alice"]);
    cell.json(&["acl", "set", "/routes/edge", "--read", "readers"]);
    assert!(apply(&cell, &TABLE.replace("carts", "later")).status.success());
    until(true, || figures(&proxy)["stale_seconds"].as_u64() > Some(0));
    cell.json(&["set", "/acl/readers", "*"]);
    until(true, || ask().contains("x-team: later"));
}

#[test]
fn a_route_limits_how_long_its_client_may_read_nothing() {
    let (cell, endless) = (ProcessCell::start(1), TcpListener::bind("127.0.0.1:0").unwrap());
    let to = endless.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut stream in endless.incoming().flatten() {
            let _ = stream
                .write_all(b"HTTP/1.1 200 OK\r\n\r\n")
                .and_then(|()| std::io::copy(&mut std::io::repeat(0), &mut stream));
        }
    });
    assert!(
        apply(&cell, &format!("[[route]]\nstream_timeout = '1s'\nto = [{{ address = '{to}' }}]"))
            .status
            .success()
    );
    let proxy =
        Proxy::start(&cell, &["--routes", "edge", "--admin", "127.0.0.1:0", "--stream-timeout", "1h"]);
    let mut client = TcpStream::connect(proxy.address("listen")).unwrap();
    client.write_all(b"GET / HTTP/1.1\r\nHost: h\r\n\r\n").unwrap();
    until(true, || ["connections_overdue", "broken_answers"].iter().any(|name| figures(&proxy)[name] == 1));
}

/// Guarantee F-7: a request goes on after an early answer, but not after the term.
#[test]
fn an_upload_ends_with_the_term_of_its_leader() {
    let (cell, listener) = (ProcessCell::start(1), TcpListener::bind("127.0.0.1:0").unwrap());
    let leader = elect(&cell, &listener.local_addr().unwrap().port().to_string());
    let proxy = Proxy::start(&cell, &["--leader", "/db", "--admin", "127.0.0.1:0"]);
    until(true, || get(proxy.address("admin"), "h", "/ready").contains(" 200 "));
    let mut client = TcpStream::connect(proxy.address("listen")).unwrap();
    client.write_all(b"POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 1000000\r\n\r\nx").unwrap();
    let (mut server, _) = listener.accept().unwrap();
    server.read_exact(&mut [0]).unwrap();
    server.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").unwrap();
    client.read_exact(&mut [0]).unwrap();
    let reading = std::thread::spawn(move || std::io::copy(&mut server, &mut std::io::sink()));
    leader.signal(Signal::TERM);
    until(true, || {
        let _ = (&client).write_all(b"x");
        reading.is_finished()
    });
}

#[test]
fn a_proxy_is_stale_while_it_is_denied_its_election_and_then_finds_the_next_leader() {
    let cell = ProcessCell::start(1);
    let first = elect(&cell, &server("first"));
    let proxy = Proxy::start(&cell, &["--leader", "/db", "--admin", "127.0.0.1:0"]);
    let ask = || get(proxy.address("listen"), "h", "/");
    until(true, || ask().contains("first: "));
    cell.json(&["set", "-p", "/acl/readers", "alice"]);
    cell.json(&["acl", "set", "/db", "--read", "readers"]);
    until(true, || figures(&proxy)["stale_seconds"].as_u64() > Some(0));
    first.signal(Signal::TERM);
    first.wait();
    cell.json(&["set", "/acl/readers", "*"]);
    until(true, || ask().contains(" 503 "));
    let _second = elect(&cell, &server("second"));
    until(true, || ask().contains("second: ") && figures(&proxy)["stale_seconds"] == 0);
}

/// Guarantee F-7: the proxy hears nothing from the cell for longer than it trusts a term.
#[test]
fn a_strict_proxy_pauses_a_connection_while_the_cell_is_silent_and_then_resumes_it() {
    let (cell, listener) = (ProcessCell::start(1), TcpListener::bind("127.0.0.1:0").unwrap());
    let _leader = elect(&cell, &listener.local_addr().unwrap().port().to_string());
    let flags = ["--mode", "tcp", "--leader", "/db", "--strict", "--admin", "127.0.0.1:0"];
    let proxy = Proxy::start(&cell, &flags);
    until(true, || get(proxy.address("admin"), "h", "/ready").contains(" 200 "));
    let mut client = TcpStream::connect(proxy.address("listen")).unwrap();
    let (mut primary, _) = listener.accept().unwrap();
    cell.replicas[0].signal(Signal::STOP);
    primary.set_read_timeout(Some(std::time::Duration::from_millis(300))).unwrap();
    let limit = Instant::now() + PATIENCE;
    loop {
        assert!(Instant::now() < limit, "the connection was not paused");
        client.write_all(b"x").unwrap();
        match primary.read(&mut [0]) {
            Ok(count) => assert_eq!(count, 1, "the connection was closed"),
            Err(_) => break,
        }
    }
    cell.replicas[0].signal(Signal::CONT);
    primary.set_read_timeout(Some(PATIENCE)).unwrap();
    primary.read_exact(&mut [0]).expect("the byte that was held back");
}
