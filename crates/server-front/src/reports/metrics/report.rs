//! Writes all metrics of a replica. `docs/monitoring.md` describes them.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bramah_cell::{Counts, LinkStatus, Status};
use bramah_metrics::{Kind, MetricsText};
use bramah_wire::v1::Warning;

use super::text::Metrics;
use super::{Sources, etcd_names, keyspace_status};
use crate::reports::process;
use crate::reports::warnings::TOPICS;
use crate::reports::warnings::mirror_status::Now;
use crate::reports::warnings::quotas::nearly_full;

/// The text format of Prometheus.
pub fn write(sources: &Sources<'_>) -> String {
    let status = sources.cell.status();
    let counts = sources.cell.counts();
    let mut text = MetricsText::new("bramah_");
    write_replica(&mut text, &status);
    write_warnings(&mut text, sources.warnings);
    write_backups(&mut text, sources, &status);
    write_consensus(&mut text, &status, &counts, sources.cell.leader_priority());
    write_links(&mut text, &sources.cell.links());
    write_spares(&mut text, sources.cell);
    write_disk(&mut text, &status, &counts);
    write_contents(&mut text, &status, &counts);
    write_keyspace(&mut text, sources);
    write_consul(&mut text, sources);
    write_quotas(&mut text, sources);
    write_mounts(&mut text, sources);
    let now = Now { of_day_ms: sources.now_ms, of_cell_ms: sources.cell.estimated_time_ms() };
    super::mirrors::write(&mut text, &sources.cell.view(), now);
    super::moving::write(&mut text, &sources.cell.view());
    write_clients(&mut text, sources, &counts);
    write_caches(&mut text, &counts);
    write_limits(&mut text, sources);
    write_credentials(&mut text, sources.credential_ends);
    sources.requests.write(&mut text);
    text.finish() + &etcd_names::write(sources, &status, &counts)
}

fn write_quotas(text: &mut MetricsText, sources: &Sources<'_>) {
    let count = nearly_full(&sources.cell.view()).count();
    text.gauge("quotas_nearly_full", "Number of quotas in all stores of which 90 % or more is used")
        .set(count);
}

fn write_consul(text: &mut MetricsText, sources: &Sources<'_>) {
    let table = sources
        .cell
        .read(|state| bramah_machine::internal::consul::table(state).cloned())
        .unwrap_or_default();
    text.gauge("consul_keys", "Number of keys in Consul's API").set(table.keys.count());
    text.gauge("consul_sessions", "Number of sessions in Consul's API").set(table.sessions.count());
    text.gauge("consul_locks", "Number of Consul's keys that a session holds").set(table.keys.held().len());
    text.gauge("consul_bytes", "Size of Consul's keys, sessions and check definitions").set(table.bytes());
    text.gauge("consul_blocking_queries", "Number of blocking queries that wait at this replica")
        .set(sources.requests.blocking_queries.load(Relaxed));
}

fn write_limits(text: &mut MetricsText, sources: &Sources<'_>) {
    let (limit, used, evictions) = sources.memory.figures();
    text.gauge("client_memory_bytes", "Memory held on behalf of clients").set(used);
    text.gauge("client_memory_limit_bytes", "Limit on the memory held on behalf of clients").set(limit);
    text.counter("client_evictions_total", "Number of connections closed to free client memory")
        .set(evictions);
    text.counter(
        "throttled_seconds_total",
        "Time for which snapshots throttled writes near the memory limit",
    )
    .set(sources.cell.throttled_time().as_secs_f64());
    let help = "Expiry time of the certificate, or of the newest CA certificate, in each file";
    let mut expiry = text.gauge("certificate_expiry_timestamp_seconds", help);
    for (file, end) in sources.certificate_ends {
        expiry.sample(&[("file", file)], end);
    }
}

