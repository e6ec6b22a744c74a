//! Every replica is ready to use etcd before its clients need that.

use std::io::{Read, Write};
use std::path::PathBuf;

use super::*;
use crate::support::run;

fn sign_ins(etcd: &ProcessCell) -> Vec<String> {
    let (mut stream, mut text) =
        (std::net::TcpStream::connect(etcd.layout.addresses()).unwrap(), String::new());
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
    stream.read_to_string(&mut text).unwrap();
    let counts =
        |line: &&str| line.starts_with("grpc_server_started_total") && line.contains("\"Authenticate\"");
    text.lines().filter(counts).map(str::to_owned).collect()
}

fn as_root(cell: &ProcessCell) -> Upstream {
    let login = Some(("root".to_owned(), "right".to_owned()));
    Upstream::new(Arc::new(Tcp), vec![cell.layout.addresses()], vec![login])
}

/// Setting a password does that, even if it stays the same.
#[tokio::main(flavor = "current_thread")]
async fn end_tokens(etcd: &ProcessCell) {
    let same = pb::Password { name: "root".into(), password: "right".into(), ..Default::default() };
    as_root(etcd).call_within((methods::USER_CHANGE_PASSWORD, &same), PATIENCE).await.unwrap();
}

#[tokio::main(flavor = "current_thread")]
async fn use_lease_as_root(cell: &ProcessCell) -> Result<i64, Status> {
    let client = as_root(cell);
    client.call(methods::LEASE_GRANT, &pb::LeaseGrantRequest { id: 7, ttl: 600 }).await?;
    Ok(client.call(methods::LEASE_KEEP_ALIVE, &pb::LeaseId { id: 7 }).await?.ttl)
}

fn enable_auth(etcd: &ProcessCell) {
    let root = pb::UserAddRequest { name: "root".into(), password: "right".into(), ..Default::default() };
    call(etcd, methods::USER_ADD, root).unwrap();
    call(etcd, methods::USER_GRANT_ROLE, pb::GrantRoleRequest { user: "root".into(), role: "root".into() })
        .unwrap();
    call(etcd, methods::AUTH_ENABLE, pb::Empty {}).unwrap();
}

/// Guarantee V-6.
#[test]
fn a_restarted_replica_signs_in_before_its_first_client_and_reports_a_wrong_password() {
    let (etcd, mut cell) = (ProcessCell::start(1), cell_with_credentials());
    cell.wait_for_leader();
    [&etcd, &cell].into_iter().for_each(await_keyspace);
    enable_auth(&etcd);
    let file = cell.folder.path().join("credentials/_etcd/password");
    std::fs::write(&file, "right").unwrap();
    let as_root = ["--from-user", "root", "--from-password-file", file.to_str().unwrap()];
    cell.json(&[&["etcd", "follow", "--from", &etcd.layout.addresses()], &as_root[..]].concat());

    cell.replicas.remove(0).kill();
    std::fs::write(&file, "wrong").unwrap();
    start_again(&mut cell);
    let warns = || stdout(&cell.run(&["status"])).contains("it cannot use etcd: etcd refuses the passwords");
    assert!(look_until(warns, |does| *does));
    // A replica that repeated the sign-in would outlast the client's patience.
    let is_explained = |it: &Result<i64, Status>| it.as_ref().is_err_and(|it| it.message.contains("_etcd"));
    assert!(is_explained(&look_until(|| use_lease_as_root(&cell), is_explained)));
    // The leader's own sign-in is over once its report has come and gone.
    assert!(look_until(|| move_of(&cell)["problem"].take(), Value::is_string).is_string());
    std::fs::write(&file, "right").unwrap();
    cell.replicas[0].wait_for_log("this replica is connected to etcd");
    assert!(look_until(|| move_of(&cell)["problem"].take(), Value::is_null).is_null());
    assert!(!look_until(warns, |does| !*does));

    let before = sign_ins(&etcd);
    assert_eq!(use_lease_as_root(&cell), Ok(600));
    assert!(!before.is_empty() && sign_ins(&etcd) == before, "{before:?}");

    // The fence keeps that password out now, whether it is right or not.
    cell.json(&["etcd", "switch", "--force", "--user", "root", "--password-file", file.to_str().unwrap()]);
    let shows = |text| look_until(|| stdout(&cell.run(&["status"])).contains(text), |does| *does);
    std::fs::write(&file, "wrong").unwrap();
    assert!(shows("_etcd/password is not the password that root had"));
    std::fs::remove_file(&file).unwrap();
    assert!(shows("_etcd/password is missing"));
}

