//! Whole storms, from outside, with every assertion of openraft's on: short, because those are slow.

use std::process::Command;
use std::thread;

/// Whether `cargo xtask test --full` runs.
fn is_full() -> bool {
    std::env::var_os("BRAMAH_FULL_TESTS").is_some()
}

fn storm(seed: u64, more: &[&str]) -> serde_json::Value {
    let output = Command::new(env!("CARGO_BIN_EXE_bramah-storm"))
        .args(["--json", "--seed", &seed.to_string()])
        .args(more)
        .output()
        .expect("the simulator starts");
    let said = String::from_utf8_lossy(&output.stdout);
    let report = said.lines().last().and_then(|line| serde_json::from_str(line).ok());
    report.unwrap_or_else(|| panic!("seed {seed}: {said}{}", String::from_utf8_lossy(&output.stderr)))
}

fn anomalies(report: &serde_json::Value) -> Vec<&str> {
    report["anomalies"].as_array().into_iter().flatten().filter_map(|text| text.as_str()).collect()
}

/// One seed is one storm: the same packets in the same order at the same instants, whether or not another storm competes
/// for the processor.
#[test]
fn one_seed_twice_is_one_storm() {
    let run = |seed| {
        let mut report = storm(seed, &["--seconds", "6"]);
        report["took_ms"] = serde_json::Value::Null;
        report
    };
    let together = thread::scope(|scope| {
        let storms = [1, 2].map(|seed| scope.spawn(move || run(seed)));
        let reports = storms.map(thread::ScopedJoinHandle::join);
        reports.map(|report| report.expect("no panic"))
    });
    assert_eq!(together, [run(1), run(2)]);
}

/// Guarantees G-1, G-2, G-9, V-1 to V-4: nothing that clients are told contradicts itself, and all replicas are equal
/// at the end.
#[test]
fn short_storms_of_all_faults_find_nothing() {
    for seed in 101..=102 {
        let report = storm(seed, &["--seconds", "8", "--faults", "all"]);
        assert!(anomalies(&report).is_empty(), "cargo xtask storm --seed {seed}: {:?}", anomalies(&report));
        assert!(report["operations"].as_u64() > Some(100), "{report}");
    }
}

/// A cell without faults serves everybody, and nobody is told anything but answers.
#[test]
fn a_calm_cell_answers_everything() {
    let report = storm(7, &["--seconds", "5", "--faults", "none"]);
    assert!(anomalies(&report).is_empty(), "{:?}", anomalies(&report));
    assert_eq!(report["outcomes"]["unknown"], 0);
    assert_eq!(report["outcomes"]["not_done"], 0);
}

/// The whole chain, from a wrong line of code to an anomaly, on one bug that always shows.
#[test]
fn a_planted_bug_is_found() {
    let found = (1..=20).any(|seed| {
        let report = storm(seed, &["--seconds", "6", "--bug", "skipped-entry"]);
        !anomalies(&report).is_empty()
    });
    assert!(found, "twenty seeds of a cell that skips entries found nothing");
}

/// Guarantees G-11, L-5: bugs that only certain clients reveal, which therefore come when the faults are over.
#[test]
fn bugs_that_a_trial_reveals_are_found() {
    if !is_full() {
        return println!("LEFT OUT: it is slow, and needs --full");
    }
    for (bug, shown) in
        [("outcomes-unbounded", "answers were lost"), ("lock-delay-ignored", "despite a lock-delay")]
    {
        let found = (1..=20).any(|seed| {
            let report = storm(seed, &["--seconds", "6", "--bug", bug]);
            anomalies(&report).iter().any(|anomaly| anomaly.contains(shown))
        });
        assert!(found, "twenty seeds did not find {bug}");
    }
}

/// Guarantees V-1 to V-4: the clients of the keyspace notice when one of them is broken.
#[test]
fn bugs_of_the_keyspace_are_found() {
    if !is_full() {
        return println!("LEFT OUT: it is slow, and needs --full");
    }
    for (bug, shown) in [
        ("stale-read", "the revision fell"),
        ("keyspace-call-repeated", "was done twice"),
        ("progress-before-events", "was told of progress"),
        ("renewal-ignored", "the keyspace's lease"),
    ] {
        let found = (1..=20).any(|seed| {
            let report = storm(seed, &["--seconds", "10", "--bug", bug]);
            anomalies(&report).iter().any(|anomaly| anomaly.contains(shown))
        });
        assert!(found, "twenty seeds did not find {bug}");
    }
}

/// Guarantees U-1 to U-4.
#[test]
fn clients_of_consul_run_through_elections() {
    let report = storm(2, &["--seconds", "8", "--far-apart", "0", "--faults", "consul clients,partition"]);
    assert!(anomalies(&report).is_empty(), "{:?}", anomalies(&report));
    assert!(report["faults"]["consul clients"].as_u64() > Some(0), "{report}");
    for kind in ["swaps", "transactions", "locks", "renewals", "queries", "waiters", "heartbeats", "hosts"] {
        assert!(report["faults"][format!("Consul {kind}")].as_u64() > Some(0), "no {kind}: {report}");
    }
}

