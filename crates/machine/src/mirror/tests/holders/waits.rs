//! Each wait has an end and a reason (guarantees L-9, L-10, L-11, M-4, M-5).

use super::*;
use crate::results::notice::Cause;
use crate::state::{Obstacle, notice_at, notices, obstacle};

/// Whether a contender with this time to live may put its key.
fn may_contend(cell: &mut Cell, ttl: i64) -> bool {
    call(cell, Operation::Grant { id: 0xb, ttl }).unwrap();
    let is_put = call(cell, put("k/b", 0xb)).is_ok();
    call(cell, Operation::Revoke(0xb)).unwrap();
    is_put
}

fn causes(cell: &Cell) -> Vec<(Cause, Option<u64>)> {
    notices(&reloaded(&cell.state)).into_iter().map(|it| (it.embargo.cause.clone(), it.left_ms())).collect()
}

fn raise(cell: &mut Cell) {
    cell.state = reloaded(&cell.state);
    cell.run(Command::RaiseVersion(crate::command::RaiseVersion { to: 7 })).unwrap();
}

#[test]
fn a_silent_mirror_delays_locks_for_less_than_ten_seconds_and_only_if_it_is_listed() {
    for (mut pair, waits) in [(listed(tree("/s"), tree("/m")), true), (pair(tree("/s"), tree("/m")), false)] {
        declare(&mut pair);
        for _ in 0..2 {
            restart(&mut pair.east);
            assert_eq!(
                causes(&pair.east),
                Vec::from_iter(waits.then(|| (Cause::Restart("west".into()), Some(9_000))))
            );
            assert!(can_lock(&mut pair.east, "/s/a") != waits && can_lock(&mut pair.east, "/own"));
            let (session, handle) = contender(&mut pair.east, "/s/a");
            pair.east.acquire(session, handle).unwrap();
            pass(&mut pair.east, 8_999);
            assert_eq!(pair.east.holds(session, handle), !waits);
            pass(&mut pair.east, 250);
            pair.east.release(session, handle).unwrap();
            assert!(causes(&pair.east).is_empty());
            assert!(crate::mirror::contested_locks::followers(&pair.east.state).all(|it| it.is_unheard));
        }
    }
}

#[test]
fn a_dead_holder_of_etcd_s_lock_loses_it_as_soon_as_the_wait_is_over() {
    let mut pair = listed(keys("k"), keys("k"));
    declare(&mut pair);
    for (key, id, ttl) in [("k/a", 0xa, 60), ("k/b", 0xb, 600)] {
        call(&mut pair.east, Operation::Grant { id, ttl }).unwrap();
        call(&mut pair.east, put(key, id)).unwrap();
    }
    pass(&mut pair.east, 59_000);
    restart(&mut pair.east);
    for (ms, is_held) in [(2_000, true), (7_000, false)] {
        pair.east.moment.time_ms += ms;
        call(&mut pair.east, Operation::Upkeep { ends_leases: true, compacts_to: None }).unwrap();
        assert_eq!(pair.east.state.keyspace().store().get(b"k/a").is_some(), is_held);
    }
}

/// Guarantee M-5.
#[test]
fn the_locks_in_a_mount_do_not_wait_for_its_partner() {
    let mut pair = Pair { east: cell(1), west: cell(2), cursor: None };
    for (cell, map) in
        [(&mut pair.east, "self east 0\ncell west 2 w:1"), (&mut pair.west, "self west 0\ncell east 1 e:1")]
    {
        cell.run(create_directories("/s")).unwrap();
        for state in ["closed", "active"] {
            write_map(cell, &format!("{map}\nmount {state} west east /s\n"));
        }
    }
    declare(&mut pair);
    restart(&mut pair.east);
    assert!(can_lock(&mut pair.east, "/s/a"));
}

#[test]
fn a_past_lease_delays_nothing_and_a_chosen_delay_holds_for_any_lease() {
    let losses: [fn(Pair, Option<u64>) -> Cell; 2] = [
        |mut pair, lock_delay_ms| {
            pair.east.state.delay_all_locks(lock_delay_ms, 1);
            pair.east
        },
        |mut pair, lock_delay_ms| {
            pair.act(Action::TakeOver { now_ms: NOW_MS, lock_delay_ms, end: End::FailOver }).unwrap();
            call(&mut pair.west, Operation::Grant { id: 0xc, ttl: 86_400 }).unwrap();
            call(&mut pair.west, put("own/c", 0xc)).expect("other keys do not wait");
            pair.west
        },
    ];
    for lose in losses {
        for chosen_ms in [None, Some(5_000), Some(3_600_000)] {
            let mut pair = pair(keys("k/"), keys("k/"));
            assert!(may_contend(&mut pair.east, 86_400));
            let mut cell = lose(pair, chosen_ms);
            cell.state = reloaded(&cell.state);
            pass(&mut cell, chosen_ms.unwrap_or(120_000) - 1_000);
            assert!(!may_contend(&mut cell, 10));
            let Some(Obstacle::Embargo(notice)) = obstacle(&cell.state, &put("k/b", 0xb)) else {
                panic!("it waits")
            };
            assert!(notice.to_string().starts_with("withheld for 1 s more, because"), "{notice}");
            pass(&mut cell, 1_000);
            assert!(may_contend(&mut cell, 86_400));
        }
    }
}