fn write_credentials(text: &mut MetricsText, ends: &[u64]) {
    text.gauge(
        "client_credentials_expiring",
        "Number of principals that use a token or certificate which expires soon",
    )
    .set(ends.len());
    let earliest =
        text.gauge("client_credential_expiry_timestamp_seconds", "Earliest expiry time of those credentials");
    if let Some(end) = ends.first() {
        earliest.set(*end);
    }
}

fn write_replica(text: &mut MetricsText, status: &Status) {
    let replica = status.replica.to_string();
    let labels = [("cell", &*status.cell), ("replica", &replica), ("version", env!("CARGO_PKG_VERSION"))];
    text.gauge("build_info", "Always 1. The labels identify the replica and its binary version")
        .sample(&labels, 1);
    let trouble = u8::from(!status.trouble.is_empty());
    text.gauge("trouble", "1 if the replica has a problem, which `bramah status` describes").set(trouble);
    text.gauge("cell_version", "Current cell version").set(status.version);
    text.gauge("supported_version", "Newest cell version that the binary supports")
        .set(status.newest_version);
    text.gauge("uptime_seconds", "Time since the replica started").set(status.uptime.as_secs_f64());
    let cpu = process::cpu_time().as_secs_f64();
    text.counter("process_cpu_seconds_total", "CPU time used by the process").set(cpu);
    let memory = process::resident_bytes();
    text.gauge("process_resident_memory_bytes", "Resident memory of the process in bytes").set(memory);
}

fn write_warnings(text: &mut MetricsText, warnings: &[Warning]) {
    let mut by_topic = text.gauge("warnings", "Number of warnings by topic, as shown by `bramah status`");
    for topic in TOPICS {
        let count = warnings.iter().filter(|warning| warning.about == topic).count();
        by_topic.sample(&[("about", topic)], count);
    }
}

/// A replica without `backup.to` has no samples.
fn write_backups(text: &mut MetricsText, sources: &Sources<'_>, status: &Status) {
    let backups = sources.backups.as_ref();
    let mut seconds = |name, help, value_ms: Option<u64>| {
        let gauge = text.gauge(name, help);
        if let Some(value_ms) = value_ms {
            gauge.set(value_ms as f64 / 1_000.0);
        }
    };
    seconds("backup_interval_seconds", "Interval between scheduled backups", backups.map(|it| it.every_ms));
    let age_ms = backups.map(|backups| backups.age_ms.unwrap_or(status.uptime.as_millis() as u64));
    seconds(
        "backup_age_seconds",
        "Age of the newest scheduled backup, or the uptime if there is none",
        age_ms,
    );
    let lag_ms = backups.and_then(|it| it.archive_lag_ms);
    seconds("archive_lag_seconds", "Archive lag: all changes older than this are in the log archive", lag_ms);
    let reach_ms = sources.short_reach.map(|reach| reach.as_millis() as u64);
    seconds(
        "restore_reach_seconds",
        "How far back a restore reaches, while old backups give way to the data",
        reach_ms,
    );
}

fn write_consensus(text: &mut MetricsText, status: &Status, counts: &Counts, priority: u8) {
    let leadership = &status.leadership;
    let voters = status.members.iter().filter(|(_, _, votes)| *votes).count();
    text.gauge("raft_term", "Latest Raft term known to the replica").set(leadership.term);
    text.gauge("raft_has_leader", "1 if the replica knows of a leader")
        .set(u64::from(leadership.leader.is_some()));
    text.gauge("raft_is_leader", "1 if the replica is the leader").set(u64::from(leadership.here));
    text.counter("raft_leader_changes_total", "Number of leader changes seen by the replica")
        .set(leadership.elections);
    text.gauge("raft_leader_priority", "Leader priority of the replica; 0 for an arbiter").set(priority);
    text.gauge("raft_members", "Number of cell members").set(status.members.len());
    text.gauge("raft_voters", "Number of voting members").set(voters);
    text.gauge("raft_log_index", "Index of the last log entry").set(status.last_log_index);
    text.gauge("raft_committed_index", "Index of the last committed entry").set(status.committed_index);
    text.gauge("raft_applied_index", "Index of the last applied entry").set(status.applied_index);
    text.gauge("raft_commit_lag_entries", "Number of log entries not yet known to be committed")
        .set(status.last_log_index.saturating_sub(status.committed_index));
    text.gauge("raft_apply_lag_entries", "Number of committed entries not yet applied")
        .set(status.committed_index.saturating_sub(status.applied_index));
    text.gauge("snapshot_index", "Index of the last entry in the snapshot").set(status.snapshot_index);
    text.counter("repairs_total", "Number of repairs of the data folder, across restarts")
        .set(counts.repairs);
    text.counter("snapshots_total", "Number of snapshots written or received").set(counts.snapshots);
}