/// Guarantee U-3.
#[test]
fn no_index_of_consul_falls_in_a_restore() {
    if !is_full() {
        return println!("LEFT OUT: it is slow, and needs --full");
    }
    let report = storm(1, &[&SHORT_AND_NEAR[..], &["--faults", "consul clients,restored cell"]].concat());
    assert!(anomalies(&report).is_empty(), "{:?}", anomalies(&report));
    assert!(report["faults"]["Consul queries"].as_u64() > Some(0), "{report}");
}

/// Guarantees U-1 to U-3: the clients of Consul's API notice when one of them is broken.
#[test]
fn bugs_of_consul_are_found() {
    if !is_full() {
        return println!("LEFT OUT: it is slow, and needs --full");
    }
    for (bug, shown) in [
        ("consul-lock-stolen", "two holders"),
        ("consul-index-falls", "the index fell"),
        ("consul-waiter-sleeps", "slept on"),
        ("consul-call-repeated", "was done twice"),
    ] {
        let found = (1..=20).any(|seed| {
            let report = storm(seed, &["--seconds", "10", "--bug", bug]);
            anomalies(&report).iter().any(|anomaly| anomaly.contains(shown))
        });
        assert!(found, "twenty seeds did not find {bug}");
    }
}

/// Guarantees C-1 to C-3: the clients that cache notice a stale read.
#[test]
fn bugs_of_caches_are_found() {
    if !is_full() {
        return println!("LEFT OUT: it is slow, and needs --full");
    }
    for bug in ["invalidation-not-awaited", "caches-forgotten"] {
        let found = (1..=20).any(|seed| {
            let report =
                storm(seed, &["--seconds", "8", "--replicas", "3", "--far-apart", "0", "--bug", bug]);
            anomalies(&report).iter().any(|anomaly| anomaly.starts_with("/cached/"))
        });
        assert!(found, "twenty seeds did not find {bug}");
    }
}

/// The checks during lasting faults notice a cell that has a healthy majority and does not serve.
#[test]
fn a_bug_that_stops_a_healthy_majority_is_found() {
    let options = ["--seconds", "1", "--replicas", "3", "--far-apart", "0", "--bug", "vote-waits-for-lookup"];
    let found = (1..=20).any(|seed| {
        anomalies(&storm(seed, &options)).iter().any(|anomaly| anomaly.contains("are a healthy majority"))
    });
    assert!(found, "twenty seeds did not find a vote that waits for a look-up");
}

/// Guarantee G-2.
#[test]
fn a_read_that_a_minority_confirms_is_found() {
    let report = storm(1, &["--seconds", "1", "--far-apart", "0", "--bug", "minority-confirms-read"]);
    assert!(anomalies(&report).iter().any(|anomaly| anomaly.contains("read at index")), "{report}");
}

/// Guarantee G-4.
#[test]
fn an_emptied_founder_splits_no_cell_unless_it_votes_with_a_part_of_the_log() {
    let run = |seed, option, value| storm(seed, &[&SHORT_AND_NEAR[..], &[option, value]].concat());
    let is_split = |seed: &u64| {
        let report = run(*seed, "--bug", "partial-log-votes");
        anomalies(&report).iter().any(|anomaly| anomaly.contains("increments of"))
    };
    let seed = (6..26).find(is_split).expect("twenty seeds did not find a lost increment");
    let report = run(seed, "--faults", "grown cell");
    assert!(anomalies(&report).is_empty(), "seed {seed}: {:?}", anomalies(&report));
    assert!(report["faults"]["grown cell"].as_u64() > Some(0), "{report}");
}

/// Guarantee G-18. With these seeds the leader dies when the vote has moved, and the dead member is still there.
#[test]
fn the_next_leader_removes_the_member_that_a_spare_has_replaced() {
    for seed in [3, 4] {
        let report = storm(seed, &["--seconds", "3", "--faults", "voter lost for good"]);
        assert!(anomalies(&report).is_empty(), "seed {seed}: {:?}", anomalies(&report));
    }
}

/// Guarantee C-3.
#[test]
fn no_cached_read_is_stale_after_a_fail_over_in_any_phase_of_an_invalidation() {
    let phases = ["as caches are told", "before caches answer", "before the commit", "after the commit"];
    let mut missing = phases.map(|phase| format!("fail-over {phase}")).to_vec();
    let options = ["--seconds", "20", "--replicas", "3", "--far-apart", "0"];
    for seed in 1..=20 {
        let report = storm(seed, &[&options[..], &["--faults", "interrupted invalidation"]].concat());
        assert!(anomalies(&report).is_empty(), "seed {seed}: {:?}", anomalies(&report));
        assert!(report["cache_hits"].as_u64() > Some(0), "{report}");
        missing.retain(|phase| report["faults"][phase].is_null());
        if missing.is_empty() {
            return;
        }
    }
    panic!("twenty seeds had no {missing:?}");
}

