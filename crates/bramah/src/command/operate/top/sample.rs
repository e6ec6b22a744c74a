//! What all replicas say at one moment, and what has happened since the last one.

use std::time::Duration;

use bramah_client::diagnosis::{Problem, Severity};
use bramah_client::{ClientBuilder, ReplicaStatus, Traffic};

use crate::command::helpers::connect::status_replies_of_all;
use crate::command::operate::status::survey::{Reply, Survey};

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
    let replies = status_replies_of_all(connect, &addresses, false, limit).await;
    let answers = replies.iter().filter_map(|(_, reply)| reply.as_ref().ok());
    if let Some(newest) = answers.max_by_key(|status| status.applied_index) {
        *members = newest.members.iter().map(|member| member.client_address.clone()).collect();
    }
    replies
}

/// The requests that a replica has received since the last sample. `None` if it has started since then, or does not
/// count.
pub(super) fn activity(before: &Survey, status: &ReplicaStatus) -> Option<Activity> {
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
pub(super) fn total(before: &Survey, now: &Survey) -> Option<Activity> {
    now.statuses().filter_map(|status| activity(before, status)).reduce(|mut sum, one| {
        sum.traffic.add(&one.traffic);
        sum.writes_per_second += one.writes_per_second;
        sum.reads_per_second += one.reads_per_second;
        sum.failed_per_second += one.failed_per_second;
        sum
    })
}

/// The problems of the survey, and requests that failed, which show only between two surveys.
pub(super) fn problems(now: &Survey, total: Option<&Activity>) -> Vec<Problem> {
    let failed = total.map(|total| total.failed_per_second).filter(|failed| *failed > 0.0).map(|failed| {
        let advice = "clients retry automatically; if this persists, check the leader and its disk";
        Problem::new(Severity::Notice, format!("{failed:.1} requests per second got no response"), advice)
    });
    now.problems.iter().cloned().chain(failed).collect()
}

#[cfg(test)]
pub(super) mod tests {
    use bramah_client::diagnosis::StatusReply;
    use bramah_client::{Client, Error};
    use bramah_server::TestCell;

    use super::*;

    /// The answer of a replica of three, whose leader is replica 1.
    pub(in crate::command::operate::top) fn answer(replica: u64, uptime_ms: u64) -> Reply {
        let mut status = StatusReply {
            cell: "west".to_owned(),
            replica,
            process: replica + 100,
            role: if replica == 1 { "leader" } else { "follower" }.to_owned(),
            uptime_ms,
            nodes: 1_204,
            ..StatusReply::default()
        };
        let leader = status.leader.get_or_insert_default();
        leader.replica = 1;
        leader.term = 7;
        status.members.resize_with(3, Default::default);
        for (member, number) in status.members.iter_mut().zip(1..) {
            member.replica = number;
            member.client_address = address(number);
            member.voter = true;
        }
        status.traffic.get_or_insert_default().failed = uptime_ms / 1_000;
        (address(replica), Ok(status))
    }

    pub(in crate::command::operate::top) fn silence(replica: u64) -> Reply {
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
        let before = Survey::of(vec![answer(1, 4_000), answer(2, 4_000), answer(3, 9_000)]);
        let now = Survey::of(vec![answer(1, 6_000), answer(2, 8_000), answer(3, 1_000)]);
        let rates: Vec<_> = now
            .statuses()
            .map(|status| activity(&before, status).map(|activity| activity.failed_per_second))
            .collect();
        assert_eq!(rates, [Some(1.0), Some(1.0), None], "the third one has started anew");
        assert_eq!(total(&before, &now).map(|total| total.failed_per_second), Some(2.0));
        assert!(total(&now, &Survey::of(vec![silence(1)])).is_none());
    }
}
