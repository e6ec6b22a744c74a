//! What all replicas say at one moment, and what has happened since the last one.

use std::time::Duration;

use bramah_client::{ClientBuilder, ReplicaStatus, Traffic};

use crate::command::connect::status_of_all;
use crate::command::status::replicas::{Replica, Reply, each_once};

/// The answers of one round.
pub(super) struct Sample {
    pub(super) replicas: Vec<Replica>,
}

/// What clients have asked of a replica, or of the cell, in some time.
pub(super) struct Activity {
    pub(super) traffic: Traffic,
    pub(super) writes_per_second: f64,
    pub(super) reads_per_second: f64,
    pub(super) failed_per_second: f64,
}

/// Asks the replicas at the given addresses and the members that were known last. So the others are still found
/// when those at the given addresses are down. `connect` says how to connect.
pub(super) async fn ask(
    connect: &ClientBuilder,
    given: &[String],
    members: &mut Vec<String>,
    limit: Duration,
) -> Vec<Reply> {
    let further = members.iter().filter(|member| !given.contains(member));
    let addresses: Vec<String> = given.iter().chain(further).cloned().collect();
    let replies = status_of_all(connect, &addresses, false, limit).await;
    let answers = replies.iter().filter_map(|(_, reply)| reply.as_ref().ok());
    if let Some(newest) = answers.max_by_key(|status| status.applied_index) {
        *members = newest.members.iter().map(|member| member.client_address.clone()).collect();
    }
    replies
}

impl Sample {
    pub(super) fn of(replies: Vec<Reply>) -> Self {
        Self { replicas: each_once(replies) }
    }

    pub(super) fn statuses(&self) -> impl Iterator<Item = &ReplicaStatus> {
        self.replicas.iter().filter_map(Replica::status)
    }

    /// The status of the replica with the newest state.
    pub(super) fn best(&self) -> Option<&ReplicaStatus> {
        self.statuses().max_by_key(|status| status.applied_index)
    }

    /// The number and the term of the leader. A replica that is cut off may still name an earlier one.
    pub(super) fn leader(&self) -> Option<(u64, u64)> {
        let leaders = self.statuses().filter_map(|status| status.leader.as_ref());
        leaders.max_by_key(|leader| leader.term).map(|leader| (leader.replica, leader.term))
    }

    /// How many log entries a replica has not applied yet.
    pub(super) fn lag(&self, status: &ReplicaStatus) -> u64 {
        let committed = self.statuses().map(|other| other.committed_index.max(other.applied_index)).max();
        committed.unwrap_or(0).saturating_sub(status.applied_index)
    }
}

/// The requests that a replica has received since the last sample. `None` if it has started since then, or does not
/// count.
pub(super) fn activity(before: &Sample, status: &ReplicaStatus) -> Option<Activity> {
    let is_same = |earlier: &&ReplicaStatus| {
        (earlier.replica, earlier.process) == (status.replica, status.process)
            && earlier.uptime_ms < status.uptime_ms
    };
    let earlier = before.statuses().find(is_same)?;
    let traffic = status.traffic.as_ref()?.since(earlier.traffic.as_ref()?);
    let seconds = (status.uptime_ms - earlier.uptime_ms) as f64 / 1e3;
    Some(Activity {
        writes_per_second: traffic.writes.count() as f64 / seconds,
        reads_per_second: traffic.reads.count() as f64 / seconds,
        failed_per_second: traffic.failed as f64 / seconds,
        traffic,
    })
}

/// The activity of all replicas together. `None` if none is known.
pub(super) fn total(before: &Sample, now: &Sample) -> Option<Activity> {
    now.statuses().filter_map(|status| activity(before, status)).reduce(|mut sum, one| {
        sum.traffic.add(&one.traffic);
        sum.writes_per_second += one.writes_per_second;
        sum.reads_per_second += one.reads_per_second;
        sum.failed_per_second += one.failed_per_second;
        sum
    })
}

#[cfg(test)]
pub(super) mod tests {
    use bramah_client::{Client, Error};
    use bramah_server::TestCell;

    use super::*;

    /// The answer of a replica of three, whose leader is replica 1.
    pub(in crate::command::top) fn answer(replica: u64, uptime_ms: u64) -> Reply {
        let mut status = ReplicaStatus::default();
        (status.cell, status.replica, status.process) = ("west".to_owned(), replica, replica + 100);
        status.role = if replica == 1 { "leader" } else { "follower" }.to_owned();
        (status.uptime_ms, status.cell_version, status.nodes) = (uptime_ms, 1, 1_204);
        let mut leader = bramah_client::Leader::default();
        (leader.replica, leader.term) = (1, 7);
        status.leader = Some(leader);
        status.members = (1..=3)
            .map(|number| {
                let mut member = bramah_client::Member::default();
                (member.replica, member.client_address, member.voter) = (number, address(number), true);
                member
            })
            .collect();
        let mut traffic = Traffic::default();
        traffic.failed = uptime_ms / 1_000;
        status.traffic = Some(traffic);
        (address(replica), Ok(status))
    }

    pub(in crate::command::top) fn silence(replica: u64) -> Reply {
        (address(replica), Err(Error::InvalidArgument { message: "no answer".to_owned() }))
    }

    fn address(replica: u64) -> String {
        format!("10.0.0.{replica}:7501")
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_others_are_asked_when_the_given_replica_is_down() {
        let mut cell = TestCell::start(3).await.expect("a cell starts");
        let (given, mut members) = (cell.addresses()[..1].to_vec(), Vec::new());
        let (connect, limit) = (Client::builder(), Duration::from_secs(30));
        assert!(ask(&connect, &given, &mut members, limit).await.iter().any(|(_, reply)| reply.is_ok()));
        cell.kill(1).await;
        for _ in 0..2 {
            let replies = ask(&connect, &given, &mut members, limit).await;
            assert_eq!(replies.iter().filter(|(_, reply)| reply.is_ok()).count(), 2);
        }
        cell.stop().await;
    }

    #[test]
    fn rates_are_those_of_the_same_process() {
        let before = Sample::of(vec![answer(1, 4_000), answer(2, 4_000), answer(3, 9_000)]);
        let now = Sample::of(vec![answer(1, 6_000), answer(2, 8_000), answer(3, 1_000)]);
        let rates: Vec<_> = now
            .statuses()
            .map(|status| activity(&before, status).map(|activity| activity.failed_per_second))
            .collect();
        assert_eq!(rates, [Some(1.0), Some(1.0), None], "the third one has started anew");
        assert_eq!(total(&before, &now).map(|total| total.failed_per_second), Some(2.0));
        assert!(total(&now, &Sample::of(vec![silence(1)])).is_none());
    }

    #[test]
    fn a_leader_is_known_from_whoever_knows_the_newest() {
        let mut cut_off = answer(2, 1);
        if let Ok(status) = &mut cut_off.1 {
            status.leader.as_mut().expect("it has one").term = 6;
            status.leader.as_mut().expect("it has one").replica = 2;
        }
        let sample = Sample::of(vec![cut_off, answer(3, 1), silence(1)]);
        assert_eq!(sample.leader(), Some((1, 7)));
    }
}
