//! The rules of a move from etcd.

use bytes::Bytes;

use super::*;
use crate::keyspace::changes::condensed;
use crate::keyspace::changes::oldest_kept;
use crate::keyspace::{Call, Delete, Error, ImportStep, KeyRange, Operation, Origin, Put, Step};
use crate::names::principal::Principal;
use crate::testing::Cell;
use crate::testing::execute;

fn call(state: &mut State, operation: Operation) -> Result<(), Error> {
    let origin = Origin { sender: 1, number: state.keyspace.senders.calls + 1, settled: 0 };
    let mut effects = Effects { sender: Some(1), ..Effects::default() };
    state
        .call_keyspace(Call { origin, token: None, operation }, &Principal::anonymous(), false, &mut effects)
        .unwrap();
    effects.replies.pop().unwrap().1.map(drop)
}

fn put(key: &str, lease: i64) -> Operation {
    Operation::Step(Step::Put(Put {
        key: key.to_owned().into(),
        value: Some("v".into()),
        lease: Some(lease),
        returns_previous: false,
    }))
}

fn take(state: &mut State, step: MoveStep) -> bool {
    let turn = state.etcd_link().map_or(7, |link| link.turn);
    execute(state, None, Move { turn, step }).is_ok()
}

fn enter(state: &mut State, phase: Phase) -> bool {
    take(state, MoveStep::Enter { phase, revision: None, why: String::new() })
}

fn begin(state: &mut State) -> bool {
    take(
        state,
        MoveStep::Begin {
            addresses: vec!["e:1".into(), "b:1".into()],
            advertised: vec!["a:1".into(), "b:1".into()],
            cluster: 1,
            secret: Some(5),
        },
    )
}

fn following() -> State {
    let mut state = Cell::newest().state;
    assert!(begin(&mut state));
    assert_eq!(call(&mut state, put("a", 0)), Err(Error::Importing));
    for step in [ImportStep::Begin, ImportStep::Finish(state.keyspace.totals())] {
        call(&mut state, Operation::Import(1, step)).unwrap();
    }
    state
}

fn reloaded(state: &State) -> State {
    let mut bytes = Vec::new();
    state.write_snapshot(&mut bytes).unwrap();
    State::read_snapshot(&mut &bytes[..]).unwrap()
}

/// Guarantee V-6.
#[test]
fn the_cell_writes_only_between_the_two_switches() {
    use Phase::*;
    let mut state = following();
    for phase in [Preparing, Switching, Leading, Draining, Opening, Following] {
        assert!(phase == Leading || state.move_phase() == Some(Draining) || !enter(&mut state, Leading));
        let late = Move { turn: state.etcd_link().unwrap().turn, step: MoveStep::End };
        assert!(enter(&mut state, phase) && execute(&mut state, None, late).is_err());
        state = reloaded(&state);
        let copy = MoveStep::Copy { after: state.keyspace.store().revision(), revisions: Vec::new() };
        assert_eq!(take(&mut state, copy), ![Leading, Draining].contains(&phase));
        assert_eq!(call(&mut state, put("a", 0)).is_ok(), phase == Leading);
        assert_eq!(take(&mut state.clone(), MoveStep::End), phase == Leading);
    }
}

#[test]
fn a_copy_makes_no_revision_of_its_own_and_leases_begin_anew_at_the_switch() {
    let mut state = following();
    assert!(take(
        &mut state,
        MoveStep::Copy { after: 1, revisions: vec![vec![Change::Put("a".into(), "v".into(), 5)]] }
    ));
    assert!(take(&mut state, MoveStep::Align { leases: vec![(5, Some(10))], compacted: -1 }));
    let upkeep = |state: &mut State, ms| {
        state.time_ms += ms;
        call(state, Operation::Upkeep { ends_leases: true, compacts_to: Some(3) }).unwrap();
        state.keyspace.store().revision()
    };
    assert_eq!(upkeep(&mut state, 60_000), 2);
    assert!([Phase::Preparing, Phase::Switching, Phase::Leading].into_iter().all(|it| enter(&mut state, it)));
    assert_eq!([upkeep(&mut state, 10_000), upkeep(&mut state, 1)], [2, 3]);
    assert!(state.keyspace.store().get(b"a").is_none());
}

