//! Declarations of west to an east that has lost its past (guarantee M-3).

use super::*;
use crate::map_change::WriteMap;
use crate::state::LiftFence;
use crate::timeline::{BeginTimeline, Progress};

fn write_map(cell: &mut Cell, text: &str) {
    let write = WriteMap { text: text.to_owned().into(), if_generation: Some(cell.state.map_generation()) };
    write.apply(&mut cell.state, &mut Vec::new()).unwrap();
}

/// Only west lists the other cell.
fn pair(source: Scope, target: Scope) -> Pair {
    let mut pair = Pair::new(source, target);
    write_map(&mut pair.west, "self west 0\ncell east 1 e:1\n");
    pair
}

/// Returns whether that took a log entry.
fn declare_as(pair: &mut Pair, principal: &Principal) -> Result<bool, Refusal> {
    declare_seen(pair, principal, None)
}

fn declare_seen(pair: &mut Pair, principal: &Principal, seen: Option<Progress>) -> Result<bool, Refusal> {
    let holdings = pair.west.state.holdings_of("east").unwrap();
    let declaration = Declaration { cell: "west".into(), history: 2, holdings, seen };
    let command = pair.east.state.answer_declaration("east", principal, &declaration)?;
    Ok(command.map(|command| pair.east.run(command.into()).unwrap()).is_some())
}

fn declare(pair: &mut Pair) -> bool {
    declare_as(pair, &Principal::anonymous()).unwrap()
}

fn restore(pair: &mut Pair, backup: &crate::State, name: &str) {
    let mut state = backup.clone();
    state.fence_as(name);
    state.begin_history(3, NOW_MS - 1).unwrap();
    pair.east.state = reloaded(&state);
}

fn lift(pair: &mut Pair, overrules: bool) -> bool {
    LiftFence { overrules }.apply(&mut pair.east.state).is_ok()
}

#[test]
fn a_source_remembers_a_cell_that_it_does_not_list_until_that_holds_nothing() {
    let mut pair = pair(tree("/s"), tree("/m"));
    let early = pair.east.state.clone();
    assert_eq!([declare(&mut pair), declare(&mut pair)], [true, false]);
    let (backup, mut archived) = (pair.east.state.clone(), early.clone());
    archived.keep_commitments(&backup.commitments());
    for (backup, name, is_fenced) in
        [(&early, "east", false), (&backup, "trial", false), (&archived, "east", true)]
    {
        restore(&mut pair, backup, name);
        assert_eq!(pair.east.state.is_fenced(), is_fenced);
    }
    assert!(!lift(&mut pair, false));
    declare(&mut pair);
    assert!(lift(&mut pair, false));

    pair.act(Action::Remove).unwrap();
    declare(&mut pair);
    let later = pair.east.state.clone();
    restore(&mut pair, &later, "east");
    assert!(!pair.east.state.is_fenced());
}

#[test]
fn a_promotion_stops_a_restored_source_but_not_a_running_one() {
    let mut pair = pair(tree("/s"), tree("/m"));
    pair.act(take_over(None)).unwrap();
    declare(&mut pair);
    pair.east.run(write("/s/a", "2")).unwrap();
    let backup = pair.east.state.clone();
    for is_heard in [true, false] {
        restore(&mut pair, &backup, "east");
        assert!(!is_heard || declare(&mut pair));
        assert!(!lift(&mut pair, false) && lift(&mut pair, true));
        declare(&mut pair);
        pair.east.run(write("/s/a", "the operator has decided")).unwrap();
    }
}

#[test]
fn a_backup_that_knows_nothing_gives_up_what_was_taken_and_keeps_the_rest() {
    for scope in [tree("/s"), keys("k")] {
        let mut pair = pair(scope.clone(), scope.clone());
        let backup = pair.east.state.clone();
        pair.act(take_over(None)).unwrap();
        restore(&mut pair, &backup, "east");
        assert!(declare(&mut pair));
        let mirror = pair.east.state.mirrors().next().unwrap();
        assert_eq!((&mirror.target, mirror.pause, mirror.history), (&scope, Some(Pause::Rejoin), 2));
        pair.east.run(write("/own", "1")).unwrap();
    }
}

