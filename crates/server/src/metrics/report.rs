//! Writes all metrics of a replica. `docs/monitoring.md` describes them.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bramah_cell::{Counts, LinkStatus, Status};
use bramah_metrics::{Kind, MetricsText};
use bramah_wire::v1::{ScheduledBackups, Warning};

use super::{Sources, etcd_names, keyspace_status};
use crate::process;
use crate::warnings::TOPICS;

/// The text format of Prometheus.
pub(crate) fn write(sources: &Sources<'_>) -> String {
    let (status, counts) = (sources.cell.status(), sources.cell.counts());
    let mut text = MetricsText::new("bramah_");
    write_replica(&mut text, &status);
    write_warnings(&mut text, sources.warnings);
    write_backups(&mut text, sources.backups.as_ref(), &status);
    write_consensus(&mut text, &status, &counts, sources.cell.leader_priority());
    write_links(&mut text, &sources.cell.links());
    write_disk(&mut text, &status, &counts);
    write_contents(&mut text, &status, &counts);
    write_keyspace(&mut text, sources);
    write_mounts(&mut text, sources);
    super::mirrors::write(&mut text, &sources.cell.view(), sources.now_ms);
    write_clients(&mut text, sources, &counts);
    write_caches(&mut text, &counts);
    write_limits(&mut text, sources);
    sources.requests.write(&mut text);
    text.finish() + &etcd_names::write(sources, &status, &counts)
}

fn write_limits(text: &mut MetricsText, sources: &Sources<'_>) {
    let (limit, used, evictions) = sources.memory.figures();
    text.single("client_memory_bytes", Kind::Gauge, "Memory held on behalf of clients", used);
    text.single(
        "client_memory_limit_bytes",
        Kind::Gauge,
        "Limit on the memory held on behalf of clients",
        limit,
    );
    text.single(
        "client_evictions_total",
        Kind::Counter,
        "Number of connections closed to free client memory",
        evictions,
    );
    text.single(
        "throttled_seconds_total",
        Kind::Counter,
        "Time for which snapshots throttled writes near the memory limit",
        sources.cell.throttled_time().as_secs_f64(),
    );
    let name = "certificate_expiry_timestamp_seconds";
    text.begin(
        name,
        Kind::Gauge,
        "Expiry time of the certificate, or of the newest CA certificate, in each file",
    );
    for (file, end) in sources.certificate_ends {
        text.sample(name, &[("file", file)], end);
    }
}

fn write_replica(text: &mut MetricsText, status: &Status) {
    let replica = status.replica.to_string();
    text.begin("build_info", Kind::Gauge, "Always 1. The labels identify the replica and its binary version");
    let labels = [
        ("cell", status.cell.as_str()),
        ("replica", replica.as_str()),
        ("version", env!("CARGO_PKG_VERSION")),
    ];
    text.sample("build_info", &labels, 1);
    let trouble = u8::from(!status.trouble.is_empty());
    text.single(
        "trouble",
        Kind::Gauge,
        "1 if the replica has a problem, which `bramah status` describes",
        trouble,
    );
    text.single("cell_version", Kind::Gauge, "Current cell version", status.version);
    text.single(
        "supported_version",
        Kind::Gauge,
        "Newest cell version that the binary supports",
        status.newest_version,
    );
    text.single("uptime_seconds", Kind::Gauge, "Time since the replica started", status.uptime.as_secs_f64());
    let cpu = process::cpu_time().as_secs_f64();
    text.single("process_cpu_seconds_total", Kind::Counter, "CPU time used by the process", cpu);
    let memory = process::resident_bytes();
    text.single(
        "process_resident_memory_bytes",
        Kind::Gauge,
        "Resident memory of the process in bytes",
        memory,
    );
}

fn write_warnings(text: &mut MetricsText, warnings: &[Warning]) {
    text.begin("warnings", Kind::Gauge, "Number of warnings by topic, as shown by `bramah status`");
    for topic in TOPICS {
        let count = warnings.iter().filter(|warning| warning.about == topic).count();
        text.sample("warnings", &[("about", topic)], count);
    }
}

