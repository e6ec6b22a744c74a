//! The output for programs.

use bramah_client::Latencies;
use serde_json::{Value, json};

use super::picture::Picture;
use super::sample::activity;
use crate::command::operate::status::survey::problem_json;

/// The same as the picture.
pub(super) fn as_json(picture: &Picture<'_>) -> Value {
    let Picture { now, before, total, problems, lists, .. } = picture;
    let best = now.best();
    let replicas: Vec<Value> = now
        .replicas
        .iter()
        .map(|replica| {
            let status = replica.status();
            let activity = status.and_then(|status| activity(before, status));
            json!({
                "replica": replica.number,
                "address": replica.address,
                "up": status.is_some(),
                "role": status.map(|status| &status.role),
                "lag": status.map(|_| replica.lag),
                "sync_us": status.and_then(|status| status.sync_us),
                "memory_bytes": status.map(|status| status.memory_bytes),
                "writes_per_second": activity.as_ref().map(|activity| activity.writes_per_second),
                "reads_per_second": activity.as_ref().map(|activity| activity.reads_per_second),
            })
        })
        .collect();
    let problems: Vec<Value> = problems.iter().map(problem_json).collect();
    let callers = lists.found.callers.as_ref();
    let mut json = json!({
        "cell": best.map(|best| &best.cell),
        "leader": now.leader,
        "term": now.leader.map(|_| now.term),
        "nodes": best.map(|best| best.nodes),
        "session_count": best.map(|best| best.sessions),
        "writes": total.map(|total| pace(total.writes_per_second, &total.traffic.writes)),
        "reads": total.map(|total| pace(total.reads_per_second, &total.traffic.reads)),
        "failed_per_second": total.map(|total| total.failed_per_second),
        "replicas": replicas,
        "problems": problems,
        "locks": lists.found.locks,
        "sessions": lists.found.sessions,
        "lists_error": lists.error,
        "busiest": callers.and_then(|found| found.as_ref().ok()),
        "busiest_error": callers.and_then(|found| found.as_ref().err()),
    });
    lists.found.other_locks.report(&mut String::new(), &mut json);
    lists.found.other_sessions.report(&mut String::new(), &mut json);
    json
}

fn pace(rate: f64, latencies: &Latencies) -> Value {
    let microseconds = |part| latencies.quantile(part).map(|latency| latency.as_micros() as u64);
    json!({ "per_second": rate, "p50_us": microseconds(0.5), "p99_us": microseconds(0.99) })
}