#[test]
fn a_new_cell_with_the_same_name_owes_nothing() {
    let mut pair = pair(tree("/s"), tree("/m"));
    pair.act(take_over(None)).unwrap();
    pair.east = cell(3);
    pair.east.state.history.began_empty = true;
    declare(&mut pair);
    pair.east.run(write("/s/a", "2")).unwrap();
}

#[test]
fn a_forgotten_mount_raises_the_fence_and_ends_its_locks() {
    let (east, west) = (cell(1), cell(2));
    let mut pair = Pair { east, west, cursor: None };
    write_map(&mut pair.west, "self west 0\ncell east 1 e:1\nmount closed east west /s\n");
    assert_eq!(pair.west.state.holdings_of("east"), None, "east may not have closed it yet");
    pair.west.run(create_directories("/s")).unwrap();
    write_map(&mut pair.west, "self west 0\ncell east 1 e:1\nmount active east west /s\n");
    pair.east.run(write("/s/a", "1")).unwrap();
    let session = pair.east.open_session();
    let handle = pair.east.open(session, "/s/a");
    pair.east.acquire(session, handle).unwrap();
    declare(&mut pair);
    assert!(!pair.east.state.is_fenced(), "without a restart, the news may just be late");
    pair.east.state.begin_timeline(BeginTimeline { id: 1, after_restart: true });
    declare(&mut pair);
    assert!(pair.east.state.is_fenced() && pair.east.state.handle(session, handle).is_none());
    assert_eq!(pair.east.state.holders_in_doubt(), ["west"]);
    for state in ["closed", "removed"] {
        write_map(&mut pair.west, &format!("self west 0\ncell east 1 e:1\nmount {state} east west /s\n"));
    }
    declare(&mut pair);
    assert!(lift(&mut pair, false));
}

#[test]
fn a_reader_can_claim_data_only_after_a_restart_and_only_in_its_own_name() {
    let mut pair = pair(tree("/s"), tree("/m"));
    protect_root(&mut pair.east);
    declare(&mut pair);
    pair.act(Action::TakeOver { now_ms: NOW_MS, lock_delay_ms: None, end: End::Switch }).unwrap();
    let (reader, other) = (Principal::anonymous(), Principal::with_checked_name("bob"));
    assert_eq!(declare_as(&mut pair, &reader), Ok(true));
    assert_eq!(pair.east.state.rivals(), ["west"]);
    pair.east.run(write("/s/a", "2")).unwrap();
    pair.east.state.begin_timeline(BeginTimeline { id: 1, after_restart: true });
    assert!(matches!(declare_as(&mut pair, &other), Err(Refusal::NotPermitted { .. })));
    assert!(declare(&mut pair));
    assert_refused(&mut pair.east, write("/s/a", "2"), "read-only");
}

fn restart(cell: &mut Cell) {
    cell.state.begin_timeline(BeginTimeline { id: cell.moment.time_ms, after_restart: true });
    cell.state = reloaded(&cell.state);
}

fn pass(cell: &mut Cell, ms: u64) {
    cell.moment.time_ms += ms;
    cell.run(Command::PassTime).unwrap();
}

fn contender(cell: &mut Cell, name: &str) -> (crate::SessionId, crate::HandleId) {
    cell.run(write(name, "")).unwrap();
    let session = cell.open_session();
    (session, cell.open(session, name))
}

fn can_lock(cell: &mut Cell, name: &str) -> bool {
    let (session, handle) = contender(cell, name);
    cell.try_acquire(session, handle).is_ok() && cell.release(session, handle).is_ok()
}

fn fail_over(pair: &mut Pair) {
    pair.act(Action::TakeOver { now_ms: NOW_MS, lock_delay_ms: None, end: End::FailOver }).unwrap();
}

