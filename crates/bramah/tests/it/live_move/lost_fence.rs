//! Which side stops when the fence is gone.

use super::*;

fn leading() -> (ProcessCell, ProcessCell) {
    let (etcd, cell) = following();
    cell.json(&["etcd", "switch", "--force"]);
    (etcd, cell)
}

fn await_state(cell: &ProcessCell, state: &str) {
    assert_eq!(look_until(|| move_of(cell)["state"].take(), |it| it == state), state);
}

fn assert_only_the_cell_writes(etcd: &ProcessCell, cell: &ProcessCell) {
    let is_blocked = |it: &Value| it["problem"].as_str().is_some_and(|it| it.contains("CORRUPT"));
    let status = look_until(|| move_of(cell), is_blocked);
    assert!(is_blocked(&status) && status["state"] == "standby_ended", "{status}");
    put(etcd, "straggler", 0).unwrap_err();
    put(cell, "goes on", 0).unwrap();
}

/// Guarantee V-8.
#[test]
fn an_etcd_that_returns_empty_is_blocked_and_the_cell_goes_on() {
    let (mut etcd, mut cell) = leading();
    replace_by_empty(&mut etcd);
    assert_only_the_cell_writes(&etcd, &cell);
    cell.replicas.remove(0).kill();
    start_again(&mut cell);
    assert_only_the_cell_writes(&etcd, &cell);
    grant(&cell, 7, 600);
    put(&cell, "lock/7", 7).unwrap();
    cell.json(&["etcd", "finish"]);
}

/// Guarantee V-8.
#[test]
fn an_etcd_whose_auth_is_disabled_by_hand_is_blocked() {
    let (etcd, cell) = leading();
    call_inside(&etcd, methods::AUTH_DISABLE, pb::Empty {}).unwrap();
    assert_only_the_cell_writes(&etcd, &cell);
}

/// Guarantee V-7.
#[test]
fn a_cell_that_returns_while_unfence_waits_grants_nothing() {
    let (etcd, mut cell) = leading();
    cell.replicas.remove(0).kill();
    let waiting = Replica::spawn(&mut unfence(&etcd, &cell, &["--force"]));
    waiting.wait_for_log("waiting 120 s");
    start_again(&mut cell);
    put(&cell, "second", 0).unwrap_err();
    await_state(&cell, "unfenced");
    drop(waiting);
    assert!(unfence(&etcd, &cell, &["--force", "--lock-delay", "0s"]).output().unwrap().status.success());
    cell.json(&["etcd", "finish", "--discard"]);
    assert!(call(&etcd, methods::ROLE_LIST, pb::Empty {}).unwrap().roles.is_empty());
}

/// Guarantee V-7.
#[test]
fn a_cell_does_not_take_the_fence_of_its_successor_for_its_own() {
    let (successor, (etcd, mut cell)) = (cell_with_credentials(), leading());
    cell.replicas.remove(0).kill();
    assert!(unfence(&etcd, &cell, &["--force", "--lock-delay", "0s"]).output().unwrap().status.success());
    for role in call(&etcd, methods::ROLE_LIST, pb::Empty {}).unwrap().roles {
        call(&etcd, methods::ROLE_DELETE, pb::RoleName { role }).unwrap();
    }
    successor.wait_for_leader();
    await_keyspace(&successor);
    successor.json(&["etcd", "follow", "--from", &etcd.layout.addresses()]);
    successor.json(&["etcd", "switch", "--force"]);
    start_again(&mut cell);
    put(&cell, "second", 0).unwrap_err();
    await_state(&cell, "unfenced");
    cell.json(&["etcd", "finish", "--discard"]);
    assert_eq!(successor.json(&["etcd", "switch", "--back"])["state"], "following");
}

#[test]
fn unfence_does_not_open_an_ended_standby_unasked() {
    let (etcd, mut cell) = leading();
    call_inside(&etcd, methods::PUT, pb::PutRequest { key: "own".into(), ..Default::default() }).unwrap();
    await_state(&cell, "standby_ended");
    let records =
        || call_inside(&etcd, methods::ROLE_GET, pb::RoleName { role: "bramah-fence".into() }).unwrap().perm;
    assert!(look_until(|| records().iter().any(|it| it.key[..] == [0xfd]), |is_recorded| *is_recorded));
    cell.replicas.remove(0).kill();
    let output = unfence(&etcd, &cell, &["--force"]).output().unwrap();
    assert_fails(&output, 1, &["the standby had ended", "--lock-delay"]);
}
