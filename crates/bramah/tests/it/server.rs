//! A replica's process: what keeps it from starting, and how it ends.

use std::net::TcpListener;
use std::os::unix::net::UnixDatagram;
use std::process::{Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::support::{Layout, PATIENCE, ProcessCell, Replica, assert_fails, finish, foreground, look_until};

/// Runs a server that should not start.
fn refused(command: &mut Command) -> std::process::Output {
    finish(command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the binary starts"))
}

#[test]
fn a_taken_port_is_named() {
    for is_for_peers in [false, true] {
        // New ports each time: a child of another test may still have a copy of the last listener.
        let (layout, folder) = (Layout::new(1), tempfile::tempdir().expect("a temporary folder"));
        let (clients, peers) = &layout.replicas[0];
        let taken = if is_for_peers { peers } else { clients };
        let listener = TcpListener::bind(taken).expect("a free port");
        let output = refused(&mut layout.server(1, &folder.path().join("data")));
        assert_fails(&output, 1, &[&format!("cannot listen on {taken}"), "in use"]);
        drop(listener);
    }
}

#[test]
fn a_data_folder_belongs_to_one_process() {
    let cell = ProcessCell::start(1);
    let other = Layout::new(1);
    let data = cell.folder.path().join("replica-1");
    let output = refused(&mut other.server(1, &data));
    assert_fails(&output, 1, &[&data.display().to_string(), "in use by process"]);
    assert_eq!(cell.json(&["counter", "incr", "/still/here"])["value"], 1);
}

#[test]
fn a_data_folder_belongs_to_one_cell() {
    let mut cell = ProcessCell::start(1);
    stop(cell.replicas.remove(0));
    let data = cell.folder.path().join("replica-1");
    cell.layout.cell = "other";
    let output = refused(&mut cell.layout.server(1, &data));
    assert_fails(&output, 1, &[&data.display().to_string(), "test", "other"]);
}

#[test]
fn an_empty_folder_starts_no_cell_unless_told_to() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let layout = Layout { bootstrap: false, ..Layout::new(1) };
    let output = refused(&mut layout.server(1, &folder.path().join("data")));
    assert_fails(&output, 1, &["--bootstrap"]);
}

/// Ends a replica with SIGTERM, which must succeed. `timeout` sends it to the process, and then to the process's group.
fn stop(replica: Replica) {
    replica.signal(Signal::TERM);
    replica.signal(Signal::TERM);
    let (status, log) = replica.wait();
    assert_eq!(status.code(), Some(0), "{log}");
}

/// Guarantee G-12: a stop finishes, exits 0, and what was acknowledged is there afterwards.
#[test]
fn a_stopped_replica_comes_back_with_everything() {
    let mut cell = ProcessCell::start(1);
    assert_eq!(cell.json(&["counter", "incr", "/a/b", "5"])["value"], 5);
    for signal in [Signal::TERM, Signal::INT] {
        let replica = cell.replicas.remove(0);
        replica.signal(signal);
        let (status, log) = replica.wait();
        assert_eq!(status.code(), Some(0), "{log}");
        let data = cell.folder.path().join("replica-1");
        cell.replicas.push(Replica::spawn(&mut cell.layout.server(1, &data)));
        cell.wait_for_leader();
        assert_eq!(cell.json(&["counter", "get", "/a/b"])["value"], 5);
    }
}

/// Guarantee G-12: the leader hands leadership over when it is stopped: another one leads at once, without an election
/// timeout in which nobody does.
#[test]
fn a_stopped_leader_hands_over() {
    let mut cell = ProcessCell::start(3);
    assert_eq!(cell.json(&["counter", "incr", "/a"])["value"], 1);
    let leader = cell.wait_for_leader();
    stop(cell.replicas.remove(leader - 1));
    // A replica that has not heard of the new leader yet may name the old one for a moment.
    let until = Instant::now() + PATIENCE;
    while cell.wait_for_leader() == leader {
        assert!(Instant::now() < until, "nobody else leads");
    }
    assert_eq!(cell.json(&["counter", "incr", "/a"])["value"], 2);
}

/// Sends two signals to a leader that cannot hand over, and returns how it ended and what it had logged.
fn signal_a_leader_twice() -> (ExitStatus, String) {
    let mut cell = ProcessCell::start(3);
    let leader = cell.wait_for_leader();
    let replica = cell.replicas.remove(leader - 1);
    // With the others held still nobody can take leadership over, so the stop has something to wait for.
    for other in &cell.replicas {
        other.signal(Signal::STOP);
    }
    replica.signal(Signal::TERM);
    replica.wait_for_log("stopping; a second signal");
    // One that comes within half a second is the same signal, as `timeout` sends it.
    std::thread::sleep(Duration::from_millis(550));
    replica.signal(Signal::TERM);
    replica.wait()
}

/// Guarantee G-12: a second signal exits at once.
#[test]
fn a_second_signal_does_not_wait() {
    // After a stall the replica may no longer lead. Then the stop has nothing to wait for, and shows nothing.
    let has_waited = |(status, log): &(ExitStatus, String)| {
        !status.success() || log.contains("handing over leadership anyway")
    };
    let (status, log) = look_until(signal_a_leader_twice, has_waited);
    assert_eq!(status.code(), Some(1), "{log}");
    assert!(log.contains("a second signal came before"), "{log}");
}

/// A service manager is told when the replica is up and when it stops. SIGHUP without a terminal does not end it.
#[test]
fn a_service_manager_is_told() {
    let (layout, folder) = (Layout::new(1), tempfile::tempdir().expect("a folder"));
    let socket = folder.path().join("notify");
    let manager = UnixDatagram::bind(&socket).expect("a new socket");
    manager.set_read_timeout(Some(PATIENCE)).expect("it can wait");
    let told = || {
        let mut state = [0; 100];
        let length = manager.recv(&mut state).expect("it is told");
        String::from_utf8_lossy(&state[..length]).into_owned()
    };
    let server = layout.server(1, &folder.path().join("data"));
    let mut command = foreground("setsid");
    command.arg(server.get_program()).args(server.get_args()).env("NOTIFY_SOCKET", &socket);
    let replica = Replica::spawn(command.stdin(Stdio::null()));
    assert_eq!(told(), "READY=1");
    replica.signal(Signal::HUP);
    replica.wait_for_log("ignored SIGHUP");
    replica.signal(Signal::TERM);
    assert_eq!(told(), "STOPPING=1");
    let (status, log) = replica.wait();
    assert_eq!(status.code(), Some(0), "{log}");
}
