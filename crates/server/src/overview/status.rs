//! How the cell is now, what is wrong, and what to do about it.

use bramah_wire::v1;
use schemars::JsonSchema;
use serde::Serialize;

use super::round::{Answer, Round};
use crate::warnings::PLAIN_TEXT;

/// A replica that lacks more log entries than this is not merely a moment behind.
const MUCH_LAG: u64 = 10_000;

/// From this latency on, a replica reports in its log that its disk is slow.
const SLOW_SYNC_MS: u64 = 50;

/// The cell, as the replica that answers saw it within the last second or two.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct CellStatus {
    cell: String,
    cell_id: String,
    /// The replica that answers.
    served_by: u64,
    /// When it asked the others, in milliseconds since 1970.
    time_ms: u64,
    health: CellHealth,
    leader: Option<u64>,
    term: u64,
    revision: u64,
    nodes: u64,
    sessions: u64,
    /// The worst comes first.
    problems: Vec<Finding>,
    replicas: Vec<Replica>,
}

#[derive(Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum CellHealth {
    /// Nothing needs attention.
    Ok,
    /// The cell serves clients, and has problems.
    Degraded,
    /// The replica that answers reaches no leader.
    Unavailable,
}

#[derive(Debug, Serialize, JsonSchema)]
struct Finding {
    what: String,
    /// What to do; empty if `what` says it.
    advice: &'static str,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Member {
    replica: u64,
    client_address: String,
    peer_address: String,
    voter: bool,
}

impl From<v1::Member> for Member {
    fn from(v1::Member { replica, client_address, peer_address, voter }: v1::Member) -> Self {
        Self { replica, client_address, peer_address, voter }
    }
}

#[derive(Debug, Serialize, JsonSchema)]
struct Replica {
    #[serde(flatten)]
    member: Member,
    /// `leader`, `follower`, `candidate`, `learner`, `down`, or `unknown` for an older program.
    role: String,
    figures: Option<Figures>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct Figures {
    version: String,
    applied_index: u64,
    /// How many log entries another replica has applied, and this one has not.
    lag: u64,
    /// The usual duration of a sync on its disk.
    sync_us: u64,
    log_bytes: u64,
    snapshot_bytes: u64,
    disk_free_bytes: u64,
    memory_bytes: u64,
    uptime_ms: u64,
}

impl CellStatus {
    pub(super) fn of(round: &Round) -> CellStatus {
        let newest = round.statuses().max_by_key(|status| status.applied_index).unwrap_or(&round.own);
        let (leader, term) = round.leader();
        let mut problems = availability_problems(round);
        problems.extend(round.statuses().flat_map(|status| problems_of(status, newest)));
        let health = match leader {
            None => CellHealth::Unavailable,
            Some(_) if problems.is_empty() => CellHealth::Ok,
            Some(_) => CellHealth::Degraded,
        };
        CellStatus {
            cell: round.own.cell.clone(),
            cell_id: format!("{:016x}", round.own.cell_id),
            served_by: round.own.replica,
            time_ms: round.time_ms(),
            health,
            leader,
            term,
            revision: newest.revision,
            nodes: newest.nodes,
            sessions: newest.sessions,
            problems,
            replicas: round.answers.iter().map(|answer| replica(answer, newest)).collect(),
        }
    }
}

fn replica(answer: &Answer, newest: &v1::StatusReply) -> Replica {
    let role = match &answer.status {
        Some(status) => &status.role,
        None if answer.is_up => "unknown",
        None => "down",
    };
    let figures = answer.status.as_ref().map(|status| Figures {
        version: status.version.clone(),
        applied_index: status.applied_index,
        lag: newest.applied_index - status.applied_index,
        sync_us: status.sync_us(),
        log_bytes: status.log_bytes,
        snapshot_bytes: status.snapshot_bytes,
        disk_free_bytes: status.disk_free_bytes,
        memory_bytes: status.memory_bytes,
        uptime_ms: status.uptime_ms,
    });
    Replica { member: answer.member.clone().into(), role: role.to_owned(), figures }
}

fn availability_problems(round: &Round) -> Vec<Finding> {
    let (up, voters) = round.voters();
    let no_leader = match round.leader() {
        (Some(_), _) => None,
        _ if 2 * up > voters => Some(Finding {
            what: "the replicas are electing a leader".to_owned(),
            advice: "this takes about a second; if it lasts, check their disks and the network between them",
        }),
        _ => Some(Finding {
            what: format!("replica {} reaches no majority: only {up} of {voters} voters", round.own.replica),
            advice: "start enough replicas for a majority, and check the network between them",
        }),
    };
    let down = round.answers.iter().filter(|answer| !answer.is_up).map(|answer| Finding {
        what: format!("replica {} does not answer", answer.member.replica),
        advice: "start it again, or check its network: it catches up by itself",
    });
    no_leader.into_iter().chain(down).collect()
}

fn problems_of(status: &v1::StatusReply, newest: &v1::StatusReply) -> Vec<Finding> {
    let replica = status.replica;
    // An operator may have chosen plain text.
    let warnings =
        status.warnings.iter().filter(|warning| warning.about != PLAIN_TEXT).map(|warning| &warning.text);
    let texts = std::iter::once(&status.trouble).chain(warnings).filter(|text| !text.is_empty());
    let mut problems: Vec<_> =
        texts.map(|text| Finding { what: format!("replica {replica}: {text}"), advice: "" }).collect();
    let (lag, sync_ms) = (newest.applied_index - status.applied_index, status.sync_us() / 1_000);
    if lag > MUCH_LAG {
        let advice = "if the number grows, its disk, its processor or its network is too slow";
        problems.push(Finding { what: format!("replica {replica} lacks {lag} log entries"), advice });
    }
    if sync_ms >= SLOW_SYNC_MS {
        let advice = "take other load off the disk, or replace the machine";
        problems.push(Finding {
            what: format!("the disk of replica {replica} takes {sync_ms} ms for a sync"),
            advice,
        });
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_counts_only_if_it_and_a_majority_answer() {
        for (up, health, first_problem) in [
            (&[1, 2, 3][..], CellHealth::Ok, None),
            (&[1, 2], CellHealth::Degraded, Some("replica 3 does not answer")),
            (&[2, 3], CellHealth::Unavailable, Some("the replicas are electing a leader")),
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
    fn a_slow_disk_and_lag_are_problems_and_an_older_program_is_not() {
        let mut round = Round::of_three(&[1, 2, 3]);
        round.answers[2].status = None;
        let leader = round.answers[0].status.as_mut().expect("it is up");
        (leader.sync_us, leader.applied_index) = (Some(80_000), 20_000);
        let status = CellStatus::of(&round);
        let problems: Vec<_> = status.problems.iter().map(|problem| &problem.what).collect();
        assert_eq!(
            problems,
            ["the disk of replica 1 takes 80 ms for a sync", "replica 2 lacks 20000 log entries"]
        );
        assert_eq!(status.replicas[2].role, "unknown");
    }
}