#[test]
fn an_operator_can_shorten_a_chosen_delay_to_the_usual_one() {
    let mut pair = pair(keys("k/"), keys("k/"));
    pair.act(Action::TakeOver { now_ms: NOW_MS, lock_delay_ms: Some(3_600_000), end: End::FailOver })
        .unwrap();
    pair.west.run(MirrorCommand::new(0, tree("/"), Action::ForgetLeases).into()).unwrap();
    assert_eq!(causes(&pair.west), [(Cause::Promotion, Some(120_000))]);
}

#[test]
fn the_upgrade_frees_a_cell_that_waits_for_a_mirror_that_is_gone() {
    for (down_ms, left) in [(3_600_000, None), (4_000, Some(5_000))] {
        let mut pair = listed(tree("/s"), tree("/m"));
        pair.east.state.rules = crate::rules::Rules::of(6);
        declare(&mut pair);
        restart(&mut pair.east);
        let (session, handle) = contender(&mut pair.east, "/s/a");
        pair.east.acquire(session, handle).unwrap();
        pass(&mut pair.east, down_ms);
        assert_eq!(causes(&pair.east), [(Cause::Restart("west".into()), None)]);
        raise(&mut pair.east);
        assert_eq!(causes(&pair.east).first().and_then(|(_, left)| *left), left);
        pass(&mut pair.east, left.unwrap_or(250));
        assert!(pair.east.holds(session, handle));
    }
}

#[test]
fn the_upgrade_ends_the_wait_for_a_past_lease_and_keeps_all_other_delays() {
    for (scope, chosen_ms, old_ms, new_ms) in [
        (keys("k/"), None, 86_400_000, 120_000),
        (keys("k/"), Some(90_000_000), 90_000_000, 90_000_000),
        (tree("/s"), None, 120_000, 120_000),
    ] {
        let mut pair = pair(scope.clone(), scope.clone());
        pair.west.state.rules = crate::rules::Rules::of(6);
        pair.west.state.note_lock_ttl(86_400);
        pair.act(Action::TakeOver { now_ms: NOW_MS, lock_delay_ms: chosen_ms, end: End::FailOver }).unwrap();
        assert_eq!(causes(&pair.west), [(Cause::Promotion, Some(old_ms))]);
        raise(&mut pair.west);
        assert_eq!(causes(&pair.west), [(Cause::Promotion, Some(new_ms))]);
        assert_eq!(notices(&pair.west.state)[0].embargo.scope, scope);
        assert!(can_lock(&mut pair.west, "/own"));
        pass(&mut pair.west, new_ms);
        assert!(can_lock(&mut pair.west, "/s/a") && may_contend(&mut pair.west, 86_400));
    }
}

#[test]
fn a_restored_backup_of_version_6_keeps_its_delay_through_the_upgrade() {
    let mut cell = cell(1);
    cell.state.rules = crate::rules::Rules::of(6);
    cell.state.delay_all_locks(Some(3_600_000), 1);
    raise(&mut cell);
    assert_eq!(causes(&cell), [(Cause::Restore, Some(600_000)), (Cause::Restore, Some(3_600_000))]);
    assert!(cell.state.delays_all_locks() && notice_at(&cell.state, &path("/acl/x")).is_some());
    assert!(!can_lock(&mut cell, "/s/a") && !may_contend(&mut cell, 10));
}

#[test]
fn a_lock_that_has_moved_has_a_higher_instance_and_names_no_cell() {
    for (end, target, has_moved) in [
        (End::Switch, "/s", true),
        (End::FailOver, "/s", true),
        (End::Promotion, "/s", false),
        (End::Switch, "/m", false),
    ] {
        let mut pair = pair(tree("/s"), tree(target));
        pair.act(Action::TakeOver { now_ms: NOW_MS, lock_delay_ms: Some(0), end }).unwrap();
        let (west, lock) = (reloaded(&pair.west.state), path(&format!("{target}/a")));
        assert!(west.node(&lock).unwrap().instance > pair.east.state.tree.instances + 1_000_000);
        assert_eq!(crate::state::counts::has_moved(&west, &lock), has_moved);
        assert!(can_lock(&mut pair.west, lock.as_str()));
    }
}
