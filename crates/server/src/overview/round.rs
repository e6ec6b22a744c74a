//! Asks all members for their status at the same time.

use std::time::Duration;

use bramah_cell::{Member, PeerReport};
use bramah_wire::diagnosis::{Diagnosis, Reply};
use bramah_wire::v1;
use futures_util::future::join_all;
use prost::Message;
use tokio::time::Instant;

use crate::front::calls::Front;

/// What the members answered.
#[derive(Clone)]
pub(super) struct Round {
    pub(super) asked: Instant,
    pub(super) own: v1::StatusReply,
    pub(super) answers: Vec<Answer>,
}

#[derive(Clone)]
pub(super) struct Answer {
    pub(super) member: v1::Member,
    pub(super) is_up: bool,
    /// An older program gives none, even if it is up.
    pub(super) status: Option<v1::StatusReply>,
}

impl Round {
    pub(super) async fn ask(front: &Front, limit: Duration) -> Round {
        let own = front.status().await;
        let asked = Instant::now();
        let answers =
            join_all(own.members.iter().map(|member| ask(front, &own, member.clone(), asked + limit))).await;
        Round { asked, own, answers }
    }

    pub(super) fn time_ms(&self) -> u64 {
        self.own.clock_ms.unwrap_or(0)
    }

    pub(super) fn statuses(&self) -> impl Iterator<Item = &v1::StatusReply> {
        self.answers.iter().filter_map(|answer| answer.status.as_ref())
    }

    pub(super) fn up(&self) -> impl Iterator<Item = u64> {
        self.answers.iter().filter(|answer| answer.is_up).map(|answer| answer.member.replica)
    }

    pub(super) fn diagnosis(&self) -> Diagnosis {
        let replies = self.answers.iter().map(|answer| {
            let reply = match &answer.status {
                Some(status) => Reply::Status(Box::new(status.clone())),
                None if answer.is_up => Reply::Unsupported,
                None => Reply::Failed(String::new()),
            };
            (answer.member.clone(), reply)
        });
        Diagnosis::from_member(self.own.replica, replies.collect())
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
        let answer = |replica| Answer {
            member: member(replica),
            is_up: up.contains(&replica),
            status: up.contains(&replica).then(|| status(replica)),
        };
        Round { asked: Instant::now(), own: status(up[0]), answers: (1..=3).map(answer).collect() }
    }
}

async fn ask(front: &Front, own: &v1::StatusReply, member: v1::Member, deadline: Instant) -> Answer {
    if member.replica == own.replica {
        return Answer { member, is_up: true, status: Some(own.clone()) };
    }
    let v1::Member { replica, peer_address, client_address, .. } = member.clone();
    match front.cell.report_of(replica, &Member { peer_address, client_address }, deadline).await {
        PeerReport::Given(report) => {
            Answer { member, is_up: true, status: v1::StatusReply::decode(report).ok() }
        }
        PeerReport::Unsupported => Answer { member, is_up: true, status: None },
        PeerReport::Unreachable => Answer { member, is_up: false, status: None },
    }
}
