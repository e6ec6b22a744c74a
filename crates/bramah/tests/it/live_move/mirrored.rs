//! A cell that follows etcd, and whose keys another cell mirrors.

use super::*;
use crate::mounts::save_with_holder;
use crate::support::{Layout, run, until_success};

fn command_in(cell: &Layout, arguments: &[&str]) {
    until_success(|| run(&[&["--addresses", &cell.addresses()], arguments].concat()));
}

/// Gives the lease 7 a lock, for which 9 waits, and mirrors that in a new cell.
fn mirror_a_lock(cell: &ProcessCell) -> (Layout, Replica) {
    let west = Layout { cell: "west", ..Layout::new(1) };
    let mirror = Replica::spawn(&mut west.server(1, &cell.folder.path().join("west")));
    [7, 8, 9].into_iter().for_each(|id| grant(cell, id, 600));
    put(cell, "m/held/7", 7).unwrap();
    put(cell, "m/held/9", 9).unwrap();
    command_in(&west, &["cell", "add", "test", &cell.layout.addresses()]);
    command_in(&west, &["mirror", "add", "--keys", "--from", "test", "m/"]);
    command_in(&west, &["mirror", "wait", "--keys", "m/"]);
    save_with_holder(&cell.layout, &cell.folder.path().join("backup"));
    (west, mirror)
}

fn await_problem(cell: &ProcessCell, text: &str) {
    let is_reported = |it: &Value| it["problem"].as_str().is_some_and(|it| it.contains(text));
    let status = look_until(|| move_of(cell), is_reported);
    assert!(is_reported(&status), "{status}");
}

/// Guarantee M-4.
#[test]
fn a_waiter_learns_of_its_turn_in_etcd_although_a_listed_mirror_stays_silent() {
    let (etcd, mut cell) = following();
    let (west, mirror) = mirror_a_lock(&cell);
    command_in(&cell.layout, &["cell", "add", "west", &west.addresses()]);
    cell.replicas.remove(0).kill();
    mirror.signal(Signal::STOP);
    put(&etcd, "other", 0).unwrap();
    call(&etcd, methods::LEASE_REVOKE, pb::LeaseId { id: 7 }).unwrap();
    start_again(&mut cell);
    let count = |key: &'static str| {
        call(&cell, methods::RANGE, pb::RangeRequest { key: key.into(), ..Default::default() })
            .map(|it| it.count)
    };
    assert_eq!(look_until(|| count("m/held/7"), Result::is_ok), Ok(0));
    assert_eq!((count("other"), keep_alive(&cell, 9)), (Ok(1), Ok(600)));
    assert!(look_until(|| move_of(&cell)["problem"].take(), Value::is_null).is_null());
}

/// Guarantees M-4 and V-6.
#[test]
fn a_copy_that_returns_after_a_fail_over_passes_on_no_lock_and_reports_its_difference() {
    let (_etcd, mut cell) = following();
    let (west, _mirror) = mirror_a_lock(&cell);
    cell.replicas.remove(0).kill();
    command_in(&west, &["mirror", "promote", "--keys", "m/"]);

    start_again(&mut cell);
    await_problem(&cell, "has taken over");
    let refusal = put(&cell, "m/free/8", 8).unwrap_err().message;
    assert!(refusal.contains("the cell west has taken over"), "{refusal}");
    assert_eq!([7, 8].map(|id| keep_alive(&cell, id)), [Ok(0), Ok(600)]);
    put(&cell, "not mirrored", 8).unwrap();
    assert_fails(&cell.run(&["etcd", "finish"]), 1, &["keep the copy"]);
}
