//! The replies of all replicas with their diagnosis, in the form that `bramah status` and `bramah top` print.

use bramah_client::diagnosis::{self, Diagnosis, PeerLink, Problem, Severity, StatusReply};
use bramah_client::{Error, ReplicaStatus};
use serde_json::{Value, json};

/// An address, and the reply from it.
pub(in crate::command) type Reply = (String, Result<StatusReply, Error>);

/// The cell at one moment.
pub(in crate::command) struct Survey {
    pub(in crate::command) leader: Option<u64>,
    pub(in crate::command) term: u64,
    pub(in crate::command) replicas: Vec<Replica>,
    /// The most severe comes first.
    pub(in crate::command) problems: Vec<Problem>,
}

/// A row of the table.
pub(in crate::command) struct Replica {
    /// `None` if it is not known which replica uses the address.
    pub(in crate::command) number: Option<u64>,
    /// The client address.
    pub(in crate::command) address: String,
    /// The status, or the error of the request.
    pub(in crate::command) reply: Result<ReplicaStatus, String>,
    pub(in crate::command) links: Vec<PeerLink>,
    pub(in crate::command) trouble: String,
    pub(in crate::command) lag: u64,
    /// `None` if it does not answer, or runs an older version.
    pub(in crate::command) priority: Option<u32>,
}

impl Survey {
    pub(in crate::command) fn of(replies: Vec<Reply>) -> Self {
        let replies = replies.into_iter().map(|(address, reply)| match reply {
            Ok(status) => (address, diagnosis::Reply::Status(Box::new(status))),
            Err(error) => (address, diagnosis::Reply::Failed(error.to_string())),
        });
        let Diagnosis { leader, term, replicas, problems, .. } = Diagnosis::from_client(replies.collect());
        Self { leader, term, replicas: replicas.into_iter().map(Replica::from).collect(), problems }
    }

    pub(in crate::command) fn statuses(&self) -> impl Iterator<Item = &ReplicaStatus> {
        self.replicas.iter().filter_map(Replica::status)
    }

    /// The status of the replica with the newest state.
    pub(in crate::command) fn best(&self) -> Option<&ReplicaStatus> {
        self.statuses().max_by_key(|status| status.applied_index)
    }

    /// Whether nothing worse than a notice concerns this replica.
    pub(in crate::command) fn is_well(&self, replica: &Replica) -> bool {
        let concerns = |problem: &Problem| problem.replica.is_some() && problem.replica == replica.number;
        !self.problems.iter().any(|problem| problem.severity > Severity::Notice && concerns(problem))
    }
}

impl Replica {
    pub(in crate::command) fn status(&self) -> Option<&ReplicaStatus> {
        self.reply.as_ref().ok()
    }
}

impl From<diagnosis::Replica> for Replica {
    fn from(replica: diagnosis::Replica) -> Self {
        let links = replica.status().map(|status| status.links.clone()).unwrap_or_default();
        let priority = replica.status().and_then(|status| status.leader_priority);
        let diagnosis::Replica { number, address, reply, trouble, lag, .. } = replica;
        let reply = match reply {
            diagnosis::Reply::Status(status) => Ok(ReplicaStatus::from(*status)),
            diagnosis::Reply::Failed(error) => Err(error),
            _ => Err("it reports no status".to_owned()),
        };
        Self { number, address, reply, links, trouble, lag, priority }
    }
}

pub(in crate::command) fn problem_json(problem: &Problem) -> Value {
    json!({
        "severity": problem.severity.name(),
        "replica": problem.replica,
        "what": problem.what,
        "detail": text_or_null(&problem.detail),
        "advice": text_or_null(problem.advice),
    })
}

pub(super) fn link_json(link: &PeerLink) -> Value {
    json!({
        "replica": link.replica,
        "address": link.address,
        "up": link.up,
        "problem": text_or_null(&link.problem),
        "lookup_problem": text_or_null(&link.lookup_problem),
        "since_ms": link.since_ms,
        "round_trip_us": link.round_trip_us,
        "slowest_round_trip_us": link.slowest_round_trip_us,
        "stall_percent": link.stall_percent,
        "connects": link.connects,
    })
}

fn text_or_null(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}
