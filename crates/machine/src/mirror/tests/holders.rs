//! Declarations of west to an east that has lost its past (guarantee M-3).

use super::*;
use crate::command::BeginTimeline;
use crate::command::LiftFence;
use crate::command::map_change::WriteMap;

mod waits;

fn write_map(cell: &mut Cell, text: &str) {
    let write = WriteMap { text: text.to_owned().into(), if_generation: Some(cell.state.map_generation()) };
    crate::testing::execute(&mut cell.state, None, write).unwrap();
}

/// Only west lists the other cell.
fn pair(source: Scope, target: Scope) -> Pair {
    let mut pair = Pair::new(source, target);
    write_map(&mut pair.west, "self west 0\ncell east 1 e:1\n");
    pair
}

/// Each lists the other.
fn listed(source: Scope, target: Scope) -> Pair {
    let mut pair = pair(source, target);
    write_map(&mut pair.east, "self east 0\ncell west 2 w:1\n");
    pair
}

/// Returns whether that took a log entry.
fn declare_as(pair: &mut Pair, principal: &Principal) -> Result<bool, Refusal> {
    let holdings = pair.west.state.holdings_of("east").unwrap();
    let declaration = Declaration { cell: "west".into(), history: 2, holdings, seen: None };
    let command = pair.east.state.answer_declaration("east", principal, &declaration)?;
    Ok(command.map(|command| pair.east.run(command.into()).unwrap()).is_some())
}

fn declare(pair: &mut Pair) -> bool {
    declare_as(pair, &Principal::anonymous()).unwrap()
}

fn restore(pair: &mut Pair, backup: &crate::state::State, name: &str) {
    let mut state = backup.clone();
    state.fence_as(name);
    state.begin_history(3, NOW_MS - 1).unwrap();
    pair.east.state = reloaded(&state);
}

fn lift(pair: &mut Pair, overrules: bool) -> bool {
    crate::testing::execute(&mut pair.east.state, None, LiftFence { overrules }).is_ok()
}

#[test]
fn a_source_shows_a_cell_that_it_does_not_list_but_no_restore_waits_for_that() {
    let shown = |pair: &Pair| {
        Vec::from_iter(
            crate::mirror::contested_locks::followers(&pair.east.state).map(|it| (it.cell, it.scopes)),
        )
    };
    let mut pair = pair(tree("/s"), tree("/m"));
    assert_eq!([declare(&mut pair), declare(&mut pair)], [true, false]);
    assert_eq!(shown(&pair), [("west".to_owned(), vec![tree("/s")])]);
    pair.east.run(crate::mirror::holders::forgetting(&pair.east.state, "west").unwrap().into()).unwrap();
    assert!(shown(&pair).is_empty() && declare(&mut pair));

    let backup = pair.east.state.clone();
    restore(&mut pair, &backup, "east");
    assert!(!pair.east.state.is_fenced() && declare(&mut pair));
    pair.act(Action::Remove).unwrap();
    assert!(declare(&mut pair) && shown(&pair).is_empty());
}

