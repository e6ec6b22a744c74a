//! What people get wrong when they set a cell up, and what they are told.

use std::path::Path;
use std::process::{Output, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::support::{
    Layout, PATIENCE, ProcessCell, Replica, assert_fails, bramah, finish, json, look_until, run, stderr,
    stdout,
};

/// What is wrong with the replica at this address, as soon as that says so.
fn trouble_at(clients: &str, text: &str) -> Value {
    let until = Instant::now() + PATIENCE;
    loop {
        let output = run(&["--addresses", clients, "--timeout", "2s", "--json", "status"]);
        let replicas = output.status.success().then(|| json(&output)["replicas"].clone());
        let told = |replica: &&Value| replica["trouble"].as_str().is_some_and(|told| told.contains(text));
        if let Some(replica) = replicas.iter().flat_map(|list| list.as_array()).flatten().find(told) {
            return replica.clone();
        }
        assert!(Instant::now() < until, "nothing says {text:?}: {}{}", stdout(&output), stderr(&output));
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn ports_that_changed_places_are_named() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let mut layout = Layout::new(2);
    let (clients, peers) = layout.replicas[1].clone();
    layout.replicas[1] = (peers, clients.clone());
    let replicas: Vec<Replica> = (1..=2)
        .map(|id| Replica::spawn(&mut layout.server(id, &folder.path().join(id.to_string()))))
        .collect();
    let wrong = format!("{clients} is a client address");
    assert_eq!(trouble_at(&layout.replicas[0].0, &wrong)["replica"], 1);
    replicas[1].wait_for_log("the other way round");
    replicas[0].wait_for_log(&wrong);
    drop(replicas);

    // Who joins is told at once, and so is who adds a replica.
    let other = ProcessCell::start(1);
    let (clients, peers) = other.layout.replicas[0].clone();
    let wrong = format!("{clients} is a client address");
    // Both ask the address with a short limit. If a stall exceeds it, the replica is added, so each try has a new cell.
    let is_told = |output: &Output| stderr(output).contains(&wrong);
    let add = || ProcessCell::start(1).run(&["member", "add", &format!("2={clients}/{peers}")]);
    assert_fails(&look_until(add, is_told), 1, &[&wrong]);
    let mut joining = bramah(&["server", "--cell", "test", "--replica", "2", "--join", &clients, "--data"]);
    joining.arg(folder.path().join("joining")).stdout(Stdio::piped()).stderr(Stdio::piped());
    let join = || finish(joining.spawn().expect("the binary starts"));
    assert_fails(&look_until(join, is_told), 2, &[&wrong]);
}

/// A replica that listens on loopback alone, as it does if nothing is said, is found by nobody else.
#[test]
fn addresses_that_no_other_machine_reaches_are_named() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let members = "1=10.0.0.1:7502/10.0.0.1:7501,2=10.0.0.2:7502/10.0.0.2:7501,3=10.0.0.3:7502/10.0.0.3:7501";
    let data = folder.path().join("data");
    let data = data.to_str().expect("a plain path");
    let server = ["server", "--cell", "a", "--replica", "1", "--data", data, "--members", members];
    // Without --bootstrap it ends before it asks anybody.
    let output = run(&server);
    let peers = "`peers.listen` is 127.0.0.1:7502, which other machines cannot reach";
    let clients = "`clients.listen` is 127.0.0.1:7501, which other machines cannot reach";
    assert_fails(&output, 1, &[peers, "--peers-listen to 0.0.0.0:7502", clients, "--bootstrap"]);
    let mut all = server.to_vec();
    all.extend(["--peers-listen", "0.0.0.0:7502", "--clients-listen", "10.0.0.1:7501"]);
    let output = run(&all);
    assert!(!stderr(&output).contains("cannot reach"), "{}", stderr(&output));
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir(to).expect("a new folder");
    for entry in std::fs::read_dir(from).expect("a folder").flatten() {
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from.is_dir() {
            copy(&from, &to);
        } else {
            std::fs::copy(from, to).expect("there is room");
        }
    }
}

/// Somebody copies a cell to other addresses to try something out, and it finds the cell that it was copied from.
#[test]
fn a_copy_of_a_replica_stands_aside() {
    let mut cell = ProcessCell::start(3);
    cell.json(&["counter", "incr", "/n"]);
    let last = cell.folder.path().join("replica-3");
    cell.replicas.remove(2).kill();
    let copied = cell.folder.path().join("copy");
    copy(&last, &copied);
    cell.replicas.push(Replica::spawn(&mut cell.layout.server(3, &last)));
    // The copy takes part if the original does not answer yet.
    cell.wait_until_well();

    let elsewhere = Layout::new(3);
    let double = Replica::spawn(&mut elsewhere.server(3, &copied));
    let (original, at) = (&cell.layout.replicas[2], &elsewhere.replicas[2].0);
    let trouble = format!("runs on a copy of the data folder of the replica at {}", original.1);
    assert_eq!(trouble_at(at, &trouble)["address"], at.as_str());
    assert_eq!(
        trouble_at(at, &format!("another process at {at} has the same replica number"))["address"],
        original.0.as_str()
    );
    // On a busy machine there may be no leader for a moment.
    let until = Instant::now() + PATIENCE;
    while run(&["--addresses", at, "status", "--check"]).status.code() != Some(1) {
        assert!(Instant::now() < until, "{}", stdout(&run(&["--addresses", at, "status"])));
    }
    double.wait_for_log("stop this replica");
    drop(double);
    assert_eq!(cell.json(&["counter", "incr", "/n"])["value"], 2);
}