#[test]
fn a_discarded_or_restored_keyspace_is_closed_until_an_operator_decides() {
    for is_restored in [false, true] {
        let mut state = following();
        take(
            &mut state,
            MoveStep::Copy { after: 1, revisions: vec![vec![Change::Put("a".into(), "v".into(), 0)]] },
        );
        match is_restored {
            true => state.begin_history(3, 1_800_000_000_000).map(drop).unwrap(),
            false => assert!(enter(&mut state, Phase::Discarded)),
        }
        assert!(!state.keyspace_is_open() && call(&mut state, put("b", 0)).is_err());
        assert_eq!(begin(&mut state.clone()), !is_restored);
        assert!(take(&mut state, MoveStep::End) && call(&mut state, put("b", 0)).is_ok());
        assert_eq!(state.keyspace.store().get(b"a").is_some(), is_restored);
    }
}

#[test]
fn large_deletions_are_repeated_as_a_range_or_a_revocation() {
    let range = Delete { range: KeyRange::prefix(Bytes::from_static(b"k")), returns_previous: false };
    for deletion in [Operation::Revoke(5), Operation::Step(Step::Delete(range))] {
        let mut original = Cell::newest().state;
        call(&mut original, Operation::Grant { id: 5, ttl: 60 }).unwrap();
        (0..400)
            .for_each(|number| call(&mut original, put(&format!("k{number:03}"), number % 2 * 5)).unwrap());
        let mut copy = original.keyspace.clone();
        call(&mut original, deletion).unwrap();
        let store = original.keyspace.store();
        let changes = store.events_from(402, |_| false).map(|it| Change::from(&*it.version)).collect();
        let changes = condensed(store, 401, changes, |_| true);
        assert_eq!(changes.len(), 1);
        copy.repeat(changes, 0, &mut Vec::new());
        assert!(copy.store().versions().eq(store.versions()));
    }
}

/// Guarantee V-6.
#[test]
fn after_a_restart_of_all_replicas_the_cell_writes_only_once_it_has_seen_the_fence() {
    let mut state = following();
    [Phase::Preparing, Phase::Switching, Phase::Leading]
        .into_iter()
        .for_each(|it| assert!(enter(&mut state, it)));
    for (id, after_restart) in [(1, false), (2, true)] {
        crate::testing::execute(&mut state, None, crate::command::BeginTimeline { id, after_restart })
            .unwrap();
        assert_eq!(call(&mut state, put("a", 0)).is_err(), after_restart);
    }
    assert!(enter(&mut state, Phase::Alone) && call(&mut state, put("a", 0)).is_ok());
    crate::testing::execute(&mut state, None, crate::command::BeginTimeline { id: 3, after_restart: true })
        .unwrap();
    assert!(call(&mut state, put("a", 0)).is_err(), "also without a standby");
}

#[test]
fn a_copy_that_has_stopped_is_no_source_for_a_mirror() {
    let mut state = following();
    for trouble in ["", "etcd is down"] {
        assert!(take(&mut state, MoveStep::Report { reached: 1, trouble: trouble.into() }));
        let summary = state.mirror_summary(&Principal::anonymous(), &Scope::Keys(Bytes::new()));
        assert_eq!(summary.is_ok(), trouble.is_empty());
    }
}

fn enter_all(state: &mut State, phases: &[Phase]) {
    phases.iter().for_each(|phase| assert!(enter(state, *phase)));
}

#[test]
fn only_version_6_refuses_a_lock_whose_time_to_live_the_move_has_not_noted() {
    use Phase::*;
    let mut state = following();
    enter_all(&mut state, &[Preparing, Switching, Leading]);
    call(&mut state, Operation::Grant { id: 5, ttl: 300 }).unwrap();
    call(&mut state.clone(), put("lock/5", 5)).unwrap();
    state.rules = crate::rules::Rules::of(6);
    assert!(take(&mut state, MoveStep::SetLockTtl(299)));
    assert_eq!(call(&mut state, put("lock/5", 5)), Err(Error::Importing));
    assert!(take(&mut state, MoveStep::SetLockTtl(300)));
    call(&mut reloaded(&state), put("lock/5", 5)).unwrap();
}

