//! What Linux and other systems achieve in different ways. `cargo xtask portable` runs these tests on the other way.

use std::process::{Command, Stdio};

use bramah_client::Client;
use bramah_server::TestCell;
use rustix::process::{Resource, Signal, getrlimit};

use crate::locks::{Running, runs, soon};
use crate::support::{BRAMAH, IS_PORTABLE, Layout, PATIENCE, ProcessCell, stdout, wait};

#[test]
fn a_replica_says_where_it_is_not_for_production() {
    let cell = ProcessCell::start(1);
    let log = cell.replicas[0].wait_for_log("the replica is running");
    assert_eq!(log.contains("run it on Linux in production"), IS_PORTABLE, "{log}");
}

/// With the 256 open files of macOS, a replica would have room for 16.
#[tokio::test]
async fn a_test_cell_serves_fifty_connections() {
    let cell = TestCell::start(1).await.expect("it starts");
    assert!(getrlimit(Resource::Nofile).current.is_none_or(|limit| limit > 256));
    let mut clients = Vec::new();
    for expected in 1..=50 {
        let client =
            Client::builder().addresses(cell.addresses()).deadline(PATIENCE).connect().await.unwrap();
        assert_eq!(client.counter("/clients").increment(1).await.unwrap(), expected);
        clients.push(client);
    }
}

#[test]
fn a_replica_of_the_demo_ends_with_its_parent() {
    let folder = tempfile::tempdir().expect("a folder");
    let layout = Layout::new(1);
    let server = layout.server(1, &folder.path().join("data"));
    let mut parent = Command::new("sh");
    parent.args(["-c", "\"$0\" \"$@\" --data data --exit-with-parent $$ 2>log & echo $!; wait", BRAMAH]);
    parent.args(server.get_args().take_while(|flag| *flag != "--exit-with-parent"));
    let mut parent =
        Running(parent.current_dir(folder.path()).stdout(Stdio::piped()).spawn().expect("a shell"));
    let replica = parent.says();
    let cell = ProcessCell { layout, replicas: Vec::new(), folder };
    cell.wait_for_leader();
    assert!(runs(&replica));
    drop(parent);
    soon(PATIENCE, "the replica ends", || !runs(&replica));
}

#[test]
fn a_command_under_nohup_outlives_a_hang_up() {
    let cell = ProcessCell::start(1);
    let mut nohup = Command::new("nohup");
    nohup.args([BRAMAH, "--addresses", &cell.layout.addresses(), "lock", "/l", "--"]);
    let output = nohup.args(["sh", "-c", "kill -HUP $$; echo alive"]).output().expect("it starts");
    assert_eq!(stdout(&output), "alive\n");
}

#[test]
fn an_orphan_that_ignores_sigterm_is_killed_before_the_lock_is_released() {
    let cell = ProcessCell::start(1);
    let script = "sh -c 'trap \"\" TERM; echo $$; exec sleep 1000' & wait";
    let mut holder = Running::start(&cell, &["lock", "--grace", "1s", "/l", "--", "sh", "-c", script]);
    let orphan = holder.says();
    assert!(runs(&orphan));
    holder.signal(Signal::TERM);
    wait(&mut holder.0, PATIENCE);
    assert!(!runs(&orphan));
}
