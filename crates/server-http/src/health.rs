//! `/livez` and `/readyz`, in the format of the API server of Kubernetes.
//!
//! A replica is live unless it has to be started again. It is ready if it can serve linearizable reads.

use std::fmt::Write;
use std::time::Duration;

use bramah_cell::internal::serving;
use bramah_cell::{Cell, Outage};
use bramah_server_front::calls::Front;
use bramah_server_front::reports::warnings::move_status::dead_copy;
use http::StatusCode;
use http::request::Parts;
use tokio::time::Instant;

use crate::response::{Response, text};

/// How long the thread of consensus may run no task. It has one every second.
const ACTIVE_WITHIN: Duration = Duration::from_secs(10);

/// How long a read may wait for the leader: less than the second after which a probe of Kubernetes gives up.
const READ_LIMIT: Duration = Duration::from_millis(800);

const READ: &str = "linearizable-read";

/// A question about the replica, and what is wrong, if anything.
struct Check {
    name: &'static str,
    problem: Option<String>,
}

pub(crate) fn live(front: &Front, head: &Parts, only: Option<&str>) -> Response {
    report("livez", head, only, live_checks(&front.cell))
}

pub(crate) async fn ready(front: &Front, head: &Parts, only: Option<&str>) -> Response {
    let mut checks = live_checks(&front.cell);
    let stops = *front.stop.borrow() || front.cell.is_stopping();
    checks.push(Check { name: "shutdown", problem: stops.then(|| "the replica is stopping".to_owned()) });
    checks.push(Check { name: "membership", problem: front.cell.absence() });
    let is_corrupt = front.cell.read(|state| state.keyspace().alarms().any(|alarm| alarm.is_corruption));
    checks.push(Check {
        name: "data-corruption",
        problem: is_corrupt
            .then(|| "the CORRUPT alarm is raised".to_owned())
            .or_else(|| front.cell.read(dead_copy)),
    });
    let needs_read =
        only.is_none_or(|only| own_name(only) == READ) && !excluded(head).any(|name| own_name(name) == READ);
    let problem = match front.outage().filter(Outage::is_stall) {
        _ if !needs_read => None,
        Some(stall) => Some(stall.to_string()),
        None => front.cell.read_barrier(Instant::now() + read_limit(&front.cell)).await.err().map(|error| {
            serving(&front.cell)
                .hindrance
                .map_or_else(|| error.to_string(), |cause| format!("{cause}; {error}"))
        }),
    };
    checks.push(Check { name: READ, problem });
    report("readyz", head, only, checks)
}

/// A follower may wait for an earlier confirmation and then for its own, each of which takes two round trips.
fn read_limit(cell: &Cell) -> Duration {
    READ_LIMIT.max(5 * cell.links().iter().filter_map(|link| link.round_trip).max().unwrap_or_default())
}

fn live_checks(cell: &Cell) -> Vec<Check> {
    vec![
        Check { name: "replica", problem: cell.ended() },
        Check { name: "consensus", problem: blocked(cell.last_active()) },
    ]
}

/// `idle` is the time since the thread of consensus ran its last task.
fn blocked(idle: Duration) -> Option<String> {
    let seconds = idle.as_secs();
    (idle > ACTIVE_WITHIN)
        .then(|| format!("its thread has been blocked for {seconds} s; restart the replica"))
}

/// The check that has this name here or in etcd.
fn own_name(name: &str) -> &str {
    match name {
        "linearizable_read" => READ,
        "serializable_read" => "consensus",
        "non_learner" => "membership",
        "data_corruption" => "data-corruption",
        name => name,
    }
}

pub(crate) fn query(head: &Parts) -> impl Iterator<Item = &str> {
    head.uri.query().unwrap_or_default().split('&')
}

pub(crate) fn excluded(head: &Parts) -> impl Iterator<Item = &str> {
    query(head).filter_map(|part| part.strip_prefix("exclude="))
}

/// Lists the checks if one failed, or if the query has `verbose`. `exclude=NAME` leaves a check out of the result.
fn report(endpoint: &str, head: &Parts, only: Option<&str>, mut checks: Vec<Check>) -> Response {
    checks.retain(|check| only.is_none_or(|only| own_name(only) == check.name));
    if checks.is_empty() {
        return text(
            StatusCode::NOT_FOUND,
            format!("there is no such check; /{endpoint}?verbose lists them\n"),
        );
    }
    let mut list = String::new();
    let mut passed = true;
    for Check { name, problem } in &checks {
        // Writing to a string cannot fail.
        let _ = match problem {
            _ if excluded(head).any(|excluded| own_name(excluded) == *name) => {
                writeln!(list, "[+]{name} excluded: ok")
            }
            None => writeln!(list, "[+]{name} ok"),
            Some(problem) => {
                passed = false;
                writeln!(list, "[-]{name} failed: {}", problem.replace('\n', " "))
            }
        };
    }
    for unknown in excluded(head) {
        if !checks.iter().any(|check| check.name == own_name(unknown)) {
            let _ = writeln!(list, "warn: there is no check {unknown:?} to exclude");
        }
    }
    let verbose = query(head).any(|part| part == "verbose" || part.starts_with("verbose="));
    match (passed, verbose) {
        (true, false) => text(StatusCode::OK, "ok"),
        (true, true) => text(StatusCode::OK, format!("{list}{endpoint} check passed\n")),
        (false, _) => text(StatusCode::SERVICE_UNAVAILABLE, format!("{list}{endpoint} check failed\n")),
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    async fn told(uri: &str, problem: Option<&str>) -> (u16, String) {
        let (head, ()) = http::Request::get(uri).body(()).expect("a good address").into_parts();
        let checks = vec![
            Check { name: "replica", problem: None },
            Check { name: "reads", problem: problem.map(str::to_owned) },
        ];
        let (head, body) = report("readyz", &head, None, checks).into_parts();
        let body = body.collect().await.expect("a short text").to_bytes();
        (head.status.as_u16(), String::from_utf8(body.to_vec()).expect("text"))
    }

    #[test]
    fn a_blocked_thread_is_noticed_after_a_while() {
        assert_eq!(blocked(ACTIVE_WITHIN), None);
        assert!(blocked(Duration::from_secs(11)).is_some_and(|problem| problem.contains("blocked for 11 s")));
    }

    #[tokio::test]
    async fn each_check_has_its_line() {
        assert_eq!(told("/readyz", None).await, (200, "ok".to_owned()));
        let all = "[+]replica ok\n[+]reads ok\nreadyz check passed\n".to_owned();
        assert_eq!(told("/readyz?verbose", None).await, (200, all));
        let failed = "[+]replica ok\n[-]reads failed: no leader\nreadyz check failed\n".to_owned();
        assert_eq!(told("/readyz", Some("no\nleader")).await, (503, failed));
        assert_eq!(told("/readyz?exclude=reads", Some("no leader")).await, (200, "ok".to_owned()));
        let (code, text) = told("/readyz?exclude=writes&verbose", None).await;
        assert!(code == 200 && text.contains("no check \"writes\""), "{text}");
    }
}