/// A replica without `backup.to` has no samples.
fn write_backups(text: &mut MetricsText, backups: Option<&ScheduledBackups>, status: &Status) {
    let age_ms = backups.map(|backups| backups.age_ms.unwrap_or(status.uptime.as_millis() as u64));
    for (name, help, value_ms) in [
        ("backup_interval_seconds", "Interval between scheduled backups", backups.map(|it| it.every_ms)),
        ("backup_age_seconds", "Age of the newest scheduled backup, or the uptime if there is none", age_ms),
        (
            "archive_lag_seconds",
            "Archive lag: all changes older than this are in the log archive",
            backups.and_then(|it| it.archive_lag_ms),
        ),
    ] {
        text.begin(name, Kind::Gauge, help);
        if let Some(value_ms) = value_ms {
            text.sample(name, &[], value_ms as f64 / 1_000.0);
        }
    }
}

fn write_consensus(text: &mut MetricsText, status: &Status, counts: &Counts, priority: u8) {
    let leadership = &status.leadership;
    let voters = status.members.iter().filter(|(_, _, votes)| *votes).count();
    for (name, kind, help, value) in [
        ("raft_term", Kind::Gauge, "Latest Raft term known to the replica", leadership.term),
        (
            "raft_has_leader",
            Kind::Gauge,
            "1 if the replica knows of a leader",
            u64::from(leadership.leader.is_some()),
        ),
        ("raft_is_leader", Kind::Gauge, "1 if the replica is the leader", u64::from(leadership.here)),
        (
            "raft_leader_changes_total",
            Kind::Counter,
            "Number of leader changes seen by the replica",
            leadership.elections,
        ),
        (
            "raft_leader_priority",
            Kind::Gauge,
            "Leader priority of the replica; 0 for an arbiter",
            priority.into(),
        ),
        ("raft_members", Kind::Gauge, "Number of cell members", status.members.len() as u64),
        ("raft_voters", Kind::Gauge, "Number of voting members", voters as u64),
        ("raft_log_index", Kind::Gauge, "Index of the last log entry", status.last_log_index),
        ("raft_committed_index", Kind::Gauge, "Index of the last committed entry", status.committed_index),
        ("raft_applied_index", Kind::Gauge, "Index of the last applied entry", status.applied_index),
        (
            "raft_commit_lag_entries",
            Kind::Gauge,
            "Number of log entries not yet known to be committed",
            status.last_log_index.saturating_sub(status.committed_index),
        ),
        (
            "raft_apply_lag_entries",
            Kind::Gauge,
            "Number of committed entries not yet applied",
            status.committed_index.saturating_sub(status.applied_index),
        ),
        ("snapshot_index", Kind::Gauge, "Index of the last entry in the snapshot", status.snapshot_index),
        ("snapshots_total", Kind::Counter, "Number of snapshots written or received", counts.snapshots),
    ] {
        text.single(name, kind, help, value);
    }
}