#[test]
fn after_a_restart_the_locks_in_mirrored_data_wait_for_a_declaration() {
    let mut pair = pair(tree("/s"), tree("/m"));
    declare(&mut pair);
    let [holder, waiter, late] = ["/s/a", "/s/a", "/s/b"].map(|name| contender(&mut pair.east, name));
    for (session, handle) in [holder, waiter] {
        pair.east.acquire(session, handle).unwrap();
    }
    restart(&mut pair.east);
    assert_eq!(pair.east.state.awaited_holders(), ["west"]);
    assert!(pair.east.holds(holder.0, holder.1) && can_lock(&mut pair.east, "/own"));
    pair.east.release(holder.0, holder.1).unwrap();
    pair.east.acquire(late.0, late.1).unwrap();
    for is_heard in [false, true] {
        assert!(!is_heard || declare(&mut pair));
        pass(&mut pair.east, 250);
        assert_eq!([waiter, late].map(|(session, handle)| pair.east.holds(session, handle)), [is_heard; 2]);
    }
    assert!(!pair.east.state.has_contested_locks());
}

#[test]
fn only_an_operator_ends_the_wait_for_a_silent_mirror() {
    let mut pair = pair(tree("/s"), tree("/m"));
    declare(&mut pair);
    for _ in 0..2 {
        restart(&mut pair.east);
        pass(&mut pair.east, 3_600_000);
        assert!(!can_lock(&mut pair.east, "/s/a") && can_lock(&mut pair.east, "/own"));
        assert_eq!(pair.east.state.awaited_holders(), ["west"]);
    }
    assert!(lift(&mut pair, true) && can_lock(&mut pair.east, "/s/a"));
    restart(&mut pair.east);
    assert!(can_lock(&mut pair.east, "/s/a") && pair.east.state.awaited_holders().is_empty());
}

fn protect_root(cell: &mut Cell) {
    cell.run(write("/acl/admins", "ann")).unwrap();
    let names = AclNames { change_acl: "admins".into(), ..AclNames::default() };
    cell.run(Command::SetAcl(SetAcl { path: path("/"), names, if_generation: None })).unwrap();
}

#[test]
fn a_reader_cannot_withhold_locks_without_a_restart_but_its_late_fail_over_counts() {
    let mut pair = pair(tree("/s"), tree("/m"));
    protect_root(&mut pair.east);
    let before = pair.west.state.clone();
    pair.act(Action::TakeOver { now_ms: NOW_MS, lock_delay_ms: None, end: End::Switch }).unwrap();
    let ahead = Progress { revision: u64::MAX, ..pair.east.state.progress() };
    declare_seen(&mut pair, &Principal::anonymous(), Some(ahead)).unwrap();
    assert!(can_lock(&mut pair.east, "/s/a") && !declare(&mut pair));

    pair.west.state = before;
    declare(&mut pair);
    restart(&mut pair.east);
    fail_over(&mut pair);
    pass(&mut pair.east, 3_600_000);
    declare(&mut pair);
    assert!(pair.east.state.claims.dispute_at(&path("/s/a")).is_some());
}

/// Guarantee M-5.
#[test]
fn a_cell_that_is_shown_its_rollback_grants_no_lock_until_the_forgotten_ones_are_over() {
    for (is_rolled_back, is_refilled) in [(false, false), (true, false), (true, true)] {
        let mut pair = pair(tree("/s"), tree("/m"));
        restart(&mut pair.east);
        declare(&mut pair);
        let (session, handle) = contender(&mut pair.east, "/s/a");
        pass(&mut pair.east, 120_000);
        call(&mut pair.east, Operation::Grant { id: 0xa, ttl: 120 }).unwrap();
        let disks = pair.east.state.clone();
        pair.east.acquire(session, handle).unwrap();
        pair.east.release(session, handle).unwrap();
        let seen = pair.east.state.progress();
        if is_rolled_back {
            pair.east.state = disks;
        }
        restart(&mut pair.east);
        pair.east.acquire(session, handle).unwrap();
        for number in (0..9).filter(|_| is_refilled) {
            pair.east.run(write(&format!("/own{number}"), "")).unwrap();
        }
        declare_seen(&mut pair, &Principal::anonymous(), Some(seen)).unwrap();
        pair.east.state = reloaded(&pair.east.state);
        for (ms, is_free) in [(119_000, !is_rolled_back), (1_000, true)] {
            pass(&mut pair.east, ms);
            let of_etcd = call(&mut pair.east, put("k/a", 0xa)).is_ok();
            assert_eq!(
                [pair.east.holds(session, handle), can_lock(&mut pair.east, "/own"), of_etcd],
                [is_free; 3]
            );
        }
    }
}

