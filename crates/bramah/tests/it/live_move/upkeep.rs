//! Compactions and alarms during a move.

use super::*;

fn compact(side: &ProcessCell, revision: i64) {
    call(side, methods::COMPACT, pb::CompactionRequest { revision, physical: true }).unwrap();
}

/// Guarantee V-9.
#[test]
fn the_standby_catches_up_after_a_compaction_at_the_current_revision() {
    let (etcd, cell) = following();
    cell.json(&["etcd", "switch", "--force"]);
    etcd.replicas[0].signal(Signal::STOP);
    // They fill several pages of the comparison.
    for key in 1..4 {
        call(
            &cell,
            methods::PUT,
            pb::PutRequest { key: vec![key].into(), value: vec![0; 600_000].into(), ..Default::default() },
        )
        .unwrap();
    }
    compact(&cell, (0..100).map(|_| put(&cell, "k", 0).unwrap()).max().unwrap());
    etcd.replicas[0].signal(Signal::CONT);
    let settled = look_until(|| move_of(&cell), |it| it["lag"] == 0 || it["state"] != "leading");
    assert_eq!(settled["state"], "leading", "{settled}");
    // With different compactions, the keys are compared.
    let revision = put(&cell, "k", 0).unwrap();
    look_until(
        || call_inside(&etcd, methods::COMPACT, pb::CompactionRequest { revision, physical: false }),
        Result::is_ok,
    )
    .unwrap();
    assert_eq!(cell.json(&["etcd", "switch", "--back"])["compared_revision"], revision);
}

#[test]
fn a_following_cell_shows_the_alarms_of_etcd_and_leaves_their_cure_to_it() {
    use pb::alarm_request::AlarmAction::{Activate, Deactivate, Get};
    let (etcd, cell) = following();
    let alarm = |side, action| {
        let request = pb::AlarmRequest {
            action: i32::from(action),
            member_id: 7,
            alarm: pb::AlarmType::Nospace.into(),
        };
        call(side, methods::ALARM, request).map(|it| it.alarms.len())
    };
    alarm(&etcd, Activate).unwrap();
    assert_eq!(look_until(|| alarm(&cell, Get), |it| *it == Ok(1)), Ok(1));
    assert!(move_of(&cell)["problem"].to_string().contains("NOSPACE"));
    assert_eq!(cell.run(&["status", "--check"]).status.code(), Some(1));
    for refused in
        [alarm(&cell, Deactivate).unwrap_err(), call(&cell, methods::DEFRAGMENT, pb::Empty {}).unwrap_err()]
    {
        assert!(refused.message.contains("etcd is in charge"), "{refused}");
    }
    alarm(&etcd, Deactivate).unwrap();
    assert_eq!(look_until(|| alarm(&cell, Get), |it| *it == Ok(0)), Ok(0));
}

#[test]
fn a_copy_that_etcd_has_compacted_away_does_not_look_alive() {
    let (etcd, mut cell) = following();
    cell.replicas.remove(0).kill();
    compact(&etcd, (0..3).map(|_| put(&etcd, "k", 0).unwrap()).max().unwrap());
    start_again(&mut cell);
    assert_eq!(look_until(|| move_of(&cell), |it| it["differs"] == true)["differs"], true);
    assert_fails(
        &cell.run(&["etcd", "follow", "--from", &etcd.layout.addresses()]),
        1,
        &["has compacted", "--discard"],
    );
}

#[test]
fn follow_needs_every_member_and_prints_the_checklist() {
    let (cell, mut etcd) = (cell_with_credentials(), ProcessCell::start(3));
    cell.wait_for_leader();
    [&etcd, &cell].into_iter().for_each(await_keyspace);
    etcd.replicas.remove(2).kill();
    let addresses = etcd.layout.addresses();
    let follow = || cell.run(&["etcd", "follow", "--from", addresses.split(',').next().unwrap()]);
    let refused = look_until(follow, |it| {
        it.status.success() || String::from_utf8_lossy(&it.stderr).contains("every member")
    });
    assert_fails(&refused, 1, &[addresses.rsplit(',').next().unwrap()]);
    until_success(|| etcd.run(&["member", "remove", "3"]));
    assert!(stdout(&until_success(follow)).contains("`etcdctl endpoint health`"));
}
