//! Which replica a session uses, and when it moves to another one.

use std::sync::Arc;
use std::time::Duration;

use bramah_client::{Client, Error, Route};
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use tokio::time::{Instant, sleep};

use crate::fake::{Act, Cell, Open, address, failure, leader};

async fn settle() {
    sleep(Duration::from_secs(1)).await;
}

/// The session moves to the leader while a call waits, and the call still succeeds.
#[tokio::test(start_paused = true)]
async fn a_session_moves_to_the_leader_without_failing_calls() {
    let cell = Cell::start(3).await;
    cell.behave(1, |replica| replica.then = Act::Ignore);
    let client = cell.client().connect().await.unwrap();
    let session = client.session().unwrap().session;
    let waiting = tokio::spawn({
        let counter = client.counter("/c");
        async move { counter.increment(1).await }
    });
    sleep(Duration::from_millis(100)).await;
    cell.tell(1, &v1::SessionReply { leader: Some(leader(2, 5)), ..Default::default() });
    assert_eq!(waiting.await.unwrap().unwrap(), 1);
    let info = client.session().unwrap();
    assert_eq!((info.session, info.replica, info.address), (session, 2, address(2)));
    let numbers: Vec<_> = cell.messages().into_iter().map(|seen| (seen.replica, seen.numbers)).collect();
    assert_eq!(numbers, [(1, vec![1]), (2, vec![1])]);
}

/// The session follows the newest leader, whichever replica names it, and does not return to an older one.
#[tokio::test(start_paused = true)]
async fn the_newest_leader_is_followed() {
    let cell = Cell::start(3).await;
    cell.behave(1, |replica| replica.leader = Some(leader(2, 5)));
    cell.behave(2, |replica| replica.leader = Some(leader(3, 6)));
    cell.behave(3, |replica| replica.leader = Some(leader(2, 5)));
    let client = cell.client().connect().await.unwrap();
    settle().await;
    assert_eq!(client.session().unwrap().replica, 3);
    settle().await;
    assert_eq!(cell.state().opened.len(), 3, "and there it stays");
}

#[tokio::test(start_paused = true)]
async fn a_leader_out_of_reach_leaves_the_session_where_it_is() {
    let cell = Cell::start(2).await;
    cell.network.hang(&address(2));
    cell.behave(1, |replica| replica.leader = Some(leader(2, 5)));
    let client = cell.client().connect().await.unwrap();
    for value in 1..=50 {
        sleep(Duration::from_millis(100)).await;
        assert_eq!(client.counter("/c").increment(1).await.unwrap(), value);
    }
    assert_eq!(client.session().unwrap().replica, 1);
    assert_eq!(cell.network.attempts(&address(2)), 2, "it isn't tried all the time");
    settle().await;
    sleep(Duration::from_secs(10)).await;
    assert!((3..=4).contains(&cell.network.attempts(&address(2))), "but again later");
}