/// Guarantee M-5.
#[test]
fn the_locks_in_a_mount_wait_for_one_partner_or_until_forgotten_ones_are_over() {
    for is_heard in [false, true] {
        let mut pair = Pair { east: cell(1), west: cell(2), cursor: None };
        for (cell, map) in [
            (&mut pair.east, "self east 0\ncell west 2 w:1"),
            (&mut pair.west, "self west 0\ncell east 1 e:1"),
        ] {
            cell.run(create_directories("/s")).unwrap();
            for state in ["closed", "active"] {
                write_map(cell, &format!("{map}\nmount {state} west east /s\n"));
            }
        }
        assert_eq!([declare(&mut pair), declare(&mut pair)], [true, false]);
        restart(&mut pair.east);
        pass(&mut pair.east, 119_000);
        assert!(!can_lock(&mut pair.east, "/s/a") && can_lock(&mut pair.east, "/own"));
        match is_heard {
            true => assert!(declare(&mut pair)),
            false => pass(&mut pair.east, 1_000),
        }
        assert!(can_lock(&mut pair.east, "/s/a") && pair.east.state.awaited_holders().is_empty());
    }
}

#[test]
fn a_source_that_returns_after_a_fail_over_grants_no_locks_until_it_is_a_mirror() {
    let mut pair = pair(tree("/s"), tree("/m"));
    let (session, handle) = contender(&mut pair.east, "/s/a");
    pair.east.acquire(session, handle).unwrap();
    fail_over(&mut pair);
    assert_eq!([declare(&mut pair), declare(&mut pair)], [true, false]);
    assert!(pair.east.state.handle(session, handle).is_none() && can_lock(&mut pair.east, "/own"));
    pair.east.run(delete_tree("/s")).unwrap();
    declare(&mut pair);
    pair.east.run(write("/s/new", "")).unwrap();
    assert!(!can_lock(&mut pair.east, "/s/new"));
    assert_eq!(pair.east.state.rivals(), ["west"]);

    pair.east.run(delete_tree("/s")).unwrap();
    pair.east.run(addition(7, &pair.west, tree("/m"), tree("/s"))).unwrap();
    declare(&mut pair);
    pair.east.run(MirrorCommand::new(7, tree("/s"), Action::Remove).into()).unwrap();
    pair.east.run(write("/s/new", "")).unwrap();
    declare(&mut pair);
    assert!(can_lock(&mut pair.east, "/s/new") && pair.east.state.rivals().is_empty());
}

#[test]
fn an_operator_can_overrule_a_fail_over_and_a_reader_needs_a_restart_to_claim_one() {
    let mut pair = pair(tree("/s"), tree("/m"));
    protect_root(&mut pair.east);
    fail_over(&mut pair);
    declare(&mut pair);
    assert!(can_lock(&mut pair.east, "/s/a") && pair.east.state.rivals() == ["west"]);
    restart(&mut pair.east);
    declare(&mut pair);
    assert!(!can_lock(&mut pair.east, "/s/a") && lift(&mut pair, true));
    declare(&mut pair);
    assert!(can_lock(&mut pair.east, "/s/a") && pair.east.state.rivals().is_empty());
}

#[test]
fn the_locks_of_etcd_wait_after_a_restart_and_end_after_a_fail_over() {
    let mut pair = pair(keys("k"), keys("k"));
    declare(&mut pair);
    for id in [0xa, 0xb] {
        call(&mut pair.east, Operation::Grant { id, ttl: 10 }).unwrap();
    }
    restart(&mut pair.east);
    let puts = |cell: &mut Cell| {
        [("k/a", 0xa), ("k/event", 0xa), ("k/plain", 0), ("own/b", 0xb)]
            .map(|(key, lease)| call(cell, put(key, lease)).is_ok())
    };
    assert_eq!(puts(&mut pair.east), [false, true, true, true]);
    declare(&mut pair);
    assert_eq!(puts(&mut pair.east), [true; 4]);

    let seen = pair.east.state.keyspace().store().revision();
    fail_over(&mut pair);
    declare(&mut pair);
    assert!(pair.east.state.keyspace().store().compacted() > seen + 1, "a waiter must not see its turn come");
    assert_eq!(puts(&mut pair.east), [false, false, true, true]);
    let renewed = [0xa, 0xb].map(|id| call(&mut pair.east, Operation::Renew(id)));
    assert_eq!(renewed, [Err(keyspace::Error::LeaseNotFound), Ok(())]);
}

