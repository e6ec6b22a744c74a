//! The lists of the busiest callers, and of what etcd's and Consul's clients hold.

use super::lists::Found;
use super::text::{Line, cell};
use crate::command::helpers::stores::holders::{client, holder, holdings, noun};
use crate::numbers::with_separators;

const CALLERS: usize = 10;

/// A list without rows has no heading either.
fn list(heading: &str, rows: impl Iterator<Item = String>) -> Vec<Line> {
    let mut rows = rows.map(Line::plain).peekable();
    let top = rows.peek().is_some().then(|| [Line::plain(""), Line::heading(heading)]);
    top.into_iter().flatten().chain(rows).collect()
}

pub(super) fn callers(found: &Found) -> Vec<Line> {
    let busiest = match &found.callers {
        Some(Ok(busiest)) => busiest,
        Some(Err(why)) => return list("the busiest callers are not shown", std::iter::once(why.clone())),
        None => return Vec::new(),
    };
    let rows = busiest.callers.iter().take(CALLERS).map(|it| {
        let principal = if it.principal.is_empty() { "anonymous" } else { &it.principal };
        let columns =
            [cell(&with_separators(it.calls), 12), cell(&it.protocol, 8), cell(&it.kind, 14)].join(" ");
        format!("{columns} {principal} at {}", it.address)
    });
    let missing =
        busiest.missing_replicas.iter().map(|replica| format!("the calls at replica {replica} are missing"));
    list("calls/minute protocol kind           caller", missing.chain(rows))
}

pub(super) fn locks(found: &Found) -> Vec<Line> {
    let rows = found.other_locks.shown.iter().flat_map(|(store, locks)| {
        locks.iter().map(|lock| {
            let waiting = lock
                .waiters
                .filter(|count| *count > 0)
                .map(|count| format!(", {count} waiting"))
                .unwrap_or_default();
            format!("{} {}{waiting}: {}", cell(store.name(), 6), lock.name, holder(*store, lock))
        })
    });
    list("locks of etcd and Consul", found.other_locks.remarks().chain(rows))
}

pub(super) fn sessions(found: &Found) -> Vec<Line> {
    let rows = found.other_sessions.shown.iter().flat_map(|(store, sessions)| {
        sessions.iter().map(|it| {
            let who = format!("{} {} {}", noun(*store), it.id, client(it));
            format!("{} holds {}", who.trim_end(), holdings(it, 1))
        })
    });
    list("leases of etcd and sessions of Consul", rows)
}