#[tokio::test(start_paused = true)]
async fn other_routes_stay_until_the_connection_breaks() {
    for route in [Route::Any, Route::Fixed(1), Route::Fixed(4)] {
        let cell = Cell::start(3).await;
        let addresses = [1, 2, 3].map(address);
        for replica in 1..=3 {
            cell.behave(replica, |behaviour| behaviour.leader = Some(leader(replica % 3 + 1, 5)));
        }
        let client = cell.client().addresses(addresses).route(route).connect().await.unwrap();
        let first = client.session().unwrap().replica;
        if route != Route::Any {
            assert_eq!(first, 2, "the address with the index, counted around");
        }
        client.counter("/c").increment(1).await.unwrap();
        settle().await;
        assert_eq!(client.session().unwrap().replica, first);
        cell.kill(first);
        client.counter("/c").increment(1).await.unwrap();
        assert_ne!(client.session().unwrap().replica, first);
        assert_eq!(cell.counter("/c"), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn any_route_spreads_clients() {
    let cell = Cell::start(3).await;
    let mut replicas = std::collections::HashSet::new();
    for seed in 0..30 {
        let builder = cell.client().addresses([1, 2, 3].map(address)).route(Route::Any).seed(seed);
        replicas.insert(builder.connect().await.unwrap().session().unwrap().replica);
    }
    assert_eq!(replicas.len(), 3);
}

/// Guarantee F-4: a client needs only one address, because the cell tells it the others.
#[tokio::test(start_paused = true)]
async fn a_client_learns_the_other_addresses() {
    let cell = Cell::start(3).await;
    let client = cell.client().connect().await.unwrap();
    let session = client.session().unwrap().session;
    cell.kill(1);
    cell.kill(2);
    let start = Instant::now();
    assert_eq!(client.counter("/c").increment(1).await.unwrap(), 1);
    assert!(start.elapsed() < Duration::from_millis(100), "known addresses are tried at once");
    let info = client.session().unwrap();
    assert_eq!((info.session, info.replica), (session, 3));
}

/// Guarantee F-4: the client soon leaves a replica that is connected but suspended (SIGSTOP), even if the session has
/// no calls.
#[tokio::test(start_paused = true)]
async fn a_stopped_replica_is_left() {
    let cell = Cell::start(2).await;
    let client = cell.client().connect().await.unwrap();
    cell.behave(1, |replica| replica.stopped = true);
    let start = Instant::now();
    assert_eq!(client.counter("/c").increment(1).await.unwrap(), 1);
    let took = start.elapsed();
    assert!(took > Duration::from_millis(1100) && took < Duration::from_millis(1200), "{took:?}");
    assert_eq!(client.session().unwrap().replica, 2);

    cell.behave(1, |replica| replica.stopped = false);
    cell.behave(2, |replica| replica.stopped = true);
    sleep(Duration::from_secs(8)).await;
    let info = client.session().unwrap();
    assert_eq!(info.replica, 1, "the keep-alive went unanswered");
    assert!(info.lease_left > Duration::from_secs(4));
}

/// If opening the stream took long, the replica may be silent for longer.
#[tokio::test(start_paused = true)]
async fn a_far_replica_may_be_silent_longer() {
    let cell = Cell::start(2).await;
    cell.behave(1, |replica| replica.opens.push_back(Open::AcceptLate(Duration::from_millis(200))));
    let client = cell.client().connect().await.unwrap();
    cell.behave(1, |replica| replica.stopped = true);
    let start = Instant::now();
    assert_eq!(client.counter("/c").increment(1).await.unwrap(), 1);
    let took = start.elapsed();
    assert!(took > Duration::from_millis(2000) && took < Duration::from_millis(2200), "{took:?}");
    assert_eq!(client.session().unwrap().replica, 2);
}

/// The client stays at a replica that answers slowly but is alive, however long a call takes.
#[tokio::test(start_paused = true)]
async fn a_slow_replica_is_not_left() {
    let cell = Cell::start(2).await;
    let client = cell.client().connect().await.unwrap();
    cell.behave(1, |replica| replica.acts.push_back(Act::AnswerLate(Duration::from_secs(9))));
    assert_eq!(client.counter("/c").increment(1).await.unwrap(), 1);
    assert_eq!(client.session().unwrap().replica, 1);
    assert_eq!(cell.messages().len(), 1, "sent once");
}

/// If no replica can be reached, each call fails at its deadline. The error lists the addresses that were tried, and
/// says that nothing was done.
#[tokio::test(start_paused = true)]
async fn nobody_there_is_told_with_all_addresses() {
    let cell = Cell::start(3).await;
    let client = cell.client().deadline(Duration::from_secs(4)).connect().await.unwrap();
    cell.kill(1);
    cell.kill(2);
    cell.kill(3);
    cell.network.hang(&address(3));
    settle().await;
    let error = client.counter("/c").increment(1).await.unwrap_err();
    assert!(matches!(error, Error::DeadlineExceeded { may_have_been_done: false, .. }), "{error:?}");
    let text = error.to_string();
    for part in ["increment /c was not sent within 4 s", "replica-1:1: ", "connection refused"] {
        assert!(text.contains(part), "{part:?} in {text}");
    }
    assert!(
        text.contains("replica-3:1: transport error: no connection to replica-3:1 within 1000 ms"),
        "{text}"
    );
    let attempts = cell.network.attempts(&address(1));
    assert!(attempts < 40, "{attempts} attempts in 5 s: there are rests between the rounds");

    let start = Instant::now();
    let builder = cell.client().addresses([address(1), address(2)]).deadline(Duration::from_secs(1));
    let error = builder.connect().await.unwrap_err();
    assert!(start.elapsed() < Duration::from_millis(1100));
    assert!(matches!(error, Error::Unavailable { may_have_been_done: false, .. }), "{error:?}");
    assert!(error.to_string().contains("no session was opened within 1 s: replica-1:1: "), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_replica_tells_its_status() {
    let cell = Cell::start(2).await;
    let client = cell.client().connect().await.unwrap();
    let status = client.status().await.unwrap();
    assert_eq!((status.cell.as_str(), status.replica, status.digest), ("fake", 1, None));
    let transport = Arc::new(cell.network.clone());
    let ask = |replica| {
        Client::status_over(transport.clone(), address(replica).leak(), true, Duration::from_secs(2))
    };
    assert_eq!(ask(2).await.unwrap().digest, Some(99));
    cell.behave(2, |replica| replica.stopped = true);
    let error = ask(2).await.unwrap_err();
    assert!(error.to_string().contains("replica-2:1 did not report its status within 2 s"), "{error}");
    let error = ask(9).await.unwrap_err();
    assert!(
        matches!(&error, Error::Unavailable { message, .. } if message.contains("replica-9:1: ")),
        "{error}"
    );
}

/// A replica may be cut off from the others but not from its clients. The client leaves it when it has known of no
/// leader for longer than an election takes, whatever it answers meanwhile. It leaves a replaced leader sooner.
#[tokio::test(start_paused = true)]
async fn a_replica_without_a_leader_is_left() {
    for (led_by, route, millis) in [(1, Route::Leader, 150), (3, Route::Fixed(0), 1_000)] {
        let cell = Cell::start(3).await;
        cell.behave(1, |replica| replica.leader = Some(leader(led_by, 5)));
        cell.behave(2, |replica| replica.leader = Some(leader(2, 6)));
        cell.behave(3, |replica| replica.leader = Some(leader(2, 6)));
        let client = cell.client().route(route).connect().await.unwrap();
        let session = client.session().unwrap().session;
        let mut watch = client.watch("/f").await.unwrap();
        cell.behave(1, |replica| (replica.then, replica.extends_nothing) = (Act::Ignore, true));
        cell.tell(1, &v1::SessionReply { leader: Some(nobody(5)), ..Default::default() });
        let start = Instant::now();
        assert_eq!(client.counter("/c").increment(1).await.unwrap(), 1);
        let took = start.elapsed();
        assert!((millis..millis + 100).contains(&took.as_millis()), "{took:?}");
        let info = client.session().unwrap();
        assert!(info.session == session && info.replica != 1, "{info:?}");
        cell.act(|world| assert_eq!(world.set("/f", "new"), 1));
        watch.next().await.unwrap();
        settle().await;
        let last = if route == Route::Leader { 2 } else { info.replica };
        assert_eq!((client.session().unwrap().replica, cell.counter("/c")), (last, 1));
    }
}

/// The client leaves such a replica even if it makes no calls, because it may wait for events.
#[tokio::test(start_paused = true)]
async fn a_replica_without_a_leader_is_left_by_who_only_watches() {
    let cell = Cell::start(2).await;
    cell.behave(2, |replica| replica.leader = Some(leader(2, 6)));
    let client = cell.client().route(Route::Any).connect().await.unwrap();
    let mut watch = client.watch("/f").await.unwrap();
    cell.tell(1, &v1::SessionReply { leader: Some(nobody(5)), ..Default::default() });
    sleep(Duration::from_millis(1100)).await;
    assert_eq!(client.session().unwrap().replica, 2);
    cell.act(|world| assert_eq!(world.set("/f", "new"), 1));
    watch.next().await.unwrap();
}

fn nobody(term: u64) -> v1::Leader {
    v1::Leader { term, ..Default::default() }
}

/// The client stays at a replica that knows of no leader until another replica knows of one.
#[tokio::test(start_paused = true)]
async fn a_replica_without_a_leader_is_kept_if_none_has_one() {
    let cell = Cell::start(3).await;
    let client = cell.client().route(Route::Any).connect().await.unwrap();
    let tell = |leader| cell.tell(1, &v1::SessionReply { leader: Some(leader), ..Default::default() });
    tell(nobody(5));
    sleep(Duration::from_millis(900)).await;
    tell(leader(1, 6));
    sleep(Duration::from_secs(5)).await;
    let attempts = || cell.network.attempts(&address(2)) + cell.network.attempts(&address(3));
    assert_eq!(attempts(), 0, "an election is no reason to leave");

    for replica in [2, 3] {
        let refusal = failure(Code::Unavailable, "no leader");
        cell.behave(replica, |replica| replica.opens = vec![Open::Refuse(refusal); 100].into());
    }
    tell(nobody(7));
    for value in 1..=10 {
        settle().await;
        assert_eq!(client.counter("/c").increment(1).await.unwrap(), value);
    }
    assert_eq!(client.session().unwrap().replica, 1);
    assert!((10..=40).contains(&attempts()), "{} looks in 9 s", attempts());

    // It knows of a leader again while the client is trying another replica.
    for replica in [2, 3] {
        cell.behave(replica, |replica| replica.opens = vec![Open::AcceptLate(Duration::from_secs(1))].into());
    }
    settle().await;
    tell(leader(1, 8));
    sleep(Duration::from_secs(5)).await;
    assert_eq!(client.session().unwrap().replica, 1);
}

/// A call without a session does not spend all its time on a silent replica.
#[tokio::test(start_paused = true)]
async fn a_single_call_asks_another_replica_too() {
    let cell = Cell::start(3).await;
    let builder = cell.client().addresses([1, 2, 3].map(address)).deadline(Duration::from_secs(5));
    let client = builder.without_session().await.unwrap();
    cell.behave(1, |replica| replica.stopped = true);
    cell.behave(2, |replica| replica.stopped = true);
    let start = Instant::now();
    assert_eq!(client.counter("/c").increment(1).await.unwrap(), 1);
    let took = start.elapsed();
    assert!(took >= Duration::from_secs(2) && took < Duration::from_millis(2100), "{took:?}");
    client.counter("/c").get().await.unwrap();
    assert_eq!(cell.network.attempts(&address(1)), 1, "the next call begins where the last one was answered");
    cell.behave(3, |replica| replica.stopped = true);
    let error = client.counter("/c").increment(1).await.unwrap_err();
    assert!(error.may_have_been_done(), "{error:?}");
    for replica in 1..=3 {
        let trouble = format!("replica-{replica}:1: it did not answer in time");
        assert!(error.to_string().contains(&trouble), "{error}");
    }
    let error = client.counter("/c").get().await.unwrap_err();
    assert!(!error.may_have_been_done(), "{error:?}");
}