#[test]
fn a_holder_that_an_operator_has_given_up_fences_no_later_restore() {
    let mut pair = pair(tree("/s"), tree("/m"));
    declare(&mut pair);
    for is_fenced in [true, false] {
        let backup = pair.east.state.clone();
        restore(&mut pair, &backup, "east");
        assert_eq!(pair.east.state.is_fenced(), is_fenced);
        lift(&mut pair, true);
    }
}

#[test]
fn a_mirror_tells_its_source_that_its_own_mirror_was_promoted() {
    let mut pair = pair(tree("/s"), tree("/m"));
    let holdings =
        vec![Holding { source: tree("/m"), history: 2, target: tree("/n"), tenure: Tenure::Promoted(9) }];
    let of_north = Declaration { cell: "north".into(), history: 4, holdings, seen: None };
    let command = pair.west.state.answer_declaration("west", &Principal::anonymous(), &of_north);
    pair.west.run(command.unwrap().unwrap().into()).unwrap();
    assert!(pair.west.state.has_taken_over_from("east"));
    declare(&mut pair);
    let backup = pair.east.state.clone();
    restore(&mut pair, &backup, "east");
    declare(&mut pair);
    assert!(!lift(&mut pair, false));
}

#[test]
fn a_promotion_from_before_the_restore_counts_although_its_news_comes_late() {
    for (now_ms, is_given_up) in [(NOW_MS - 1_000, true), (NOW_MS + 1_000, false)] {
        let mut pair = pair(tree("/s"), tree("/m"));
        let backup = pair.east.state.clone();
        restore(&mut pair, &backup, "east");
        declare(&mut pair);
        pair.act(Action::TakeOver { now_ms, lock_delay_ms: None, end: End::Promotion }).unwrap();
        declare(&mut pair);
        assert_eq!(pair.east.run(write("/s/a", "2")).is_err(), is_given_up);
    }
}

#[test]
fn a_lock_of_etcd_does_not_pass_to_its_waiter_before_the_declaration() {
    let mut pair = pair(keys("k"), keys("k"));
    declare(&mut pair);
    for (key, id) in [("k/a", 0xa), ("k/b", 0xb), ("k2/c", 0xc)] {
        call(&mut pair.east, Operation::Grant { id, ttl: if id == 0xa { 2 } else { 60 } }).unwrap();
        call(&mut pair.east, put(key, id)).unwrap();
    }
    restart(&mut pair.east);
    for release in [delete_keys("k/a", ""), Operation::Revoke(0xa)] {
        assert_eq!(call(&mut pair.east, release), Err(keyspace::Error::TooManyRequests));
    }
    call(&mut pair.east, Operation::Revoke(0xc)).expect("nobody waits for this one");
    for is_heard in [false, true] {
        assert!(!is_heard || declare(&mut pair));
        pair.east.moment.time_ms += 3_000;
        call(&mut pair.east, Operation::Upkeep { ends_leases: true, compacts_to: None }).unwrap();
        assert_eq!(pair.east.state.keyspace().store().get(b"k/a").is_none(), is_heard);
    }
}

/// Whether a contender with this time to live may put its key.
fn may_contend(cell: &mut Cell, ttl: i64) -> bool {
    call(cell, Operation::Grant { id: 0xb, ttl }).unwrap();
    let is_put = call(cell, put("k/b", 0xb)).is_ok();
    call(cell, Operation::Revoke(0xb)).unwrap();
    is_put
}

