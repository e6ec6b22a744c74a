//! `bramah check`, before a replica starts and beside a cell that runs.

use std::path::Path;
use std::process::Stdio;

use serde_json::Value;

use crate::support::{Layout, ProcessCell, bramah, finish, look_until, stderr, stdout};

/// Checks a replica with the settings of its server and some more, and returns the exit code and the findings.
fn check(layout: &Layout, replica: usize, data: &Path, more: &[&str]) -> (Option<i32>, Vec<Value>) {
    let server = layout.server(replica, data);
    let mut command = bramah(&["--json", "check"]);
    command.args(server.get_args().skip(1)).args(more).stdout(Stdio::piped()).stderr(Stdio::piped());
    let output = finish(command.spawn().expect("the binary starts"));
    assert_eq!(stderr(&output), "");
    let result: Value = serde_json::from_str(&stdout(&output)).expect("one object");
    (output.status.code(), result["findings"].as_array().expect("a list").clone())
}

/// The verdicts of a check, and whether its findings contain a text.
#[track_caller]
fn assert_found(findings: &[Value], check: &str, verdicts: &[&str], text: &str) {
    let found: Vec<&Value> = findings.iter().filter(|finding| finding["check"] == check).collect();
    let judged: Vec<&str> = found.iter().filter_map(|finding| finding["verdict"].as_str()).collect();
    assert_eq!(judged, verdicts, "{found:?}");
    let contains = |finding: &&Value| finding["found"].as_str().is_some_and(|found| found.contains(text));
    assert!(found.iter().any(contains), "{text:?} is not in {found:?}");
}

#[test]
fn a_machine_is_checked_before_its_replica_starts() {
    let (layout, folder) = (Layout::new(3), tempfile::tempdir().expect("a temporary folder"));
    let data = folder.path().join("data");
    let (_, findings) = check(&layout, 1, &data, &[]);
    assert_found(&findings, "data folder", &["PASS"], "the replica starts a new cell");
    assert_found(&findings, "ports", &["PASS", "PASS"], "is free");
    assert_found(&findings, "members", &["WARN"; 4], "nothing listens");
    assert_found(&findings, "versions", &["PASS"], "supports cell version");
    assert!(findings.iter().any(|finding| finding["check"] == "disk sync"));
    assert_eq!(std::fs::read_dir(folder.path()).expect("it exists").count(), 0, "nothing was created");

    let listener = std::net::TcpListener::bind(&layout.listen[0].1).expect("the port is free");
    let layout = Layout { bootstrap: false, ..layout };
    let (code, findings) = check(&layout, 1, &data, &[]);
    assert_eq!(code, Some(1));
    assert_found(&findings, "data folder", &["FAIL"], "do not say how to initialise it");
    assert_found(&findings, "ports", &["PASS", "FAIL"], "cannot listen");
    drop(listener);
}

#[test]
fn a_cell_is_checked_while_it_runs() {
    let cell = ProcessCell::start(3);
    let data = cell.folder.path().join("replica-1");
    // A replica reports a problem while a sync stalls.
    let are_well = |findings: &Vec<Value>| {
        let of_replicas =
            |finding: &&Value| ["ports", "replica", "members"].iter().any(|it| finding["check"] == *it);
        findings.iter().filter(of_replicas).all(|finding| finding["verdict"] == "PASS")
    };
    let findings = look_until(|| check(&cell.layout, 1, &data, &[]).1, are_well);
    assert_found(&findings, "data folder", &["PASS"], "belongs to this replica");
    assert_found(&findings, "ports", &["PASS"], "this replica has been running");
    assert_found(&findings, "members", &["PASS"; 4], "at its peer address");
    assert_found(&findings, "settings of others", &["PASS"], "consistent with");

    let other_times = ["--heartbeat", "60ms", "--election-max", "300ms"];
    let (_, findings) = check(&cell.layout, 1, &data, &other_times);
    assert_found(&findings, "settings of others", &["WARN"; 6], "here, but");
    let (code, findings) = check(&cell.layout, 2, &data, &[]);
    assert_eq!(code, Some(1));
    assert_found(&findings, "data folder", &["FAIL"], "belongs to replica 1");
}

#[test]
fn the_folder_for_backups_is_checked() {
    let (layout, folder) = (Layout::new(1), tempfile::tempdir().expect("a temporary folder"));
    let (data, backups) = (folder.path().join("data"), folder.path().join("backups"));
    let flags = ["--backup-to", backups.to_str().expect("text")];
    assert_found(&check(&layout, 1, &data, &flags).1, "backups", &["FAIL"], "it must exist");
    std::fs::create_dir(&backups).expect("it is new");
    assert_found(&check(&layout, 1, &data, &flags).1, "backups", &["WARN"], "the same file system");
    assert_eq!(std::fs::read_dir(&backups).expect("it exists").count(), 0, "nothing was created");
}

#[test]
fn wrong_settings_are_refused_as_by_the_server() {
    let output = crate::support::run(&["check", "--replica", "1"]);
    crate::support::assert_fails(&output, 2, &["`cell` is missing", "`data` is missing"]);
}
