//! Most replicas of a cell are lost for good, and it goes on from one.

use std::path::PathBuf;
use std::time::Instant;

use crate::rights::open_to;
use crate::support::{PATIENCE, ProcessCell, Replica, assert_fails, json, run, stderr, stdout};

/// A cell of three with some data, of which replica 1 has all.
fn cell_with_data() -> ProcessCell {
    let cell = ProcessCell::start(3);
    cell.json(&["set", "--parents", "/config/greeting", "hello"]);
    cell.json(&["counter", "incr", "/visits", "41"]);
    let until = Instant::now() + PATIENCE;
    loop {
        let status = cell.json(&["status"]);
        let replicas = status["replicas"].as_array().expect("a list").clone();
        if replicas.iter().all(|replica| replica["lag"] == 0) {
            return cell;
        }
        assert!(Instant::now() < until, "replicas lag: {status}");
    }
}

fn data(cell: &ProcessCell, replica: usize) -> PathBuf {
    cell.folder.path().join(format!("replica-{replica}"))
}

fn recover(data: &std::path::Path, more: &[&str]) -> std::process::Output {
    let mut arguments = vec!["member", "recover", "--data", data.to_str().expect("it is text")];
    arguments.extend(more);
    run(&arguments)
}

/// All that the replica had is there and goes on, under numbers that nobody was told before; the old cell's replicas are
/// strangers, and new ones can join.
#[test]
fn a_cell_goes_on_from_one_replica() {
    let mut cell = cell_with_data();
    let before = cell.json(&["status"])["revision"].as_u64().expect("a number");
    let first = data(&cell, 1);
    assert_fails(&recover(&first, &["--yes"]), 1, &["is in use by process"]);
    cell.replicas.clear();
    // Whoever only looks changes nothing.
    let looked = recover(&first, &[]);
    assert_fails(&looked, 1, &["nothing was changed"]);
    let shown = stdout(&looked);
    assert!(shown.contains("Replica 1 of the cell test") && shown.contains("does not answer"), "{shown}");
    assert_fails(&recover(&first, &["--json"]), 2, &["--yes"]);

    let done = json(&recover(&first, &["--yes", "--json"]));
    assert_eq!((&done["cell"], &done["replica"]), (&"test".into(), &1.into()), "{done}");
    assert!(PathBuf::from(done["before"].as_str().expect("a path")).join("identity").exists());
    assert_eq!(open_to(&first, 0o077), Vec::<PathBuf>::new(), "they are not its owner's alone");

    cell.replicas.push(Replica::spawn(&mut cell.layout.server(1, &first)));
    assert_eq!(cell.wait_for_leader(), 1);
    assert_eq!(stdout(&cell.run(&["get", "/config/greeting"])).trim_end(), "hello");
    assert_eq!(stdout(&cell.run(&["counter", "incr", "/visits"])), "42\n");
    assert!(cell.json(&["status"])["revision"].as_u64().expect("a number") > before + 1_000_000_000);

    // One of the old ones comes back with its data.
    let old = Replica::spawn(&mut cell.layout.server(2, &data(&cell, 2)));
    let (clients, peers) = cell.layout.replicas[1].clone();
    let until = Instant::now() + PATIENCE;
    while !run(&["--addresses", &clients, "status"]).status.success() {
        assert!(Instant::now() < until, "replica 2 answers nobody");
    }
    assert_eq!(stdout(&cell.run(&["counter", "incr", "/visits"])), "43\n");
    old.kill();

    // A new one takes its number.
    cell.layout.bootstrap = false;
    let mut server = cell.layout.server(2, &cell.folder.path().join("new"));
    server.args(["--join", &cell.layout.replicas[0].1]);
    cell.replicas.push(Replica::spawn(&mut server));
    let at = cell.layout.replicas[0].0.clone();
    let member = format!("2={peers}/{clients}");
    for change in [["member", "add", &member], ["member", "promote", "2"]] {
        let mut arguments = vec!["--addresses", &at, "--timeout", "30s", "--json"];
        arguments.extend(change);
        json(&run(&arguments));
    }
    let output = run(&["--addresses", &clients, "counter", "get", "/visits"]);
    assert_eq!(stdout(&output), "43\n", "{}", stderr(&output));
}

/// Nothing is given up while a majority is there.
#[test]
fn a_majority_is_not_given_up() {
    let mut cell = cell_with_data();
    cell.replicas.remove(0).kill();
    let first = data(&cell, 1);
    assert_fails(&recover(&first, &["--yes"]), 1, &["which is a majority", "start this replica again"]);
    let nowhere = cell.folder.path().join("nowhere");
    assert_fails(&recover(&nowhere, &["--yes"]), 1, &["is not the data folder of a replica"]);
    cell.replicas.push(Replica::spawn(&mut cell.layout.server(1, &first)));
    cell.wait_for_leader();
    assert_eq!(stdout(&cell.run(&["counter", "get", "/visits"])), "41\n");
}
