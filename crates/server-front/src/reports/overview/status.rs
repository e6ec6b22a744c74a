//! The diagnosis of the cell and the figures of its replicas, as `/v1/status` returns them.

use bramah_wire::diagnosis::{Diagnosis, Problem, Reply, Severity};
use bramah_wire::v1;
use schemars::JsonSchema;
use serde::Serialize;

use super::round::Round;

/// The cell status, as seen by the responding replica within the last second or two.
#[derive(Debug, Serialize, JsonSchema)]
pub struct CellStatus {
    cell: String,
    cell_id: String,
    /// The responding replica.
    served_by: u64,
    /// When that replica polled the others, in milliseconds since 1970.
    time_ms: u64,
    health: CellHealth,
    leader: Option<u64>,
    term: u64,
    revision: u64,
    nodes: u64,
    sessions: u64,
    /// The problems, most severe first.
    problems: Vec<Finding>,
    replicas: Vec<Replica>,
    /// Null if no replica has `backup.to`.
    backups: Option<Backups>,
    /// Null if the cell has no keyspace yet.
    keyspace: Option<KeyspaceSize>,
    /// Null unless a live move from etcd is under way.
    etcd_move: Option<EtcdMove>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct EtcdMove {
    /// As `bramah etcd status` names it.
    state: String,
    /// The revisions by which the copy or the standby is behind.
    lag: u64,
    /// The last revision at which both sides were equal, or 0.
    compared_revision: u64,
    differs: bool,
}

#[derive(Debug, Serialize, JsonSchema)]
struct KeyspaceSize {
    keys: u64,
    bytes: u64,
    quota_bytes: u64,
}

#[derive(Debug, Serialize, JsonSchema)]
struct Backups {
    /// The age of the newest scheduled backup; null if there is none.
    age_ms: Option<u64>,
    /// All changes older than this are in the log archive. Null before cell version 5.
    archive_lag_ms: Option<u64>,
}

impl Backups {
    /// The leader knows best, and the others learn from it.
    fn of(round: &Round) -> Option<Backups> {
        let all = || {
            round
                .statuses()
                .filter_map(|status| status.scheduled_backups.as_ref())
                .filter(|it| it.every_ms > 0)
        };
        all().next().map(|_| Backups {
            age_ms: all().filter_map(|backups| backups.age_ms).min(),
            archive_lag_ms: all().filter_map(|backups| backups.archive_lag_ms).min(),
        })
    }
}

#[derive(Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum CellHealth {
    /// Nothing needs attention. There may be notices.
    Ok,
    /// The cell is serving clients, but has problems.
    Degraded,
    /// The responding replica cannot reach a leader.
    Unavailable,
}

#[derive(Debug, Serialize, JsonSchema)]
struct Finding {
    /// `notice`, `degraded` or `unavailable`.
    severity: &'static str,
    /// The affected replica. For a link, this is the replica being connected to.
    replica: Option<u64>,
    what: String,
    /// More details about the cause. May be empty.
    detail: String,
    /// What to do. Empty if `what` already says so.
    advice: &'static str,
}