fn write_links(text: &mut MetricsText, links: &[LinkStatus]) {
    let mut per_peer = |name, kind, help, value: fn(&LinkStatus) -> Option<f64>| {
        text.begin(name, kind, help);
        for link in links {
            if let Some(value) = value(link) {
                text.sample(name, &[("peer", &link.replica.to_string())], value);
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
    let name = "disk_sync_duration_seconds";
    text.begin(name, Kind::Histogram, "Time to write and sync log entries");
    let times = &counts.sync_times;
    text.histogram(name, &[], times.buckets(), times.count(), times.sum_us);
    for (name, kind, help, value) in [
        ("disk_written_bytes_total", Kind::Counter, "Bytes written to the log", counts.log.written_bytes),
        (
            "disk_queue_bytes",
            Kind::Gauge,
            "Log bytes waiting to be written to disk",
            counts.log_bytes_waiting,
        ),
        ("disk_free_bytes", Kind::Gauge, "Free space on the data disk", status.disk_free_bytes),
        ("log_size_bytes", Kind::Gauge, "Size of the log on disk", status.log_bytes),
        ("snapshot_size_bytes", Kind::Gauge, "Size of the newest snapshot", status.snapshot_bytes),
    ] {
        text.single(name, kind, help, value);
    }
}

fn write_contents(text: &mut MetricsText, status: &Status, counts: &Counts) {
    for (name, help, value) in [
        ("revision", "Current revision of the tree", status.revision),
        ("nodes", "Number of directories, files and counters", status.nodes),
        ("sessions", "Number of sessions in the cell", status.sessions),
        ("handles", "Number of open handles in all sessions", counts.handles),
        ("locks", "Number of locks that are held, waited for, or in their lock-delay", counts.locks),
        ("lock_waiters", "Number of handles waiting for a lock", counts.lock_waiters),
    ] {
        text.single(name, Kind::Gauge, help, value);
    }
}

fn write_mounts(text: &mut MetricsText, sources: &Sources<'_>) {
    let map = sources.cell.read(|state| state.cell_map().clone());
    text.begin("mounts", Kind::Gauge, "Number of mounts in which the cell takes part, by state");
    for state in bramah_machine::MountState::ALL {
        text.sample(
            "mounts",
            &[("state", state.name())],
            map.mounts.iter().filter(|it| it.state == state).count(),
        );
    }
}

fn write_keyspace(text: &mut MetricsText, sources: &Sources<'_>) {
    let keyspace = keyspace_status(&sources.cell.view());
    for (name, help, value) in [
        ("keyspace_revision", "Current revision of the etcd keyspace", keyspace.revision),
        (
            "keyspace_compacted_revision",
            "Oldest readable keyspace revision, or 0 if nothing was compacted",
            keyspace.compacted,
        ),
        ("keyspace_keys", "Number of keys in the keyspace", keyspace.keys),
        ("keyspace_size_bytes", "Size of the keys, their history and the leases", keyspace.bytes),
        (
            "keyspace_history_bytes",
            "Part of the keyspace size that compaction can free",
            keyspace.history_bytes,
        ),
        ("keyspace_quota_bytes", "Keyspace quota in bytes", keyspace.quota_bytes),
        ("keyspace_leases", "Number of leases in the keyspace", keyspace.leases),
        ("keyspace_watches", "Number of keyspace watches on this replica", sources.keyspace_watches as u64),
    ] {
        text.single(name, Kind::Gauge, help, value);
    }
}

fn write_caches(text: &mut MetricsText, counts: &Counts) {
    let caches = &counts.caches;
    for (name, kind, help, value) in [
        (
            "cache_sessions",
            Kind::Gauge,
            "Number of sessions that have declared subtrees to cache",
            counts.caching_sessions,
        ),
        (
            "cache_paths",
            Kind::Gauge,
            "Number of paths that clients may have cached, as tracked by the leader",
            caches.paths,
        ),
        (
            "cache_held_requests",
            Kind::Gauge,
            "Number of requests waiting for cache invalidation on the leader",
            caches.held_requests,
        ),
        (
            "cache_invalidations_total",
            Kind::Counter,
            "Number of path invalidations sent to caches",
            caches.invalidations,
        ),
        (
            "cache_leases_awaited_total",
            Kind::Counter,
            "Number of caches that did not respond within their lease",
            caches.leases_awaited,
        ),
    ] {
        text.single(name, kind, help, value);
    }
}

fn write_clients(text: &mut MetricsText, sources: &Sources<'_>, counts: &Counts) {
    let load = |count: &AtomicU64| count.load(Relaxed);
    let (traffic, watches) = (sources.traffic, &counts.watches);
    let help = "Number of lease renewal batches on the leader, each for any number of sessions";
    text.single("lease_renewals_total", Kind::Counter, help, counts.lease_renewals);
    for (name, kind, help, value) in [
        ("client_connections", Kind::Gauge, "Number of client connections", load(&traffic.connections)),
        (
            "client_connections_max",
            Kind::Gauge,
            "Maximum number of client connections",
            sources.max_connections as u64,
        ),
        (
            "http1_connections_refused_total",
            Kind::Counter,
            "Number of HTTP/1.1 connections refused because there were too many",
            load(&traffic.http1_refused),
        ),
        (
            "client_received_bytes_total",
            Kind::Counter,
            "Bytes received from clients",
            load(&traffic.received_bytes),
        ),
        ("client_sent_bytes_total", Kind::Counter, "Bytes sent to clients", load(&traffic.sent_bytes)),
        (
            "connected_sessions",
            Kind::Gauge,
            "Number of sessions connected to this replica",
            watches.followers,
        ),
        ("watches", Kind::Gauge, "Number of watches on this replica", watches.watches),
        (
            "lagging_sessions",
            Kind::Gauge,
            "Number of connected sessions that are behind on their events",
            watches.lagging,
        ),
        ("watch_gaps_total", Kind::Counter, "Number of times a watch missed events", watches.gaps),
        (
            "requests_waiting",
            Kind::Gauge,
            "Number of requests that are queued or in progress",
            counts.requests_waiting,
        ),
    ] {
        text.single(name, kind, help, value);
    }
}
