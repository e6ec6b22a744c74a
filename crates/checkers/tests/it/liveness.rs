//! The checker of liveness, with made-up faults and calls.

use std::ops::Range;

use bramah_checkers::check::liveness::{Bounds, Conditions, Health, Reach, Sample, Served, check};

const BOUNDS: Bounds =
    Bounds { adapt_ms: 5_000, adapt_impaired_ms: 20_000, window_ms: 3_000, give_up_ms: 5_000 };

/// Voters that are well, with these links.
fn cell(voters: usize, reach: Reach, links: &[(usize, usize)]) -> Conditions {
    Conditions {
        voters: (0..voters).map(|replica| (replica, Health::Well)).collect(),
        links: links.iter().map(|link| (*link, reach)).collect(),
    }
}

fn with(mut conditions: Conditions, replica: usize, health: Health) -> Conditions {
    conditions.voters.insert(replica, health);
    conditions
}

/// One sample for each of these seconds.
fn samples(conditions: &Conditions, seconds: Range<u64>, leaders: &[(usize, usize)]) -> Vec<Sample> {
    let sample = |second| Sample {
        at_ms: second * 1_000,
        conditions: conditions.clone(),
        leaders: leaders.iter().copied().collect(),
    };
    seconds.map(sample).collect()
}

/// A write and a read through each replica in each of these seconds.
fn calls(replicas: &[usize], seconds: Range<u64>) -> Vec<Served> {
    let both = |replica, second: u64| {
        let invoked_ms = second * 1_000;
        [true, false].map(|is_write| Served { replica, is_write, invoked_ms, returned_ms: invoked_ms + 10 })
    };
    seconds.flat_map(|second| replicas.iter().flat_map(move |replica| both(*replica, second))).collect()
}

/// Whether a minute under these conditions is clean.
fn accepts(conditions: &Conditions, served: &[Served]) -> bool {
    check(&samples(conditions, 0..60, &[]), served, BOUNDS).is_clean()
}

#[test]
fn a_healthy_majority_is_well_and_fully_connected() {
    let bridge = cell(3, Reach::Cut, &[(0, 1)]);
    assert_eq!(bridge.healthy_majority(), Some(vec![0, 2]));
    assert_eq!(with(bridge.clone(), 0, Health::Stopped).healthy_majority(), Some(vec![1, 2]));
    assert_eq!(with(bridge, 2, Health::Impaired).healthy_majority(), None);
    assert_eq!(cell(3, Reach::Impaired, &[(0, 1), (0, 2), (1, 2)]).healthy_majority(), None);
    let ring = cell(5, Reach::Cut, &[(0, 2), (0, 3), (1, 3), (1, 4), (2, 4)]);
    assert_eq!(ring.healthy_majority(), None);
    let halves = cell(4, Reach::Cut, &[(0, 2), (0, 3), (1, 2), (1, 3)]);
    assert_eq!(halves.healthy_majority(), None);
}

#[test]
fn any_healthy_majority_may_serve_but_no_other_replicas() {
    let bridge = cell(3, Reach::Impaired, &[(0, 1)]);
    assert!(accepts(&bridge, &calls(&[0, 2], 0..60)));
    assert!(accepts(&bridge, &calls(&[1, 2], 0..60)));
    assert!(!accepts(&bridge, &calls(&[0, 1], 0..60)));
    assert!(!accepts(&bridge, &calls(&[2], 0..60)));
}

#[test]
fn the_followers_of_a_serving_leader_need_not_reach_each_other() {
    let star = cell(5, Reach::Cut, &[(0, 3), (0, 4), (1, 2)]);
    assert!(accepts(&star, &calls(&[0, 1, 2], 0..60)));
}

#[test]
fn nothing_is_due_without_a_healthy_majority() {
    let conditions = with(cell(3, Reach::Cut, &[(0, 1)]), 2, Health::Stopped);
    let report = check(&samples(&conditions, 0..60, &[]), &[], BOUNDS);
    assert!(report.is_clean());
    assert_eq!(report.checked, 0);
}

#[test]
fn service_must_begin_in_time() {
    let cut = cell(3, Reach::Cut, &[(0, 1), (0, 2)]);
    assert!(accepts(&cut, &calls(&[1, 2], 7..60)));
    assert!(!accepts(&cut, &calls(&[1, 2], 8..60)));
    let impaired = cell(3, Reach::Impaired, &[(0, 1), (0, 2)]);
    assert!(accepts(&impaired, &calls(&[1, 2], 22..60)));
    assert!(!accepts(&impaired, &calls(&[1, 2], 23..60)));
}

#[test]
fn service_must_continue_with_writes_and_reads_that_are_answered_soon() {
    let healthy = cell(3, Reach::Good, &[]);
    assert!(!accepts(&healthy, &[calls(&[0, 1, 2], 0..30), calls(&[0, 1, 2], 33..60)].concat()));
    for is_write in [true, false] {
        let mut served = calls(&[0, 1, 2], 0..60);
        served.retain(|call| call.is_write == is_write);
        assert!(!accepts(&healthy, &served));
    }
    let mut slow = calls(&[0, 1, 2], 0..60);
    slow.iter_mut().for_each(|call| call.returned_ms += 3_000);
    assert!(!accepts(&healthy, &slow));
}

#[test]
fn a_change_of_the_conditions_gives_the_cell_time_to_adapt() {
    let healthy = cell(3, Reach::Good, &[]);
    let crashed = with(healthy.clone(), 0, Health::Stopped);
    let samples = [samples(&healthy, 0..30, &[]), samples(&crashed, 30..60, &[])].concat();
    let resumed = |second| [calls(&[0, 1, 2], 0..30), calls(&[1, 2], second..60)].concat();
    assert!(check(&samples, &resumed(37), BOUNDS).is_clean());
    assert!(check(&samples, &resumed(38), BOUNDS).anomalies[0].contains("[2, 3] are a healthy majority"));
}

#[test]
fn nobody_names_a_leader_that_it_cannot_follow_for_long() {
    let may_name = |conditions: &Conditions, seconds, named| {
        let served = calls(&[0, 1, 2, 3, 4], 0..60);
        check(&samples(conditions, seconds, &[named]), &served, BOUNDS).is_clean()
    };
    let minority = cell(5, Reach::Cut, &[(0, 2), (0, 3), (0, 4), (1, 2), (1, 3), (1, 4)]);
    assert!(may_name(&minority, 0..5, (1, 0)));
    assert!(may_name(&minority, 0..60, (3, 2)));
    for named in [(0, 0), (1, 0), (1, 2)] {
        assert!(!may_name(&minority, 0..6, named), "{named:?}");
    }
    let paused = with(cell(3, Reach::Good, &[]), 0, Health::Stopped);
    assert!(may_name(&paused, 0..60, (0, 0)));
    assert!(!may_name(&paused, 0..60, (1, 0)));
    assert!(may_name(&cell(3, Reach::Impaired, &[(0, 1)]), 0..60, (1, 0)));
}