fn write_spares(text: &mut MetricsText, cell: &bramah_cell::Cell) {
    use bramah_machine::internal::{roster, spares};
    text.gauge("spares", "Number of spares of the cell").set(cell.read(spares).len());
    text.counter("replacements_total", "Number of voters that spares have replaced")
        .set(cell.read(roster).replacements);
    let suspended = bramah_cell::internal::suspension(cell).unwrap_or_default();
    text.gauge("spares_suspended_seconds", "Time until spares may take over again")
        .set(suspended.as_secs_f64());
}

fn write_links(text: &mut MetricsText, links: &[LinkStatus]) {
    let mut per_peer = |name, kind, help, value: fn(&LinkStatus) -> Option<f64>| {
        let mut metric = text.metric(name, kind, help);
        for link in links {
            if let Some(value) = value(link) {
                metric.sample(&[("peer", &link.replica.to_string())], value);
            }
        }
    };
    let help = "1 if the link to this member is up";
    per_peer("peer_link_up", Kind::Gauge, help, |link| Some(f64::from(link.problem.is_none())));
    let help = "Number of times the link to this member has come up";
    per_peer("peer_connects_total", Kind::Counter, help, |link| Some(link.connects as f64));
    // A link that is down has no round-trip time, and its last one would look healthy in a chart.
    let help = "Mean round-trip time to this member over the last few seconds";
    per_peer("peer_round_trip_seconds", Kind::Gauge, help, |link| {
        link.round_trip.filter(|_| link.problem.is_none()).map(|time| time.as_secs_f64())
    });
    let help = "Maximum round-trip time to this member in the last minute";
    per_peer("peer_round_trip_max_seconds", Kind::Gauge, help, |link| {
        link.problem.is_none().then_some(link.slowest_round_trip.as_secs_f64())
    });
    let help = "Share of the recent round trips to this member that stalled, as after a lost packet";
    per_peer("peer_stall_ratio", Kind::Gauge, help, |link| Some(f64::from(link.stall_percent) / 100.0));
}

fn write_disk(text: &mut MetricsText, status: &Status, counts: &Counts) {
    text.metric("disk_sync_duration_seconds", Kind::Histogram, "Time to write and sync log entries")
        .durations(&[], &counts.sync_times);
    text.counter("disk_written_bytes_total", "Bytes written to the log").set(counts.log.written_bytes);
    text.gauge("disk_queue_bytes", "Log bytes waiting to be written to disk").set(counts.log_bytes_waiting);
    text.gauge("disk_free_bytes", "Free space on the data disk").set(status.disk_free_bytes);
    text.gauge("log_size_bytes", "Size of the log on disk").set(status.log_bytes);
    text.gauge("snapshot_size_bytes", "Size of the newest snapshot").set(status.snapshot_bytes);
}

fn write_contents(text: &mut MetricsText, status: &Status, counts: &Counts) {
    text.gauge("revision", "Current revision of the tree").set(status.revision);
    text.gauge("nodes", "Number of directories, files and counters").set(status.nodes);
    text.gauge("sessions", "Number of sessions in the cell").set(status.sessions);
    text.gauge("handles", "Number of open handles in all sessions").set(counts.handles);
    text.gauge("locks", "Number of locks that are held, waited for, or in their lock-delay")
        .set(counts.locks);
    text.gauge("lock_waiters", "Number of handles waiting for a lock").set(counts.lock_waiters);
}

