//! Switches with an etcd that serves nobody while it hashes a password.

use super::*;

/// Guarantee V-6.
#[test]
fn a_switch_is_refused_before_hashes_could_cost_a_lease() {
    let (etcd, cell) = following();
    let switch = |flag, cost| cell.run(&["etcd", "switch", flag, "--bcrypt-cost", cost]);
    grant(&cell, 7, 600);
    assert_fails(&switch("--force", "19"), 1, &["a lease of 600 s", "shorter than 768 s"]);
    assert!(call(&etcd, methods::USER_LIST, pb::Empty {}).unwrap().users.is_empty(), "etcd has hashed");
    assert!(switch("--force", "18").status.success());

    grant(&cell, 8, 300);
    assert_fails(&switch("--back", "18"), 1, &["a lease of 300 s", "shorter than 384 s"]);
    assert_eq!(move_of(&cell)["state"], "leading");
    assert!(!cell.replicas[0].log().contains("Draining"), "the refusal has delayed keep-alives");
    call(&cell, methods::LEASE_REVOKE, pb::LeaseId { id: 8 }).unwrap();
    assert!(switch("--back", "18").status.success());
}

#[test]
fn a_wrong_password_of_root_is_refused_although_auth_is_disabled() {
    let (_etcd, cell) = following_after(|etcd| {
        let root = pb::UserAddRequest { name: "root".into(), password: "right".into(), ..Default::default() };
        call(etcd, methods::USER_ADD, root).unwrap();
    });
    let switch = || cell.run(&["etcd", "switch", "--force", "--bcrypt-cost", "10"]);
    let write =
        |password| std::fs::write(cell.folder.path().join("credentials/_etcd/password"), password).unwrap();
    write("wrong");
    assert_fails(&switch(), 1, &["_etcd/password is not the password that root had"]);
    write("right");
    assert!(switch().status.success());
    write("wrong");
    assert_fails(&cell.run(&["etcd", "switch", "--back", "--bcrypt-cost", "10"]), 1, &["_etcd/password"]);
}

#[test]
fn a_leader_with_a_wrong_password_of_root_does_not_lift_the_fence() {
    let role = || pb::Name { name: "r".into() };
    let (etcd, cell) = following_after(|etcd| {
        let root = pb::UserAddRequest { name: "root".into(), password: "right".into(), ..Default::default() };
        call(etcd, methods::USER_ADD, root.clone()).unwrap();
        call(etcd, methods::USER_ADD, pb::UserAddRequest { name: "u".into(), ..root }).unwrap();
        call(etcd, methods::ROLE_ADD, role()).unwrap();
        call(etcd, methods::USER_GRANT_ROLE, pb::GrantRoleRequest { user: "u".into(), role: "r".into() })
            .unwrap();
    });
    let write =
        |password| std::fs::write(cell.folder.path().join("credentials/_etcd/password"), password).unwrap();
    write("right");
    cell.json(&["etcd", "switch", "--force", "--bcrypt-cost", "10"]);
    // The leader repeats the lifting until the user can get this role back.
    call_inside(&etcd, methods::ROLE_DELETE, pb::RoleName { role: "r".into() }).unwrap();
    let order = ["etcd", "switch", "--back", "--bcrypt-cost", "10", "--addresses", &cell.layout.addresses()];
    let _command = Replica::spawn(&mut bramah(&order));
    cell.replicas[0].wait_for_log("Opening");

    write("wrong");
    let is_reported = |it: &Value| it["problem"].as_str().is_some_and(|it| it.contains("_etcd/password"));
    assert!(is_reported(&look_until(|| move_of(&cell), is_reported)));
    call_inside(&etcd, methods::ROLE_ADD, role()).unwrap();
    write("right");
    assert_eq!(look_until(|| move_of(&cell), |it| it["state"] == "following")["state"], "following");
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
