//! What users of two regions are told, and how long they wait (guarantees L-10, L-11, M-4).

use bramah_client::{Sequencer, SequencerCheck};

use crate::support::{
    Layout, ProcessCell, Replica, assert_fails, bramah, look_until, run, stdout, until_success,
};

/// The cell `test`, and the cell `west` with a mirror of its `/jobs`. Each lists the other.
fn regions() -> (ProcessCell, ProcessCell) {
    let (source, folder) = (ProcessCell::start(1), tempfile::tempdir().unwrap());
    let layout = Layout { cell: "west", ..Layout::new(1) };
    let replicas = vec![Replica::spawn(&mut layout.server(1, &folder.path().join("west")))];
    let west = ProcessCell { layout, replicas, folder };
    source.json(&["set", "-p", "/other/a/b/c", ""]);
    source.json(&["set", "-p", "/jobs/leader", ""]);
    until_success(|| source.run(&["cell", "add", "west", &west.layout.addresses()]));
    until_success(|| west.run(&["cell", "add", "test", &source.layout.addresses()]));
    until_success(|| west.run(&["mirror", "add", "/ls/test/jobs"]));
    let shown = look_until(|| stdout(&source.run(&["cell", "list"])), |text| text.contains("mirrors"));
    assert!(shown.contains("the cell west mirrors /jobs"), "{shown}");
    (source, west)
}

fn sequencer(cell: &ProcessCell) -> Sequencer {
    stdout(&cell.run(&["lock", "/jobs/leader", "--", "printenv", "BRAMAH_SEQUENCER"])).trim().parse().unwrap()
}

#[test]
fn a_source_whose_mirror_is_gone_grants_locks_after_a_restart_and_warns_until_it_forgets_that() {
    let (mut source, west) = regions();
    drop(west);
    source.replicas.remove(0).kill();
    source
        .replicas
        .push(Replica::spawn(&mut source.layout.server(1, &source.folder.path().join("replica-1"))));
    source.replicas[0].wait_for_log("locks are withheld for at most");
    until_success(|| source.run(&["lock", "/jobs/leader", "--", "true"]));
    source.replicas[0].wait_for_log("locks are no longer withheld");
    let warns = || stdout(&source.run(&["status"])).contains("bramah cell remove west");
    assert!(look_until(warns, |does| *does));
    source.json(&["cell", "remove", "west"]);
    assert!(!look_until(warns, |does| !*does));
    assert_eq!(source.json(&["mirror", "list"])["followers"], serde_json::json!([]));
    assert_fails(&source.run(&["cell", "remove", "west"]), 1, &["west"]);
}

#[test]
fn whoever_waits_for_a_withheld_lock_is_told_why_and_until_when() {
    let (source, west) = regions();
    drop(source);
    west.json(&["mirror", "promote", "/jobs", "--lock-delay", "10m"]);
    let told = ["withheld for", "s more, because a mirror was promoted"];
    assert_fails(&west.run(&["lock", "--wait", "0s", "/jobs/leader", "--", "true"]), 1, &told);
    assert_fails(&west.run(&["lock", "--wait", "0s", "--count", "2", "/jobs/pool", "--", "true"]), 1, &told);
    assert_fails(
        &west.run(&["lock", "--wait", "500ms", "/jobs/leader", "--", "true"]),
        1,
        &["withheld after a promotion"],
    );
    let address = west.layout.addresses();
    let waiter =
        Replica::spawn(&mut bramah(&["--addresses", &address, "lock", "/jobs/leader", "--", "true"]));
    waiter.wait_for_log(told[1]);
    for command in [&["lock", "ls"][..], &["status"]] {
        let text = stdout(&run(&[&["--addresses", &address], command].concat()));
        assert!(told.iter().all(|part| text.contains(part)), "{text}");
    }
    let listed = west.json(&["lock", "ls"]);
    assert_eq!([&listed["withheld"][0]["scope"], &listed["withheld"][0]["cause"]], ["/jobs", "promotion"]);
    assert_eq!(west.json(&["lock", "ls", "/acl"])["withheld"], serde_json::json!([]));
    assert!(west.run(&["lock", "/own", "--", "true"]).status.success());
}

#[test]
fn a_resource_refuses_the_former_holder_after_each_switch() {
    let (source, west) = regions();
    let (mut resource, mut former) = (SequencerCheck::default(), sequencer(&source));
    resource.admit(&former).unwrap();
    for cell in [&west, &source] {
        cell.json(&["mirror", "switch", "/jobs"]);
        let new = sequencer(cell);
        resource.admit(&new).unwrap();
        resource.admit(&std::mem::replace(&mut former, new)).unwrap_err();
    }
}

#[test]
fn the_difference_after_a_fail_over_names_the_lost_write_among_many_later_ones() {
    let (source, west) = regions();
    west.json(&["mirror", "promote", "/jobs"]);
    source.json(&["set", "/jobs/z-lost", ""]);
    for directory in ["a", "b"] {
        west.json(&["mkdir", "-p", &format!("/jobs/{directory}{}", "/d".repeat(60))]);
    }
    let diff = |flags: &[&str]| {
        stdout(&source.run(&[&["mirror", "diff", "/jobs", "--from", "west"], flags].concat()))
    };
    assert_eq!(diff(&[]).lines().count(), 122 + 1 + 1);
    assert_eq!(
        diff(&["--side", "here"]),
        "only here   /jobs/z-lost\n1 only here, 122 only there, 0 with other contents\n"
    );
}
