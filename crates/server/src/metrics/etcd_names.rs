//! The metrics that etcd's standard alerts and dashboard use, under etcd's names. Those that have no equivalent here are
//! left out (docs/etcd.md).

use std::sync::atomic::Ordering::Relaxed;

use bramah_cell::{Counts, Status};
use bramah_etcd::VERSION;
use bramah_metrics::Kind::{Counter, Gauge, Histogram};
use bramah_metrics::MetricsText;

use super::{Sources, keyspace_status};
use crate::process;

pub(super) fn write(sources: &Sources<'_>, status: &Status, counts: &Counts) -> String {
    let mut text = MetricsText::new("");
    let (leadership, keyspace) = (&status.leadership, keyspace_status(&sources.cell.view()));
    let is_learner = status.members.iter().any(|(id, _, votes)| *id == status.replica && !votes);
    let [received, sent] =
        [&sources.traffic.received_bytes, &sources.traffic.sent_bytes].map(|it| it.load(Relaxed));
    for (name, kind, help, value) in [
        (
            "etcd_server_has_leader",
            Gauge,
            "1 if the replica knows of a leader",
            u64::from(leadership.leader.is_some()),
        ),
        ("etcd_server_is_leader", Gauge, "1 if the replica is the leader", u64::from(leadership.here)),
        ("etcd_server_is_learner", Gauge, "1 if the replica is a learner", u64::from(is_learner)),
        (
            "etcd_server_leader_changes_seen_total",
            Counter,
            "Number of leader changes seen by the replica",
            leadership.elections,
        ),
        (
            "etcd_server_proposals_committed_total",
            Gauge,
            "Number of committed log entries",
            status.committed_index,
        ),
        ("etcd_server_proposals_applied_total", Gauge, "Number of applied log entries", status.applied_index),
        (
            "etcd_server_proposals_pending",
            Gauge,
            "Number of requests that are queued or in progress",
            counts.requests_waiting,
        ),
        (
            "etcd_server_proposals_failed_total",
            Counter,
            "Number of failed write proposals",
            sources.failed_proposals,
        ),
        ("etcd_server_quota_backend_bytes", Gauge, "Keyspace quota in bytes", keyspace.quota_bytes),
        ("etcd_mvcc_db_total_size_in_bytes", Gauge, "Keyspace size in bytes", keyspace.bytes),
        (
            "etcd_mvcc_db_total_size_in_use_in_bytes",
            Gauge,
            "Keyspace size in use, in bytes. Equals the total size, because there is no fragmentation",
            keyspace.bytes,
        ),
        ("etcd_debugging_mvcc_keys_total", Gauge, "Number of keys in the keyspace", keyspace.keys),
        ("etcd_debugging_mvcc_current_revision", Gauge, "Current keyspace revision", keyspace.revision),
        (
            "etcd_debugging_mvcc_compact_revision",
            Gauge,
            "Revision of the last compaction",
            keyspace.compacted,
        ),
        (
            "etcd_debugging_mvcc_watcher_total",
            Gauge,
            "Number of watches on this replica",
            sources.keyspace_watches as u64,
        ),
        ("etcd_disk_wal_write_bytes_total", Gauge, "Bytes written to the log", counts.log.written_bytes),
        ("etcd_network_client_grpc_received_bytes_total", Counter, "Bytes received from clients", received),
        ("etcd_network_client_grpc_sent_bytes_total", Counter, "Bytes sent to clients", sent),
        (
            "process_resident_memory_bytes",
            Gauge,
            "Resident memory of the process in bytes",
            process::resident_bytes(),
        ),
    ] {
        text.single(name, kind, help, value);
    }
    text.single(
        "process_cpu_seconds_total",
        Counter,
        "CPU time used by the process",
        process::cpu_time().as_secs_f64(),
    );
    let id = format!("{:x}", status.replica);
    for (name, help, label) in [
        (
            "etcd_server_version",
            "Always 1. The label is the etcd protocol version",
            ("server_version", VERSION),
        ),
        ("etcd_server_id", "Always 1. The label is the member ID", ("server_id", id.as_str())),
    ] {
        text.begin(name, Gauge, help);
        text.sample(name, &[label], 1);
    }
    let (name, times) = ("etcd_disk_wal_fsync_duration_seconds", &counts.sync_times);
    text.begin(name, Histogram, "Time to write and sync log entries");
    text.histogram(name, &[], times.buckets(), times.count(), times.sum_us);
    sources.etcd_calls.write(&mut text);
    text.finish()
}
