//! A cell that follows etcd, and whose keys another cell mirrors.

use super::*;
use crate::mounts::save_with_holder;
use crate::support::{Layout, run, until_success};

/// Guarantees M-4 and V-6.
#[test]
fn a_copy_that_returns_after_a_fail_over_passes_on_no_lock_and_reports_its_difference() {
    let ((_etcd, mut cell), west) = (following(), Layout { cell: "west", ..Layout::new(1) });
    let mirror = Replica::spawn(&mut west.server(1, &cell.folder.path().join("west")));
    let in_west = |arguments: &[&str]| {
        until_success(|| run(&[&["--addresses", &west.addresses()], arguments].concat()))
    };
    [7, 8].into_iter().for_each(|id| grant(&cell, id, 600));
    put(&cell, "m/held/7", 7).unwrap();
    in_west(&["cell", "add", "test", &cell.layout.addresses()]);
    in_west(&["mirror", "add", "--keys", "--from", "test", "m/"]);
    in_west(&["mirror", "wait", "--keys", "m/"]);
    save_with_holder(&cell.layout, &cell.folder.path().join("backup"));
    cell.replicas.remove(0).kill();
    in_west(&["mirror", "promote", "--keys", "m/"]);

    let assert_contested = |cell: &ProcessCell| {
        let refusal = put(cell, "m/free/8", 8).unwrap_err().message;
        assert!(refusal.contains("another cell may grant"), "{refusal}");
    };
    mirror.signal(Signal::STOP);
    start_again(&mut cell);
    assert_contested(&cell);
    mirror.signal(Signal::CONT);
    let is_reported = |it: &Value| it["problem"].as_str().is_some_and(|it| it.contains("has taken over"));
    assert!(is_reported(&look_until(|| move_of(&cell), is_reported)));
    assert_contested(&cell);
    assert_eq!([7, 8].map(|id| keep_alive(&cell, id)), [Ok(0), Ok(600)]);
    put(&cell, "not mirrored", 8).unwrap();
    assert_fails(&cell.run(&["etcd", "finish"]), 1, &["keep the copy"]);
}
