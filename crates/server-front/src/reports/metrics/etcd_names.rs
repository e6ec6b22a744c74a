//! The metrics that etcd's standard alerts and dashboard use, under etcd's names. Those that have no equivalent here are
//! left out (docs/etcd.md).

use std::sync::atomic::Ordering::Relaxed;

use bramah_cell::{Counts, Status};
use bramah_etcd::VERSION;
use bramah_metrics::{Kind, MetricsText};

use super::text::Metrics;
use super::{Sources, keyspace_status};
use crate::reports::process;

pub(super) fn write(sources: &Sources<'_>, status: &Status, counts: &Counts) -> String {
    let mut text = MetricsText::new("");
    let leadership = &status.leadership;
    let keyspace = keyspace_status(&sources.cell.view());
    let is_learner = status.members.iter().any(|(id, _, votes)| *id == status.replica && !votes);
    let [received, sent] =
        [&sources.traffic.received_bytes, &sources.traffic.sent_bytes].map(|it| it.load(Relaxed));
    text.gauge("etcd_server_has_leader", "1 if the replica knows of a leader")
        .set(u64::from(leadership.leader.is_some()));
    text.gauge("etcd_server_is_leader", "1 if the replica is the leader").set(u64::from(leadership.here));
    text.gauge("etcd_server_is_learner", "1 if the replica is a learner").set(u64::from(is_learner));
    text.counter("etcd_server_leader_changes_seen_total", "Number of leader changes seen by the replica")
        .set(leadership.elections);
    text.gauge("etcd_server_proposals_committed_total", "Number of committed log entries")
        .set(status.committed_index);
    text.gauge("etcd_server_proposals_applied_total", "Number of applied log entries")
        .set(status.applied_index);
    text.gauge("etcd_server_proposals_pending", "Number of requests that are queued or in progress")
        .set(counts.requests_waiting);
    text.counter("etcd_server_proposals_failed_total", "Number of failed write proposals")
        .set(sources.failed_proposals);
    text.gauge("etcd_server_quota_backend_bytes", "Keyspace quota in bytes").set(keyspace.quota_bytes);
    text.gauge("etcd_mvcc_db_total_size_in_bytes", "Keyspace size in bytes").set(keyspace.bytes);
    text.gauge(
        "etcd_mvcc_db_total_size_in_use_in_bytes",
        "Keyspace size in use, in bytes. Equals the total size, because there is no fragmentation",
    )
    .set(keyspace.bytes);
    text.gauge("etcd_debugging_mvcc_keys_total", "Number of keys in the keyspace").set(keyspace.keys);
    text.gauge("etcd_debugging_mvcc_current_revision", "Current keyspace revision").set(keyspace.revision);
    text.gauge("etcd_debugging_mvcc_compact_revision", "Revision of the last compaction")
        .set(keyspace.compacted);
    text.gauge("etcd_debugging_mvcc_watcher_total", "Number of watches on this replica")
        .set(sources.keyspace_watches);
    text.gauge("etcd_disk_wal_write_bytes_total", "Bytes written to the log").set(counts.log.written_bytes);
    text.counter("etcd_network_client_grpc_received_bytes_total", "Bytes received from clients")
        .set(received);
    text.counter("etcd_network_client_grpc_sent_bytes_total", "Bytes sent to clients").set(sent);
    text.gauge("process_resident_memory_bytes", "Resident memory of the process in bytes")
        .set(process::resident_bytes());
    text.counter("process_cpu_seconds_total", "CPU time used by the process")
        .set(process::cpu_time().as_secs_f64());
    let id = format!("{:x}", status.replica);
    text.gauge("etcd_server_version", "Always 1. The label is the etcd protocol version")
        .sample(&[("server_version", VERSION)], 1);
    text.gauge("etcd_server_id", "Always 1. The label is the member ID").sample(&[("server_id", &id)], 1);
    text.metric(
        "etcd_disk_wal_fsync_duration_seconds",
        Kind::Histogram,
        "Time to write and sync log entries",
    )
    .durations(&[], &counts.sync_times);
    sources.etcd_calls.write(&mut text);
    text.finish()
}
