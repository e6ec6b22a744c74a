//! How many sessions share connections, and spread over the replicas (guarantee F-4).

use std::collections::BTreeSet;
use std::time::Duration;

use bramah_client::{Client, Route, Watch};
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use crate::fake::{Cell, Open, address, failure, leader};

const MINUTE: Duration = Duration::from_secs(60);

fn replica_of(client: &Client) -> u64 {
    client.session().unwrap().replica
}

/// A watch keeps each session from ending as idle.
async fn further_sessions(first: &Client, count: usize) -> Vec<(Client, Watch)> {
    let mut sessions = Vec::new();
    for _ in 0..count {
        let client = first.another_session().await.unwrap();
        let watch = client.watch("/a").await.unwrap();
        sessions.push((client, watch));
    }
    sessions
}

#[tokio::test(start_paused = true)]
async fn further_sessions_share_connections_spread_and_survive_a_replica() {
    let cell = Cell::start(3).await;
    let first = cell.client().addresses([1, 2, 3].map(address)).connect().await.unwrap();
    let sessions = further_sessions(&first, 30).await;
    let numbers =
        || sessions.iter().map(|(client, _)| client.session().unwrap().session).collect::<BTreeSet<_>>();
    let replicas = || sessions.iter().map(|(client, _)| replica_of(client)).collect::<BTreeSet<_>>();
    let before = numbers();
    assert_eq!((before.len(), replicas()), (30, [1, 2, 3].into()));
    assert_eq!([1, 2, 3].map(|replica| cell.network.attempts(&address(replica))), [1; 3]);
    first.close().await;
    let moving: Vec<_> = sessions.iter().filter(|(client, _)| replica_of(client) == 2).collect();
    cell.kill(2);
    sleep(Duration::from_secs(5)).await;
    assert_eq!(moving.iter().map(|(client, _)| replica_of(client)).collect::<BTreeSet<_>>(), [1, 3].into());
    sleep(MINUTE).await;
    assert_eq!((numbers(), replicas()), (before.clone(), [1, 3].into()));
    cell.start_replica(2).await;
    sleep(MINUTE * 5).await;
    assert_eq!((numbers(), replicas()), (before, [1, 2, 3].into()));
}

#[tokio::test(start_paused = true)]
async fn sessions_do_not_queue_at_a_replica_without_a_leader() {
    let cell = Cell::start(2).await;
    let first = cell.client().addresses([1, 2].map(address)).connect().await.unwrap();
    let refusal = Open::Refuse(failure(Code::Unavailable, "no leader"));
    cell.behave(2, |replica| replica.opens.extend(vec![refusal; 400]));
    let opened = join_all((0..400).map(|_| first.another_session())).await;
    assert!(opened.iter().all(|client| replica_of(client.as_ref().unwrap()) == 1));
    cell.behave(2, |replica| {
        assert!(replica.opens.len() >= 400 - 64, "only the first ones have asked there")
    });
}

#[tokio::test(start_paused = true)]
async fn quiet_sessions_leave_the_leader_and_return_when_they_get_busy() {
    let cell = Cell::start(3).await;
    (1..=3).for_each(|replica| cell.behave(replica, |behaviour| behaviour.leader = Some(leader(1, 5))));
    let mut sessions = Vec::new();
    for seed in 0..30 {
        let client = cell.client().seed(seed).connect().await.unwrap();
        sessions.push((client.watch("/a").await.unwrap(), client));
    }
    let pinned = cell.client().seed(99).route(Route::Leader).connect().await.unwrap();
    let _watch = pinned.watch("/a").await.unwrap();
    let replicas = || sessions.iter().map(|(_, client)| replica_of(client)).collect::<BTreeSet<_>>();
    assert_eq!(replicas(), [1].into());
    sleep(MINUTE).await;
    assert_eq!((replicas(), replica_of(&pinned)), ([1, 2, 3].into(), 1));
    for (_, client) in &sessions {
        for _ in 0..10 {
            client.counter("/c").increment(1).await.unwrap();
        }
    }
    sleep(Duration::from_secs(1)).await;
    assert_eq!((replicas(), cell.counter("/c")), ([1].into(), 300));
    for _ in 0..90 {
        sleep(Duration::from_secs(1)).await;
        for (_, client) in &sessions {
            assert_eq!(client.counter("/c").get().await.unwrap(), 300);
        }
    }
    assert_eq!(replicas(), [1, 2, 3].into(), "reads spread, however many they are");
}

#[tokio::test(start_paused = true)]
async fn a_session_leaves_a_replica_that_answers_keep_alives_slowly() {
    let cell = Cell::start(2).await;
    let client = cell.client().route(Route::Any).connect().await.unwrap();
    let _watch = client.watch("/a").await.unwrap();
    // The test answers in place of the replica.
    cell.behave(1, |replica| replica.stopped = true);
    let keep_alives = || cell.state().seen.iter().filter(|seen| seen.keep_alive).count();
    let (mut answered, began) = (0, Instant::now());
    while replica_of(&client) == 1 && began.elapsed() < MINUTE {
        if keep_alives() > answered {
            sleep(Duration::from_millis(330)).await;
            cell.tell(1, &v1::SessionReply { lease_ms: 12_000, ..Default::default() });
            answered += 1;
        }
        sleep(Duration::from_millis(10)).await;
    }
    assert!(replica_of(&client) == 2 && (3..=10).contains(&answered), "after {answered} answers");
}

#[tokio::test(start_paused = true)]
async fn sessions_spread_over_the_near_replicas_and_avoid_a_far_leader() {
    let cell = Cell::start(4).await;
    for (replica, ms) in [(1, 1), (2, 3), (3, 30), (4, 80)] {
        cell.behave(replica, |it| {
            (it.round_trip, it.leader) = (Duration::from_millis(ms), Some(leader(3, 5)))
        });
    }
    let mut sessions = Vec::new();
    for seed in 0..20 {
        let client = cell.client().addresses([address(seed % 4 + 1)]).seed(seed).connect().await.unwrap();
        sessions.push((client.watch("/a").await.unwrap(), client));
    }
    let replicas = || sessions.iter().map(|(_, client)| replica_of(client)).collect::<BTreeSet<_>>();
    sleep(Duration::from_secs(1)).await;
    assert_eq!(
        sessions.iter().filter(|(_, client)| replica_of(client) > 2).count(),
        5,
        "those that began at the leader"
    );
    sleep(MINUTE).await;
    assert_eq!(replicas(), [1, 2].into());
    cell.kill(1);
    sleep(MINUTE * 10).await;
    assert_eq!(replicas(), [2].into());
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_was_only_busy_turns_out_to_be_near() {
    let cell = Cell::start(2).await;
    (1..=2).for_each(|replica| cell.behave(replica, |it| it.leader = Some(leader(2, 5))));
    cell.behave(2, |it| it.round_trip = Duration::from_millis(50));
    let client = cell.client().addresses([address(1)]).connect().await.unwrap();
    let _watch = client.watch("/a").await.unwrap();
    sleep(Duration::from_secs(1)).await;
    assert_eq!(replica_of(&client), 1);
    cell.behave(2, |it| it.round_trip = Duration::ZERO);
    sleep(Duration::from_secs(10)).await;
    assert_eq!(replica_of(&client), 2);
}
