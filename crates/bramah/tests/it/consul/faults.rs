//! Elections, a lost majority and restarts.

use rustix::process::Signal;
use serde_json::json;

use super::ConsulCell;
use crate::support::look_until;

#[test]
fn heartbeats_at_any_replica_keep_a_check_without_a_write() {
    let cell = ConsulCell::start(3, &[]);
    let follower = &cell.apis[cell.cell.wait_for_leader() % 3];
    // After a stall of the machine, the check expires rightly, and the round is repeated.
    let round = || {
        for name in ["beats", "silent"] {
            follower.put(&format!("agent/service/deregister/{name}"), "");
            follower
                .put(
                    "agent/service/register",
                    json!({ "Name": name, "Check": { "TTL": "2s", "Status": "passing" } }),
                )
                .ok();
        }
        let (before, mut beats) = (follower.get("health/service/beats").index(), 0..);
        let beat = || {
            follower.put(&format!("agent/check/pass/service:beats?note={}", beats.next().unwrap()), "").ok();
            follower.get("health/checks/silent").ok()[0]["Status"] == "critical"
        };
        look_until(beat, |has_expired| *has_expired)
            && cell.apis.iter().all(|api| api.get("health/service/beats").index() == before)
    };
    assert!(look_until(round, |is_unchanged| *is_unchanged));
}

#[test]
fn a_query_outlasts_an_election_but_not_the_majority() {
    let mut cell = ConsulCell::start(3, &[]);
    let leader = cell.cell.wait_for_leader() - 1;
    let (own, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let api = cell.apis[own].clone();
    let waiting = api.watch("health/service/web?");
    cell.wait_for_queries(own, 1);
    cell.cell.replicas[leader].signal(Signal::KILL);
    cell.apis[other].put("agent/service/register", json!({ "Name": "web" })).ok();
    assert_eq!(waiting.join().unwrap().ok()[0]["Service"]["ID"], "web");

    // The metrics are cached for a moment.
    cell.wait_for_queries(own, 0);
    let waiting = api.watch("kv/lock?");
    cell.wait_for_queries(own, 1);
    cell.cell.replicas[other].signal(Signal::KILL);
    waiting.join().unwrap().fails(500, "No cluster leader");
    let stale = api.get("catalog/services?stale");
    assert!(
        stale.ok() == json!({ "consul": [], "web": [] }) && stale.head.contains("Knownleader: false"),
        "{stale:?}"
    );

    cell.cell.replicas.clear();
    let _alone = cell.spawn(own);
    assert_eq!(look_until(|| api.get("catalog/services?stale").status, |status| *status != 0), 500);
}