/// Guarantees C-1, C-3: under the same leader, and under a new one.
#[test]
fn a_silent_cache_delays_only_the_writes_to_its_subtree() {
    let report =
        storm(1, &["--seconds", "5", "--replicas", "3", "--far-apart", "0", "--faults", "silent cache"]);
    assert!(anomalies(&report).is_empty(), "{:?}", anomalies(&report));
    assert_eq!(report["faults"]["silent cache"], 2, "{report}");
}

const SHORT_AND_NEAR: [&str; 4] = ["--seconds", "3", "--far-apart", "0"];

#[test]
fn several_cells_keep_mirrors_and_counters_exact() {
    let report = storm(1, &[&SHORT_AND_NEAR[..], &["--faults", "cells"]].concat());
    assert!(anomalies(&report).is_empty(), "{:?}", anomalies(&report));
    assert!(report["faults"]["mount changes"].as_u64() > Some(1), "{report}");
    assert!(report["faults"]["mirrored transactions"].as_u64() > Some(26), "{report}");
    assert!(report["faults"]["switches"].as_u64() > Some(0), "{report}");
}

/// Guarantees I-3 to I-5, L-11 and M-4.
#[test]
fn clients_run_through_all_incidents_of_two_regions() {
    let report = storm(1, &[&SHORT_AND_NEAR[..], &["--faults", "regions"]].concat());
    // This seed also rolls back to a moment at which a client held a lock.
    assert!(anomalies(&report).is_empty(), "{:?}", anomalies(&report));
    for fault in [
        "planned switch",
        "lost region",
        "restored source",
        "restored standby",
        "rolled-back source",
        "rolled-back standby",
        "rolled-back switch",
    ] {
        assert_eq!(report["faults"][fault], 1, "{fault}: {report}");
    }
}

/// Guarantee V-6.
#[test]
fn clients_run_through_the_switches_of_a_move_from_etcd() {
    let report = storm(1, &[&SHORT_AND_NEAR[..], &["--faults", "move"]].concat());
    assert!(anomalies(&report).is_empty(), "{:?}", anomalies(&report));
    assert!(report["faults"]["switches"].as_u64() > Some(2), "{report}");
}

#[test]
fn a_grant_that_a_switch_has_overtaken_may_be_repeated_before_it_is_answered() {
    if !is_full() {
        return println!("LEFT OUT: it is slow, and needs --full");
    }
    let report = storm(262, &["--faults", "move"]);
    assert!(anomalies(&report).is_empty(), "{:?}", anomalies(&report));
}

#[test]
fn a_switch_between_distant_cells_completes() {
    if !is_full() {
        return println!("LEFT OUT: it is slow, and needs --full");
    }
    let report = storm(344, &["--faults", "move"]);
    assert!(anomalies(&report).is_empty(), "{:?}", anomalies(&report));
}

#[test]
fn a_call_that_reaches_etcd_after_its_switch_was_given_up_does_not_end_the_move() {
    if !is_full() {
        return println!("LEFT OUT: it is slow, and needs --full");
    }
    let report = storm(801, &["--faults", "move"]);
    assert!(anomalies(&report).is_empty(), "{:?}", anomalies(&report));
}

#[test]
fn a_handle_whose_number_a_rollback_gives_out_again_loses_its_lock() {
    if !is_full() {
        return println!("LEFT OUT: it is slow, and needs --full");
    }
    let report = storm(27, &["--faults", "regions"]);
    assert!(anomalies(&report).is_empty(), "{:?}", anomalies(&report));
}

#[test]
fn bugs_between_cells_are_found() {
    if !is_full() {
        return println!("LEFT OUT: it is slow, and needs --full");
    }
    for (bug, shown) in [
        ("mirror-step-torn", "differs from its source"),
        ("foreign-path-accepted", "exists in several cells"),
        ("dead-cell-blocks", "did not reach revision"),
        ("switch-ends-early", "went back"),
        ("promotion-keeps-numbers", "went back"),
        ("promotion-grants-locks", "two holders"),
        ("restart-waits-long", "still wait for a dead mirror"),
        ("restore-resumes-mirrors", "did not stop"),
        ("take-over-keeps-instances", "refuses the new holder"),
        ("abandoned-cell-serves", "both sides accept writes"),
    ] {
        let found = (5..25).any(|seed| {
            let report = storm(seed, &[&SHORT_AND_NEAR[..], &["--bug", bug]].concat());
            anomalies(&report).iter().any(|anomaly| anomaly.contains(shown))
        });
        assert!(found, "twenty seeds did not find {bug}");
    }
}

/// Guarantee E-3. `cargo xtask test --full` runs each disaster without a bug.
#[test]
fn a_refilled_cell_that_hides_its_history_is_found() {
    let options = ["--seconds", "1", "--replicas", "3", "--far-apart", "0", "--bug", "history-not-reported"];
    let report = storm(1, &options);
    assert!(anomalies(&report).iter().any(|anomaly| anomaly.contains("reported no gap")), "{report}");
}
