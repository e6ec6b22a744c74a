//! `bramah ready`, on which containers and load balancers rely.

use std::time::{Duration, Instant};

use crate::support::{Layout, PATIENCE, ProcessCell, assert_fails, json, run, stdout, until_success};

#[test]
fn a_replica_that_serves_clients_is_ready() {
    let cell = ProcessCell::start(1);
    let ready = json(&until_success(|| cell.run(&["--json", "ready"])));
    assert_eq!((&ready["replica"], &ready["cell"]), (&1.into(), &"test".into()));
    // Only the first address counts.
    let addresses = format!("{},127.0.0.1:1", cell.layout.addresses());
    let output = until_success(|| run(&["--addresses", &addresses, "ready"]));
    assert_eq!(stdout(&output), "replica 1 of the cell test is ready\n");
}

#[test]
fn a_replica_without_a_leader_is_only_alive() {
    let cell = ProcessCell::start_some(3, 1);
    let until = Instant::now() + PATIENCE;
    while !cell.run(&["ready", "--alive"]).status.success() {
        assert!(Instant::now() < until, "it does not answer");
        std::thread::sleep(Duration::from_millis(50));
    }
    assert_fails(&cell.run(&["--timeout", "500ms", "ready"]), 3, &["is not ready", "bramah status"]);
}

#[test]
fn without_a_replica_nothing_is_ready() {
    let layout = Layout::new(1);
    for check in [&["ready"][..], &["ready", "--alive"]] {
        let output = run(&[&["--addresses", &layout.addresses()], check].concat());
        assert_fails(&output, 3, &[&layout.addresses(), "is not ready"]);
    }
}

/// A health check has no token.
#[test]
fn who_may_read_nothing_still_learns_that_a_replica_is_ready() {
    let cell = ProcessCell::start_with_key();
    let file = |name: &str| cell.folder.path().join(name).to_str().expect("a plain path").to_owned();
    let token = run(&["token", "create", "alice", "--key-file", &file("cell.key")]);
    std::fs::write(file("alice"), stdout(&token)).expect("it is written");
    let by_alice = |arguments: &[&str]| {
        json(&cell.run(&[&["--json", "--token-file", &file("alice")], arguments].concat()));
    };
    by_alice(&["set", "--parents", "/acl/alice", "alice"]);
    by_alice(&["acl", "set", "/", "--read", "alice"]);
    assert!(!cell.run(&["stat", "/"]).status.success(), "this test shows nothing if everybody may read");
    until_success(|| cell.run(&["ready"]));
}
