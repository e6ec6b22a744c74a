//! Asks all members for their status at the same time.

use std::time::Duration;

use bramah_cell::{Member, PeerReport};
use bramah_wire::diagnosis::{Diagnosis, Reply};
use bramah_wire::v1;
use futures_util::future::join_all;
use prost::Message;
use tokio::time::Instant;

use super::Replica;
use super::appendix::Appendix;
use crate::identity::expiring::CredentialUse;

/// What the members answered.
pub(super) struct Round {
    pub(super) asked: Instant,
    pub(super) own: v1::StatusReply,
    pub(super) answers: Vec<(v1::Member, Reply)>,
    /// What the other members know of the credentials that end soon.
    pub(super) credentials: Vec<CredentialUse>,
}

impl Round {
    pub(super) async fn ask(front: &dyn Replica, limit: Duration) -> Round {
        let own = front.status().await;
        let asked = Instant::now();
        let replies =
            join_all(own.members.iter().map(|member| ask(front, &own, member, asked + limit))).await;
        let (replies, credentials): (Vec<_>, Vec<_>) = replies.into_iter().unzip();
        Round {
            asked,
            answers: own.members.iter().cloned().zip(replies).collect(),
            credentials: credentials.concat(),
            own,
        }
    }

    pub(super) fn time_ms(&self) -> u64 {
        self.own.clock_ms.unwrap_or(0)
    }

    pub(super) fn statuses(&self) -> impl Iterator<Item = &v1::StatusReply> {
        self.answers.iter().filter_map(|(_, reply)| match reply {
            Reply::Status(status) => Some(&**status),
            _ => None,
        })
    }

    pub(super) fn up(&self) -> impl Iterator<Item = u64> {
        let up = self.answers.iter().filter(|(_, reply)| !matches!(reply, Reply::Failed(_)));
        up.map(|(member, _)| member.replica)
    }

    pub(super) fn diagnosis(&self) -> Diagnosis {
        Diagnosis::from_member(self.own.replica, self.answers.clone())
    }

    /// Three voters that follow replica 1, of which these are up.
    #[cfg(test)]
    pub(super) fn of_three(up: &[u64]) -> Round {
        let leader = v1::Leader { replica: 1, term: 4, ..v1::Leader::default() };
        let member = |replica| v1::Member { replica, voter: true, ..v1::Member::default() };
        let status = |replica| v1::StatusReply {
            replica,
            leader: Some(leader.clone()),
            members: (1..=3).map(member).collect(),
            ..v1::StatusReply::default()
        };
        let answer = |replica| match up.contains(&replica) {
            true => (member(replica), Reply::Status(Box::new(status(replica)))),
            false => (member(replica), Reply::Failed(String::new())),
        };
        Round {
            asked: Instant::now(),
            own: status(up[0]),
            answers: (1..=3).map(answer).collect(),
            credentials: Vec::new(),
        }
    }
}

async fn ask(
    front: &dyn Replica,
    own: &v1::StatusReply,
    member: &v1::Member,
    deadline: Instant,
) -> (Reply, Vec<CredentialUse>) {
    if member.replica == own.replica {
        return (Reply::Status(Box::new(own.clone())), Vec::new());
    }
    let v1::Member { replica, peer_address, client_address, .. } = member.clone();
    match front.cell().report_of(replica, &Member { peer_address, client_address }, deadline).await {
        PeerReport::Given(report) => {
            let appendix = Appendix::decode(&report[..]).unwrap_or_default();
            (Message::decode(report).map_or(Reply::Unsupported, Reply::Status), appendix.credentials)
        }
        PeerReport::Unsupported => (Reply::Unsupported, Vec::new()),
        PeerReport::Unreachable => (Reply::Failed(String::new()), Vec::new()),
    }
}
