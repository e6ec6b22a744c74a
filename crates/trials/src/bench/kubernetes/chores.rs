//! What API servers do periodically. Each function is a thread that runs until the load ends.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use anyhow::Result;

use super::client::{Client, is_compacted};
use super::model::{API_SERVERS, COUNT_INTERVAL, EVENTS_PER_LEASE, Kind, LEASE_REUSE, Object, READS_PER_POD};
use super::run::{RETRY_PAUSE, Run};
use super::watch_cache::WatchCache;

pub(super) const COMPACTION: &str = "compaction";
pub(super) const COUNT: &str = "count";
pub(super) const CACHE_CHECK: &str = "cache check";

/// Both stores compact in the background, so this time after the call counts as part of the compaction.
const COMPACTION_TAIL: Duration = Duration::from_secs(10);

/// Compacts up to the revision of one interval ago.
pub(super) fn compact(run: &Run) -> Result<()> {
    let interval = run.plan.compaction_interval;
    let mark =
        || anyhow::Ok((run.call(0, "read", Client::revision)?, run.ledger().replaced_bytes(), run.now()));
    let mut last = mark()?;
    while run.sleep_until(last.2 + interval) {
        let (revision, bytes, _) = std::mem::replace(&mut last, mark()?);
        run.during(COMPACTION, || {
            let mut is_retry = false;
            run.call(0, COMPACTION, |client| match client.compact(revision) {
                Err(error) if is_compacted(&error) && is_retry => Ok(()),
                Err(error) if is_compacted(&error) => {
                    run.count_error("compaction: the store has already dropped this history".to_owned());
                    Ok(())
                }
                result => result.inspect_err(|_| is_retry = true),
            })?;
            run.compacted_bytes.store(bytes, Relaxed);
            run.sleep_until(run.now() + COMPACTION_TAIL.min(interval / 4));
            Ok(())
        })?;
    }
    Ok(())
}

/// Yields the numbers below `count` in turn, each once in `interval`.
fn turns(run: &Run, count: usize, interval: Duration) -> impl Iterator<Item = usize> {
    let start = run.now();
    let pause = interval / count as u32;
    (0..)
        .take_while(move |turn| run.sleep_until(start + pause / 2 + pause * *turn))
        .map(move |turn| turn as usize % count)
}

/// Counts the events. An API server knows the keys of the other kinds from its caches.
pub(super) fn count(run: &Run) -> Result<()> {
    let count = |client: &mut Client| match run.plan.key_lists {
        true => Kind::ALL.into_iter().try_for_each(|kind| client.list_keys(kind)),
        false => client.count(Kind::Event).map(drop),
    };
    turns(run, API_SERVERS, COUNT_INTERVAL)
        .try_for_each(|api_server| run.during(COUNT, || run.call(api_server, COUNT, count)).map(drop))
}

/// Compares each cache with a list, as Kubernetes does with `DetectCacheInconsistency`.
pub(super) fn check_caches(run: &Run, caches: &[WatchCache<'_>]) -> Result<()> {
    if run.plan.check_interval.is_zero() {
        return Ok(());
    }
    turns(run, caches.len(), run.plan.check_interval)
        .try_for_each(|index| run.during(CACHE_CHECK, || caches[index].check()).map(drop))
}

/// Reads pods before their deletion, one call at a time. Each second, the next API server does that.
pub(super) fn read_pods(run: &Run) -> Result<()> {
    let rate = READS_PER_POD * run.plan.churn;
    let mut key = Vec::new();
    let start = run.now();
    while rate > 0 && run.sleep_until(start) {
        let second = (run.now() - start).as_secs();
        let due = |read: u64| start + Duration::from_secs_f64((read + 1) as f64 / rate as f64);
        run.call(second as usize % API_SERVERS, "read", |client| {
            (second * rate..(second + 1) * rate).take_while(|read| run.sleep_until(due(*read))).try_for_each(
                |read| {
                    Object { kind: Kind::Pod, number: read / READS_PER_POD }.key(&mut key);
                    client.get(&key).map(drop)
                },
            )
        })?;
    }
    Ok(())
}

pub(super) fn grant_event_lease(run: &Run) -> Result<()> {
    run.call(0, "grant", Client::grant_event_lease).map(|lease| run.event_lease.store(lease, Relaxed))
}

pub(super) fn rotate_event_leases(run: &Run) -> Result<()> {
    let mut granted = run.now();
    let mut earlier_events = 0;
    while run.sleep_until(run.now() + RETRY_PAUSE) {
        let events = run.ledger().writes[Kind::Event as usize];
        if events >= earlier_events + EVENTS_PER_LEASE || run.now() > granted + LEASE_REUSE {
            grant_event_lease(run)?;
            (granted, earlier_events) = (run.now(), events);
        }
    }
    Ok(())
}