#[test]
fn a_promotion_stops_a_restored_source_but_not_a_running_one() {
    let mut pair = listed(tree("/s"), tree("/m"));
    pair.act(take_over(None)).unwrap();
    declare(&mut pair);
    pair.east.run(write("/s/a", "2")).unwrap();
    let backup = pair.east.state.clone();
    for is_heard in [true, false] {
        restore(&mut pair, &backup, "east");
        assert!(!is_heard || (declare(&mut pair) && !lift(&mut pair, false)));
        assert!(lift(&mut pair, true));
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
    crate::testing::execute(&mut pair.east.state, None, BeginTimeline { id: 1, after_restart: true })
        .unwrap();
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
    crate::testing::execute(&mut pair.east.state, None, BeginTimeline { id: 1, after_restart: true })
        .unwrap();
    assert!(matches!(declare_as(&mut pair, &other), Err(Refusal::NotPermitted { .. })));
    assert!(declare(&mut pair));
    assert_refused(&mut pair.east, write("/s/a", "2"), "read-only");
}

fn restart(cell: &mut Cell) {
    crate::testing::execute(
        &mut cell.state,
        None,
        BeginTimeline { id: cell.moment.time_ms, after_restart: true },
    )
    .unwrap();
    cell.state = reloaded(&cell.state);
}

fn pass(cell: &mut Cell, ms: u64) {
    cell.moment.time_ms += ms;
    cell.run(Command::PassTime).unwrap();
}

fn contender(cell: &mut Cell, name: &str) -> (crate::names::id::SessionId, crate::names::id::HandleId) {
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
    let mut pair = listed(tree("/s"), tree("/m"));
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

fn protect_root(cell: &mut Cell) {
    cell.run(write("/acl/admins", "ann")).unwrap();
    let names = AclNames { change_acl: "admins".into(), ..AclNames::default() };
    cell.run(Command::SetAcl(SetAcl { path: path("/"), names, if_generation: None })).unwrap();
}

#[test]
fn a_reader_cannot_withhold_locks_without_a_restart_but_its_late_fail_over_counts() {
    let mut pair = listed(tree("/s"), tree("/m"));
    protect_root(&mut pair.east);
    let before = pair.west.state.clone();
    pair.act(Action::TakeOver { now_ms: NOW_MS, lock_delay_ms: None, end: End::Switch }).unwrap();
    declare(&mut pair);
    assert!(can_lock(&mut pair.east, "/s/a") && !declare(&mut pair));

    pair.west.state = before;
    declare(&mut pair);
    restart(&mut pair.east);
    fail_over(&mut pair);
    pass(&mut pair.east, 3_600_000);
    declare(&mut pair);
    assert!(crate::state::notice_at(&pair.east.state, &path("/s/a")).unwrap().embargo.refuses());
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
    pair.east.run(MirrorCommand::new(7, tree("/s"), Action::Remove).into()).unwrap();
    assert!(can_lock(&mut pair.east, "/s/new"), "the end of the dispute needs no declaration");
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
    let mut pair = listed(keys("k"), keys("k"));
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
fn a_mirror_tells_its_source_that_its_own_mirror_was_promoted() {
    let mut pair = listed(tree("/s"), tree("/m"));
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
    let mut pair = listed(keys("k"), keys("k"));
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

/// Guarantee M-4.
#[test]
fn a_mirror_within_the_data_does_not_hide_its_fail_over() {
    let mut pair = listed(tree("/s"), tree("/m"));
    let mut north = cell(4);
    north.run(write("/config/a", "1")).unwrap();
    write_map(&mut pair.east, "self east 0\ncell west 2 w:1\ncell north 4 n:1\n");
    let summary = north.state.mirror_summary(&Principal::superuser(), &tree("/config")).unwrap();
    let add = Action::Add { cell: "north".into(), source: tree("/config"), summary, now_ms: 0 };
    pair.east.run(MirrorCommand::new(77, tree("/s/config"), add).into()).unwrap();
    declare(&mut pair);
    assert!(can_lock(&mut pair.east, "/s/a"));

    fail_over(&mut pair);
    declare(&mut pair);
    assert!(!can_lock(&mut pair.east, "/s/a"));
}

/// Guarantee M-4.
#[test]
fn a_fail_over_counts_although_its_mirror_had_stopped_at_a_restore() {
    let mut pair = listed(tree("/s"), tree("/m"));
    let backup = pair.east.state.clone();
    restore(&mut pair, &backup, "east");
    declare(&mut pair);
    assert!(lift(&mut pair, false));

    pair.act(Action::TakeOver { now_ms: NOW_MS + 1_000, lock_delay_ms: None, end: End::FailOver }).unwrap();
    declare(&mut pair);
    assert_refused(&mut pair.east, write("/s/a", "2"), "read-only");
}

/// Guarantee M-3.
#[test]
fn a_fence_that_stands_for_forgotten_keys_ends_their_leases() {
    let mut pair = pair(keys("k"), keys("k"));
    let backup = pair.east.state.clone();
    pair.act(take_over(None)).unwrap();
    restore(&mut pair, &backup, "east");
    for (id, key) in [(0xa, "k/a"), (0xb, "own/b")] {
        call(&mut pair.east, Operation::Grant { id, ttl: 60 }).unwrap();
        call(&mut pair.east, put(key, id)).unwrap();
    }
    // A forgotten mount would do that.
    pair.east.state.raise_fence();

    assert_eq!([declare(&mut pair), declare(&mut pair)], [true, false]);
    let renewed = [0xa, 0xb].map(|id| call(&mut pair.east, Operation::Renew(id)));
    assert_eq!(renewed, [Err(keyspace::Error::LeaseNotFound), Ok(())]);

    assert!(lift(&mut pair, true));
    declare(&mut pair);
    assert_eq!(call(&mut pair.east, Operation::Renew(0xa)), Ok(()), "the operator has decided");
}