fn write_mounts(text: &mut MetricsText, sources: &Sources<'_>) {
    let map = sources.cell.read(|state| state.cell_map().clone());
    let mut mounts = text.gauge("mounts", "Number of mounts in which the cell takes part, by state");
    for state in bramah_machine::MountState::ALL {
        mounts.sample(&[("state", state.name())], map.mounts.iter().filter(|it| it.state == state).count());
    }
}

fn write_keyspace(text: &mut MetricsText, sources: &Sources<'_>) {
    let keyspace = keyspace_status(&sources.cell.view());
    text.gauge("keyspace_revision", "Current revision of the etcd keyspace").set(keyspace.revision);
    text.gauge(
        "keyspace_compacted_revision",
        "Oldest readable keyspace revision, or 0 if nothing was compacted",
    )
    .set(keyspace.compacted);
    text.gauge("keyspace_keys", "Number of keys in the keyspace").set(keyspace.keys);
    text.gauge("keyspace_size_bytes", "Size of the keys, their history and the leases").set(keyspace.bytes);
    text.gauge("keyspace_history_bytes", "Part of the keyspace size that compaction can free")
        .set(keyspace.history_bytes);
    text.gauge("keyspace_quota_bytes", "Keyspace quota in bytes").set(keyspace.quota_bytes);
    text.gauge("keyspace_leases", "Number of leases in the keyspace").set(keyspace.leases);
    text.gauge("keyspace_watches", "Number of keyspace watches on this replica")
        .set(sources.keyspace_watches);
}

fn write_caches(text: &mut MetricsText, counts: &Counts) {
    let caches = &counts.caches;
    text.gauge("cache_sessions", "Number of sessions that have declared subtrees to cache")
        .set(counts.caching_sessions);
    text.gauge("cache_paths", "Number of paths that clients may have cached, as tracked by the leader")
        .set(caches.paths);
    text.gauge("cache_held_requests", "Number of requests waiting for cache invalidation on the leader")
        .set(caches.held_requests);
    text.counter("cache_invalidations_total", "Number of path invalidations sent to caches")
        .set(caches.invalidations);
    text.counter("cache_leases_awaited_total", "Number of caches that did not respond within their lease")
        .set(caches.leases_awaited);
}

fn write_clients(text: &mut MetricsText, sources: &Sources<'_>, counts: &Counts) {
    let load = |count: &AtomicU64| count.load(Relaxed);
    let traffic = sources.traffic;
    let watches = &counts.watches;
    text.counter(
        "lease_renewals_total",
        "Number of lease renewal batches on the leader, each for any number of sessions",
    )
    .set(counts.lease_renewals);
    text.gauge("client_connections", "Number of client connections").set(load(&traffic.connections));
    text.gauge("client_connections_max", "Maximum number of client connections").set(sources.max_connections);
    text.counter(
        "http1_connections_refused_total",
        "Number of HTTP/1.1 connections refused because there were too many",
    )
    .set(load(&traffic.http1_refused));
    text.counter("client_received_bytes_total", "Bytes received from clients")
        .set(load(&traffic.received_bytes));
    text.counter("client_sent_bytes_total", "Bytes sent to clients").set(load(&traffic.sent_bytes));
    text.gauge("connected_sessions", "Number of sessions connected to this replica").set(watches.followers);
    text.gauge("watches", "Number of watches on this replica").set(watches.watches);
    text.gauge("lagging_sessions", "Number of connected sessions that are behind on their events")
        .set(watches.lagging);
    text.counter("watch_gaps_total", "Number of times a watch missed events").set(watches.gaps);
    text.gauge("requests_waiting", "Number of requests that are queued or in progress")
        .set(counts.requests_waiting);
}
