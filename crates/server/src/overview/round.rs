//! Asks all members for their status at the same time.

use std::time::Duration;

use bramah_cell::{Member, PeerReport};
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

    /// How many voters are up, and how many there are.
    pub(super) fn voters(&self) -> (usize, usize) {
        let voters = self.answers.iter().filter(|answer| answer.member.voter);
        (voters.clone().filter(|answer| answer.is_up).count(), voters.count())
    }

    /// The leader and the newest term. Members remember a leader for a while after it died or lost its majority, and
    /// such a one does not count.
    pub(super) fn leader(&self) -> (Option<u64>, u64) {
        let known = self.statuses().filter_map(|status| status.leader.as_ref());
        let (term, leader) = known.map(|leader| (leader.term, leader.replica)).max().unwrap_or_default();
        let (up, voters) = self.voters();
        (self.up().find(|replica| *replica == leader && 2 * up > voters), term)
    }

    /// Three voters that follow replica 1, of which these are up.
    #[cfg(test)]
    pub(super) fn of_three(up: &[u64]) -> Round {
        let leader = v1::Leader { replica: 1, term: 4, ..v1::Leader::default() };
        let status =
            |replica| v1::StatusReply { replica, leader: Some(leader.clone()), ..v1::StatusReply::default() };
        let answer = |replica| Answer {
            member: v1::Member { replica, voter: true, ..v1::Member::default() },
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