/// Guarantees L-9, M-5 and I-4. The holder has taken its lock in the part of the history that is lost.
#[test]
fn the_locks_of_etcd_wait_for_the_longest_lease_that_one_has_had_and_for_their_own() {
    let losses: [fn(Pair, crate::State) -> Cell; 4] = [
        |mut pair, mut backup| {
            let seen = pair.east.state.progress();
            backup.delay_all_locks(None, 1);
            restore(&mut pair, &backup, "east");
            declare_seen(&mut pair, &Principal::anonymous(), Some(seen)).unwrap();
            assert!(lift(&mut pair, false));
            pair.east
        },
        |mut pair, mut backup| {
            backup.keep_commitments(&pair.east.state.commitments());
            backup.delay_all_locks(None, 1);
            restore(&mut pair, &backup, "trial");
            pair.east
        },
        |mut pair, disks| {
            let seen = pair.east.state.progress();
            pair.east.state = disks;
            restart(&mut pair.east);
            declare_seen(&mut pair, &Principal::anonymous(), Some(seen)).unwrap();
            pair.east
        },
        |mut pair, _| {
            let note =
                crate::mirror::NoteProgress { cell: "east".into(), progress: pair.east.state.progress() };
            note.apply(&mut pair.west.state);
            fail_over(&mut pair);
            pair.west
        },
    ];
    for lose in losses {
        let mut pair = pair(keys("k/"), keys("k/"));
        declare(&mut pair);
        let early = pair.east.state.clone();
        assert!(may_contend(&mut pair.east, 300));
        let mut cell = lose(pair, early);
        cell.state = reloaded(&cell.state);
        for (ms, expected) in [(298_000, [false; 2]), (3_000, [true, false]), (300_000, [true; 2])] {
            pass(&mut cell, ms);
            assert_eq!(cell.state.awaits_long_leases(), !expected[0]);
            assert_eq!([10, 600].map(|ttl| may_contend(&mut cell, ttl)), expected);
        }
        assert!(!may_contend(&mut cell, 86_400));
        cell.run(MirrorCommand::new(0, tree("/"), Action::ForgetLeases).into()).unwrap();
        assert!(may_contend(&mut cell, 86_400));
    }
}

#[test]
fn forgetting_the_long_leases_leaves_the_usual_delay() {
    let mut pair = pair(keys("k/"), keys("k/"));
    fail_over(&mut pair);
    pair.west.run(MirrorCommand::new(0, tree("/"), Action::ForgetLeases).into()).unwrap();
    assert!(!may_contend(&mut pair.west, 600));
    pass(&mut pair.west, 120_000);
    assert!(may_contend(&mut pair.west, 600));
}

#[test]
fn a_chosen_delay_of_a_promotion_holds_for_any_lease_and_only_for_its_prefix() {
    let mut pair = pair(keys("k/"), keys("k/"));
    pair.act(Action::TakeOver { now_ms: NOW_MS, lock_delay_ms: Some(5_000), end: End::FailOver }).unwrap();
    call(&mut pair.west, Operation::Grant { id: 0xc, ttl: 600 }).unwrap();
    assert!(!may_contend(&mut pair.west, 2) && call(&mut pair.west, put("own/c", 0xc)).is_ok());
    pass(&mut pair.west, 5_000);
    assert!(may_contend(&mut pair.west, 600));
}

/// Guarantee L-9.
#[test]
fn a_long_chosen_delay_covers_an_unseen_lease_and_shortens_no_wait() {
    let losses: [fn(Pair, Option<u64>) -> Cell; 2] = [
        |mut pair, lock_delay_ms| {
            pair.east.state.delay_all_locks(lock_delay_ms, 1);
            pair.east
        },
        |mut pair, lock_delay_ms| {
            pair.west.state.note_lock_ttl(900);
            pair.act(Action::TakeOver { now_ms: NOW_MS, lock_delay_ms, end: End::FailOver }).unwrap();
            pair.west
        },
    ];
    for lose in losses {
        for (chosen_ms, expected_ms) in [(120_000, 900_000), (3_600_000, 3_600_000)] {
            let mut pair = pair(keys("k/"), keys("k/"));
            assert!(may_contend(&mut pair.east, 900));
            let mut cell = lose(pair, Some(chosen_ms));
            pass(&mut cell, 121_000);
            let waiting = cell.state.clone();
            cell.run(MirrorCommand::new(0, tree("/"), Action::ForgetLeases).into()).unwrap();
            assert!(may_contend(&mut cell, 10));
            cell.state = waiting;
            pass(&mut cell, expected_ms - 123_000);
            assert!(!may_contend(&mut cell, 10) && cell.state.awaits_long_leases());
            assert!(!cell.state.delays_all_locks(), "the tree does not wait that long");
            pass(&mut cell, 3_000);
            assert!(may_contend(&mut cell, 10));
        }
    }
}
