//! A client whose leader goes silent asks another replica who leads (guarantee F-4).

use std::time::Duration;

use bramah_client::{LockStatus, Route};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use crate::fake::{Act, Cell, address, leader};

async fn led_by_the_first(replicas: u64) -> Cell {
    let cell = Cell::start(replicas).await;
    cell.elect(&leader(1, 5));
    cell
}

#[tokio::test(start_paused = true)]
async fn the_session_moves_as_soon_as_a_successor_is_elected() {
    // With several seeds, a client sometimes asks the second silent replica first.
    for (seed, route) in (0..8).zip([Route::Leader, Route::Fixed(0)].into_iter().cycle()) {
        let cell = led_by_the_first(5).await;
        let client = cell.client().route(route).seed(seed).connect().await.unwrap();
        for replica in [1, 2] {
            cell.behave(replica, |replica| replica.stopped = true);
        }
        let start = Instant::now();
        let election = async {
            sleep(Duration::from_millis(260)).await;
            assert_eq!(client.session().unwrap().replica, 1, "it stays until there is a successor");
            cell.elect(&leader(3, 6));
        };
        let counter = client.counter("/c");
        assert_eq!(tokio::join!(counter.increment(1), election).0.unwrap(), 1);
        assert!(start.elapsed() < Duration::from_millis(270), "{:?}", start.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_leader_is_not_left_and_all_sessions_of_a_client_ask_once() {
    let cell = led_by_the_first(3).await;
    let first = cell.client().route(Route::Leader).connect().await.unwrap();
    let clients = join_all((0..50).map(|_| first.another_session())).await;
    let clients: Vec<_> = clients.into_iter().map(Result::unwrap).collect();
    cell.behave(1, |replica| replica.then = Act::AnswerLate(Duration::from_millis(600)));
    for _ in 0..50 {
        join_all(clients.iter().map(async |client| client.counter("/c").increment(1).await.unwrap())).await;
    }
    let state = cell.state();
    assert_eq!(state.opened.len(), 51, "no session has moved");
    assert_eq!(state.lookups.len(), 1, "the sessions have learned how long answers take");
    assert!(state.lookups[0].1.is_closed(), "the look-up has ended");
}

#[tokio::test(start_paused = true)]
async fn a_far_leader_causes_no_look_up_and_neither_does_a_slow_follower() {
    for (replica, connect_ms) in [(1, 300), (2, 0)] {
        let cell = led_by_the_first(3).await;
        cell.network.set_connect_time(&address(replica), Duration::from_millis(connect_ms));
        cell.behave(replica, |replica| replica.then = Act::AnswerLate(Duration::from_millis(700)));
        let client = cell.client().addresses(address(replica)).route(Route::Any).connect().await.unwrap();
        client.counter("/c").increment(1).await.unwrap();
        assert!(cell.state().lookups.is_empty());
    }
}

/// Guarantee S-11: the silent replicas accept connections, as behind a load balancer.
#[tokio::test(start_paused = true)]
async fn the_only_replica_that_answers_is_found_before_the_lease_runs_out() {
    for (seed, answering) in (0..12).zip((2..=5).cycle()) {
        let cell = Cell::start(5).await;
        let client = cell.client().route(Route::Fixed(0)).seed(seed).connect().await.unwrap();
        let lock = client.lock("/l").await.unwrap();
        for replica in (1..=5).filter(|replica| *replica != answering) {
            cell.behave(replica, |replica| replica.stopped = true);
        }
        for _ in 0..300 {
            sleep(Duration::from_millis(100)).await;
            assert_eq!(lock.status(), LockStatus::Held, "seed {seed}");
        }
        assert_eq!(client.session().unwrap().replica, answering);
    }
}