/// Guarantee V-6.
#[test]
fn a_replica_passes_the_fence_without_its_file() {
    let (etcd, mut cell) = following();
    grant(&cell, 7, 600);
    cell.json(&["etcd", "switch", "--force"]);
    cell.replicas.remove(0).kill();
    std::fs::remove_file(cell.folder.path().join("credentials/_etcd/fence-password")).unwrap();
    start_again(&mut cell);
    look_until(|| put(&cell, "after the restart", 7), Result::is_ok).unwrap();
    cell.json(&["etcd", "switch", "--back"]);
    assert_eq!([&cell, &etcd].map(|side| keep_alive(side, 7)), [Ok(600), Ok(600)]);
}

fn file_of(cell: &ProcessCell, replica: usize, name: &str) -> PathBuf {
    cell.folder.path().join(format!("credentials-{replica}/_etcd/{name}"))
}

/// An etcd, and three replicas with their own credentials.
fn etcd_and_three() -> (ProcessCell, ProcessCell) {
    let (etcd, mut cell) = (ProcessCell::start(1), ProcessCell::start_some(3, 0));
    for replica in 1..=3 {
        std::fs::create_dir_all(file_of(&cell, replica, "")).unwrap();
        std::fs::write(file_of(&cell, replica, "fence-password"), "secret").unwrap();
        let mut server = cell.layout.server(replica, &cell.folder.path().join(format!("replica-{replica}")));
        server.arg("--mirror-credentials").arg(cell.folder.path().join(format!("credentials-{replica}")));
        cell.replicas.push(Replica::spawn(&mut server));
    }
    cell.wait_until_well();
    [&etcd, &cell].into_iter().for_each(await_keyspace);
    (etcd, cell)
}

#[test]
fn a_leader_that_cannot_use_etcd_hands_over() {
    let (etcd, cell) = etcd_and_three();
    enable_auth(&etcd);
    let file = |replica| file_of(&cell, replica, "password");
    (1..=3).for_each(|replica| std::fs::write(file(replica), "right").unwrap());
    let (from, password) = (etcd.layout.addresses(), file(1));
    cell.json(&[
        "etcd",
        "follow",
        "--from",
        &from,
        "--from-user",
        "root",
        "--from-password-file",
        password.to_str().unwrap(),
    ]);
    let priority = |replica: usize| cell.json(&["status"])["replicas"][replica - 1]["leader_priority"].take();

    let leader = cell.wait_for_leader();
    std::fs::write(file(leader), "wrong").unwrap();
    cell.replicas[leader - 1].wait_for_log("not ready for the move");
    end_tokens(&etcd);
    assert_ne!(look_until(|| cell.wait_for_leader(), |now| *now != leader), leader);
    assert_eq!(look_until(|| priority(leader), |it| *it == 0), 0);
    std::fs::write(file(leader), "right").unwrap();
    assert_eq!(look_until(|| priority(leader), |it| *it == 1), 1);

    drop(etcd);
    let all_warn = |it: &Value| it.as_array().is_some_and(|it| it.len() == 3);
    assert!(all_warn(&look_until(|| move_of(&cell)["not_ready"].take(), all_warn)));
}

/// Guarantee V-6.
#[test]
fn no_switch_begins_while_a_running_replica_is_not_ready() {
    let (etcd, mut cell) = etcd_and_three();
    cell.json(&["etcd", "follow", "--from", &etcd.layout.addresses()]);
    let file = |replica, name| file_of(&cell, replica, name);
    let is_refused = |flag, why| {
        assert!(look_until(|| stdout(&cell.run(&["status"])), |it| it.contains(why)).contains(why));
        let at_first = ["etcd", "switch", flag, "--addresses", &cell.layout.replicas[0].0];
        assert_fails(&run(&at_first), 1, &["is not ready", why]);
    };

    std::fs::write(file(3, "fence-password"), "other").unwrap();
    is_refused("--force", "_etcd/fence-password differs");
    std::fs::write(file(3, "fence-password"), "secret").unwrap();
    until_success(|| cell.run(&["etcd", "switch", "--force"]));

    let follower = if cell.wait_for_leader() == 3 { 2 } else { 3 };
    std::fs::write(file(follower, "password"), "").unwrap();
    is_refused("--back", "_etcd/password: it is empty");
    cell.replicas.remove(follower - 1).kill();
    cell.json(&["etcd", "switch", "--back"]);
}

#[test]
fn a_discarded_move_leaves_no_connection_to_etcd() {
    let (etcd, cell) = following();
    cell.replicas[0].wait_for_log("this replica is connected to etcd");
    let port: u16 = etcd.layout.addresses().rsplit_once(':').unwrap().1.parse().unwrap();
    // A connection to that port in the state ESTABLISHED.
    let is_open =
        || std::fs::read_to_string("/proc/net/tcp").unwrap().contains(&format!("0100007F:{port:04X} 01 "));
    assert!(look_until(is_open, |is| *is));
    cell.json(&["etcd", "finish", "--discard"]);
    assert!(!look_until(is_open, |is| !*is));
}