/// Guarantee V-6.
#[test]
fn a_keep_alive_during_a_switch_back_holds_if_the_cell_stays_in_charge() {
    use Phase::*;
    let mut state = following();
    enter_all(&mut state, &[Preparing, Switching, Leading]);
    call(&mut state, Operation::Grant { id: 5, ttl: 10 }).unwrap();
    enter_all(&mut state, &[Draining]);
    state.time_ms += 8_000;
    assert_eq!(call(&mut state, Operation::Renew(5)), Err(Error::Importing), "etcd would not know of it");
    let renewals = [(6, 10), (5, 20), (5, 10)].map(|(id, ttl)| take(&mut state, MoveStep::Renew { id, ttl }));
    assert_eq!(renewals, [false, false, true]);
    enter_all(&mut state, &[Alone]);
    state.time_ms += 8_000;
    call(&mut state, Operation::Upkeep { ends_leases: true, compacts_to: None }).unwrap();
    call(&mut state, Operation::Renew(5)).unwrap();
}

#[test]
fn the_addresses_of_etcd_follow_its_members() {
    let mut state = following();
    for (advertised, expected) in [("a:1 b:1 c:1", "e:1 b:1 c:1"), ("a:1 c:1", "e:1 c:1")] {
        assert!(take(&mut state, MoveStep::SetMembers(advertised.split(' ').map(str::to_owned).collect())));
        assert_eq!(reloaded(&state).etcd_link().unwrap().addresses.join(" "), expected);
    }
}

#[test]
fn a_restart_remembers_whether_the_standby_had_ended_and_ends_no_lease() {
    use Phase::*;
    for (version, was_alone) in [(6, false), (6, true), (7, false), (7, true)] {
        let mut state = following();
        state.rules = crate::rules::Rules::of(version);
        enter_all(&mut state, &[Preparing, Switching, Leading]);
        call(&mut state, Operation::Grant { id: 5, ttl: 5 }).unwrap();
        assert!(
            !was_alone
                || take(&mut state, MoveStep::Enter { phase: Alone, revision: None, why: "lost".into() })
        );
        crate::testing::execute(
            &mut state,
            None,
            crate::command::BeginTimeline { id: 3, after_restart: true },
        )
        .unwrap();
        state = reloaded(&state);
        assert_eq!(state.returns_alone(), was_alone);
        state.time_ms += 9_000;
        enter_all(&mut state, &[if was_alone { Alone } else { Leading }]);
        call(&mut state, Operation::Upkeep { ends_leases: true, compacts_to: None }).unwrap();
        assert!(call(&mut state, Operation::Renew(5)).is_ok() || version == 6);
    }
}

/// Guarantee V-9.
#[test]
fn a_compaction_keeps_what_the_standby_lacks_while_the_history_has_room() {
    let mut state = following();
    assert!([Phase::Preparing, Phase::Switching, Phase::Leading].into_iter().all(|it| enter(&mut state, it)));
    (0..100).for_each(|_| call(&mut state, put("a", 0)).unwrap());
    call(&mut state, Operation::Compact(101)).unwrap();
    let kept = |state: &mut State| {
        *state = reloaded(state);
        call(state, Operation::Upkeep { ends_leases: false, compacts_to: None }).unwrap();
        assert_eq!(state.keyspace.store.readable(100), Err(Error::Compacted));
        assert!(!state.keyspace.store.needs_sweeping());
        oldest_kept(&state.keyspace.store)
    };
    assert_eq!(kept(&mut state), 1);
    assert!(take(&mut state, MoveStep::Report { reached: 20, trouble: String::new() }));
    assert_eq!(kept(&mut state), 19);
    state.tree.quotas.capacity = Some(state.memory_bytes());
    assert_eq!(kept(&mut state), 100);
}

#[test]
fn a_cause_keeps_its_type_in_a_snapshot_and_is_a_text_for_version_6() {
    let alarms = MoveCause::Alarms(vec![crate::keyspace::Alarm { member: 1, is_corruption: false }]);
    for (version, stored) in [(7, alarms.clone()), (6, MoveCause::Untyped(alarms.to_string()))] {
        let mut state = following();
        assert!(take(&mut state, Consequence::Report(1).step(Some(alarms.clone()), version)));
        assert_eq!(reloaded(&state).etcd_link().unwrap().trouble, Some(stored));
    }
}
