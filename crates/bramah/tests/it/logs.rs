//! What the process of a replica writes about its work.

use std::io::Write;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::support::{Layout, PATIENCE, ProcessCell, Replica, foreground, wait};

fn objects(text: &str) -> Vec<Value> {
    let object = |line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
    text.lines().map(object).collect()
}

/// The log is on standard error, and with `--audit-file -` the audit log is on standard output. Each line is an object
/// that names the replica, and none has the contents.
#[test]
fn both_logs_are_json_that_names_the_replica() {
    let (layout, folder) = (Layout::new(1), tempfile::tempdir().expect("a folder"));
    let output = folder.path().join("output");
    let server = layout.server(1, &folder.path().join("data"));
    let mut command = foreground("sh");
    command.args(["-c", "exec \"$0\" \"$@\" >\"$OUTPUT\""]).arg(server.get_program()).args(server.get_args());
    command.args(["--audit-file", "-", "--log-format", "json"]);
    command.args(["--log-level", "info,bramah_server::changes=debug"]).env("OUTPUT", &output);
    let replicas = vec![Replica::spawn(command.stdin(Stdio::null()))];
    let mut cell = ProcessCell { layout, replicas, folder };
    cell.wait_for_leader();
    assert!(cell.run(&["set", "/a", "the contents"]).status.success());
    let replica = cell.replicas.remove(0);
    replica.signal(Signal::TERM);
    let (status, log) = replica.wait();
    assert_eq!(status.code(), Some(0), "{log}");

    let audit = std::fs::read_to_string(&output).expect("the shell created it");
    assert!(!log.contains("the contents") && !audit.contains("the contents"), "{log}\n{audit}");
    let (log, audit) = (objects(&log), objects(&audit));
    assert!(log.iter().chain(&audit).all(|line| line["cell"] == "test" && line["replica"] == 1), "{log:?}");
    let told = log.iter().find(|line| line["fields"]["operation"] == "set_contents").expect("a message");
    assert_eq!((&told["fields"]["path"], &told["fields"]["code"]), (&Value::from("/a"), &Value::from("OK")));
    let record = audit.iter().find(|line| line["operation"] == "set_contents").expect("a record");
    assert_eq!(record["path"], "/a");
}

#[test]
fn a_replica_works_and_stops_although_nobody_reads_its_log() {
    let (_unread, mut full) = UnixStream::pair().expect("two sockets");
    full.set_nonblocking(true).expect("it is a socket");
    while full.write(b"\n").is_ok() {}
    full.set_nonblocking(false).expect("it is a socket");

    let (layout, folder) = (Layout::new(1), tempfile::tempdir().expect("a folder"));
    let mut server = layout.server(1, &folder.path().join("data"));
    let mut replica = server.stderr(OwnedFd::from(full)).spawn().expect("the binary starts");
    let cell = ProcessCell { layout, replicas: Vec::new(), folder };
    cell.wait_for_leader();
    assert!(cell.run(&["set", "/a", "b"]).status.success());
    kill_process(Pid::from_child(&replica), Signal::TERM).expect("it is our child");
    assert_eq!(wait(&mut replica, PATIENCE).code(), Some(0));
}
