//! Switches with an etcd that serves nobody while it hashes a password.

use super::*;

/// Guarantee V-6.
#[test]
fn a_switch_is_given_up_before_hashes_could_cost_a_lease() {
    let (etcd, cell) = following();
    let switch = |flag, cost| cell.run(&["etcd", "switch", flag, "--bcrypt-cost", cost]);
    grant(&cell, 7, 600);
    assert_fails(&switch("--force", "19"), 1, &["given up", "a lease of 600 s", "shorter than 768 s"]);
    assert!(call(&etcd, methods::USER_LIST, pb::Empty {}).unwrap().users.is_empty(), "etcd has hashed");
    assert!(switch("--force", "18").status.success());

    grant(&cell, 8, 300);
    assert_fails(&switch("--back", "18"), 1, &["given up", "a lease of 300 s", "shorter than 384 s"]);
    assert_eq!(move_of(&cell)["state"], "leading");
    call(&cell, methods::LEASE_REVOKE, pb::LeaseId { id: 8 }).unwrap();
    assert!(switch("--back", "18").status.success());
}

#[test]
fn a_stored_password_refutes_a_cost_that_is_too_low() {
    let (_etcd, cell) = following_after(|etcd| {
        let user = pb::UserAddRequest { name: "u".into(), password: "p".into(), ..Default::default() };
        call(etcd, methods::USER_ADD, user).unwrap();
    });
    assert_fails(&cell.run(&["etcd", "switch", "--bcrypt-cost", "9"]), 1, &["bcrypt cost 10", "--force"]);
    assert_eq!(cell.json(&["etcd", "switch", "--bcrypt-cost", "9", "--force"])["state"], "leading");
}

/// Guarantee V-6.
#[test]
fn a_short_lease_is_not_granted_between_the_check_and_the_hashes() {
    let (etcd, cell) = following();
    // The cell cannot add its user to a full etcd, and gives the switch up after some seconds.
    call(&etcd, methods::ALARM, pb::AlarmRequest { action: 1, member_id: 1, alarm: 1 }).unwrap();
    let order = ["etcd", "switch", "--force", "--bcrypt-cost", "18", "--addresses", &cell.layout.addresses()];
    let _command = Replica::spawn(&mut bramah(&order));
    cell.replicas[0].wait_for_log("Preparing");
    let _ = call(&cell, methods::LEASE_GRANT, pb::LeaseGrantRequest { id: 7, ttl: 300 });
    assert!(cell.replicas[0].log().contains("Opening"), "the grant did not wait");
}
