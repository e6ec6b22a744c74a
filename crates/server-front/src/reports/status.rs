//! What a replica says about itself.

use std::sync::Arc;
use std::time::Duration;

use bramah_cell::{Cell, LinkStatus, WallClock};
use bramah_machine::State;
use bramah_machine::internal::access::uses_groups;
use bramah_machine::internal::consul;
use bramah_wire::v1;

use crate::backups::BackupReports;
use crate::members;
use crate::reports::metrics::{RequestCounts, keyspace_status};
use crate::reports::process;
use crate::reports::shared_settings::SharedSettings;
use crate::reports::warnings::{Warnings, access};

/// The parts of the status that the cell does not know.
pub struct StatusSources {
    /// What an operator should know.
    pub warnings: Warnings,
    pub clock: WallClock,
    /// Distinguishes this process from one with a copy of its data folder; 0 in a simulation.
    pub process: u64,
    pub backups: BackupReports,
    /// The port of `etcd.listen`, or 0.
    pub etcd_port: u16,
    pub settings: Arc<SharedSettings>,
}

/// The status without a digest, and without the notices that depend on the caller.
pub async fn status(cell: &Cell, sources: &StatusSources, requests: &RequestCounts) -> v1::StatusReply {
    let (mut notices, warnings): (Vec<_>, _) =
        sources.warnings.now(cell).await.into_iter().partition(|it| it.about == access::TOPIC);
    notices.extend(sources.warnings.about_credentials(sources.clock.now_ms() / 1_000));
    let status = cell.status();
    // With the figures of its real process, a simulation would not be repeatable.
    let is_real = sources.process != 0;
    v1::StatusReply {
        cell: status.cell,
        cell_id: status.cell_id,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        cell_version: status.version,
        newest_version: status.newest_version,
        replica: status.replica,
        role: status.leadership.role.to_owned(),
        leader: Some(members::leader(cell)),
        last_log_index: status.last_log_index,
        committed_index: status.committed_index,
        applied_index: status.applied_index,
        snapshot_index: status.snapshot_index,
        purged_index: status.purged_index,
        revision: status.revision,
        nodes: status.nodes,
        sessions: status.sessions,
        log_bytes: status.log_bytes,
        snapshot_bytes: status.snapshot_bytes,
        disk_free_bytes: status.disk_free_bytes,
        memory_bytes: if is_real { process::resident_bytes() } else { 0 },
        uptime_ms: status.uptime.as_millis() as u64,
        members: members::members(cell),
        trouble: status.trouble,
        elections: status.leadership.elections,
        digest: None,
        digest_index: 0,
        cpu_us: if is_real { process::cpu_time().as_micros() as u64 } else { 0 },
        sync_us: Some(status.sync_time.as_micros() as u64),
        process: sources.process,
        warnings,
        notices,
        settings: sources
            .settings
            .now()
            .into_iter()
            .map(|(key, value)| v1::SharedSetting { key, value })
            .collect(),
        uses_acls: Some(cell.read(State::uses_acls)),
        uses_groups: cell.read(uses_groups),
        scheduled_backups: sources.backups.latest(cell),
        clock_ms: Some(sources.clock.now_ms()),
        election_times: Some(election_times(cell)),
        traffic: Some(requests.traffic()),
        keyspace: Some(keyspace_status(&cell.view())),
        etcd_move: cell.read(crate::reports::warnings::move_status::of),
        consul: cell.read(consul_status),
        links: cell.links().into_iter().map(link).collect(),
        no_leader_reason: cell.why_no_leader().unwrap_or_default(),
        certificate_expires: sources
            .warnings
            .certificate_ends()
            .iter()
            .map(|(_, end)| *end)
            .min()
            .unwrap_or(0),
        leader_priority: Some(cell.leader_priority().into()),
        not_preferred_reason: cell.why_not_preferred_leader().unwrap_or_default(),
        etcd_port: sources.etcd_port.into(),
        history: cell.read(|state| state.history().id),
    }
}

fn link(link: LinkStatus) -> v1::PeerLink {
    v1::PeerLink {
        replica: link.replica,
        address: link.address,
        up: link.problem.is_none(),
        problem: link.problem.unwrap_or_default(),
        lookup_problem: link.lookup_problem.unwrap_or_default(),
        since_ms: link.since.as_millis() as u64,
        round_trip_us: link.round_trip.map(|time| time.as_micros() as u64),
        slowest_round_trip_us: link.slowest_round_trip.as_micros() as u64,
        connects: link.connects,
        stall_percent: link.stall_percent,
    }
}

fn consul_status(state: &State) -> Option<v1::ConsulStatus> {
    let table = consul::table(state)?;
    Some(v1::ConsulStatus {
        keys: table.keys.count() as u64,
        sessions: table.sessions.count() as u64,
        bytes: table.bytes(),
    })
}

fn election_times(cell: &Cell) -> v1::ElectionTimes {
    let tuning = cell.tuning();
    let microseconds = |time: Duration| time.as_micros() as u64;
    v1::ElectionTimes {
        heartbeat_us: microseconds(tuning.heartbeat),
        election_min_us: microseconds(tuning.election_min),
        election_max_us: microseconds(tuning.election_max),
    }
}