impl From<Problem> for Finding {
    fn from(Problem { severity, replica, what, detail, advice, .. }: Problem) -> Self {
        Self { severity: severity.name(), replica, what, detail, advice }
    }
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct Member {
    replica: u64,
    client_address: String,
    peer_address: String,
    voter: bool,
    /// Whether it is a learner that replaces a dead voter.
    spare: bool,
}

impl From<v1::Member> for Member {
    fn from(v1::Member { replica, client_address, peer_address, voter, spare }: v1::Member) -> Self {
        Self { replica, client_address, peer_address, voter, spare }
    }
}

#[derive(Debug, Serialize, JsonSchema)]
struct Replica {
    #[serde(flatten)]
    member: Member,
    /// `leader`, `follower`, `candidate`, `learner`, `down`, or `unknown` for an older binary.
    role: String,
    figures: Option<Figures>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct Figures {
    version: String,
    applied_index: u64,
    /// The number of committed log entries that the replica has not applied.
    lag: u64,
    /// The typical duration of a disk sync, in microseconds.
    sync_us: u64,
    log_bytes: u64,
    snapshot_bytes: u64,
    disk_free_bytes: u64,
    memory_bytes: u64,
    uptime_ms: u64,
    /// The current cell version. `newest_version` is the newest cell version that the replica's binary supports.
    cell_version: u32,
    newest_version: u32,
    /// The earliest expiry time of the replica's certificates and CA certificates, in seconds since 1970. Null without
    /// TLS.
    certificate_expires: Option<u64>,
    /// Conditions that an operator should know about, although the replica works.
    warnings: Vec<ReplicaWarning>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct ReplicaWarning {
    /// The topic, as in the `bramah_warnings` metric.
    about: String,
    text: String,
}

impl CellStatus {
    /// Adds the notices that depend on the caller.
    pub fn with_notices(mut self, notices: Vec<v1::Warning>) -> CellStatus {
        self.problems.extend(notices.into_iter().map(|notice| Finding {
            severity: Severity::Notice.name(),
            replica: None,
            what: notice.text,
            detail: String::new(),
            advice: "",
        }));
        self
    }

    pub(super) fn of(round: &Round) -> CellStatus {
        let newest = round.statuses().max_by_key(|status| status.applied_index).unwrap_or(&round.own);
        let diagnosis = round.diagnosis();
        // The cell may have a leader that only other replicas reach.
        let reaches_leader = round.up().any(|replica| Some(replica) == diagnosis.leader);
        let health = match diagnosis.severity() {
            None | Some(Severity::Notice) if reaches_leader => CellHealth::Ok,
            Some(Severity::Degraded) if reaches_leader => CellHealth::Degraded,
            _ => CellHealth::Unavailable,
        };
        let replicas = round.answers.iter().map(|answer| replica(answer, &diagnosis)).collect();
        CellStatus {
            cell: round.own.cell.clone(),
            cell_id: format!("{:016x}", round.own.cell_id),
            served_by: round.own.replica,
            time_ms: round.time_ms(),
            health,
            leader: diagnosis.leader,
            term: diagnosis.term,
            revision: newest.revision,
            nodes: newest.nodes,
            sessions: newest.sessions,
            problems: diagnosis.problems.into_iter().map(Finding::from).collect(),
            replicas,
            backups: Backups::of(round),
            keyspace: newest.keyspace.as_ref().map(|it| KeyspaceSize {
                keys: it.keys,
                bytes: it.bytes,
                quota_bytes: it.quota_bytes,
            }),
            etcd_move: newest.etcd_move.as_ref().map(|it| EtcdMove {
                state: it.state.clone(),
                lag: it.lag,
                compared_revision: it.compared_revision,
                differs: it.differs,
            }),
        }
    }
}

fn replica((member, reply): &(v1::Member, Reply), diagnosis: &Diagnosis) -> Replica {
    let (role, status) = match reply {
        Reply::Status(status) => (status.role.as_str(), Some(status)),
        Reply::Unsupported => ("unknown", None),
        _ => ("down", None),
    };
    let diagnosed = diagnosis.replicas.iter().find(|replica| replica.number == Some(member.replica));
    let figures = status.map(|status| Figures {
        version: status.version.clone(),
        applied_index: status.applied_index,
        lag: diagnosed.map_or(0, |replica| replica.lag),
        sync_us: status.sync_us(),
        log_bytes: status.log_bytes,
        snapshot_bytes: status.snapshot_bytes,
        disk_free_bytes: status.disk_free_bytes,
        memory_bytes: status.memory_bytes,
        uptime_ms: status.uptime_ms,
        cell_version: status.cell_version,
        newest_version: status.newest_version,
        certificate_expires: Some(status.certificate_expires).filter(|expires| *expires > 0),
        warnings: status
            .warnings
            .iter()
            .map(|it| ReplicaWarning { about: it.about.clone(), text: it.text.clone() })
            .collect(),
    });
    Replica { member: member.clone().into(), role: role.to_owned(), figures }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status_at(round: &mut Round, place: usize) -> &mut v1::StatusReply {
        let (_, Reply::Status(status)) = &mut round.answers[place] else { panic!("it is up") };
        status
    }

    #[test]
    fn a_leader_counts_only_if_it_and_a_majority_answer() {
        for (up, health, first_problem) in [
            (&[1, 2, 3][..], CellHealth::Ok, None),
            (&[1, 2], CellHealth::Degraded, Some("replica 3 does not answer")),
            (
                &[2, 3],
                CellHealth::Unavailable,
                Some("replica 2 reaches no leader, although 2 of 3 voters are up"),
            ),
            (&[1], CellHealth::Unavailable, Some("replica 1 reaches no majority: only 1 of 3 voters")),
        ] {
            let status = CellStatus::of(&Round::of_three(up));
            assert_eq!(
                (status.health, status.problems.first().map(|problem| &*problem.what)),
                (health, first_problem)
            );
        }
    }

    #[test]
    fn a_slow_disk_and_an_older_version_leave_the_cell_healthy_and_lag_does_not() {
        let mut round = Round::of_three(&[1, 2, 3]);
        round.answers[2].1 = Reply::Unsupported;
        status_at(&mut round, 0).sync_us = Some(80_000);
        let status = CellStatus::of(&round);
        assert_eq!((status.health, status.problems[0].severity), (CellHealth::Ok, "notice"));
        assert_eq!(status.replicas[2].role, "unknown");
        status_at(&mut round, 0).applied_index = 20_000;
        let status = CellStatus::of(&round);
        assert_eq!(status.health, CellHealth::Degraded);
        assert_eq!(status.replicas[1].figures.as_ref().map(|figures| figures.lag), Some(20_000));
    }

    #[test]
    fn a_replica_that_is_cut_off_from_the_leader_is_unavailable_and_names_the_leader() {
        let mut round = Round::of_three(&[2, 3]);
        let link = v1::PeerLink { replica: 1, up: true, ..v1::PeerLink::default() };
        status_at(&mut round, 2).links.push(link);
        let status = CellStatus::of(&round);
        assert_eq!((status.health, status.leader), (CellHealth::Unavailable, Some(1)));
    }
}
