//! Instances come and go, and the proxy itself stops.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use bramah_proxy::{PolicyKind, Settings, Stopped, Upstreams};
use http::Request;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::Semaphore;

use crate::support::*;

/// Eight clients, each with one request after the other.
struct Load {
    ends: Arc<AtomicBool>,
    /// How many answers each client has had.
    answered: Vec<Arc<AtomicUsize>>,
    clients: tokio::task::JoinSet<()>,
}

impl Load {
    /// With `posts`, every second client sends what is not sent twice.
    async fn start(running: &Running, posts: bool) -> Self {
        let ends = Arc::new(AtomicBool::new(false));
        let answered: Vec<Arc<AtomicUsize>> = (0..8).map(|_| Arc::default()).collect();
        let mut clients = tokio::task::JoinSet::new();
        for (number, answered) in answered.iter().enumerate() {
            let (ends, answered) = (Arc::clone(&ends), Arc::clone(answered));
            let mut client = running.client().await;
            clients.spawn(async move {
                while !ends.load(SeqCst) {
                    let answer = if posts && number % 2 == 1 {
                        client.send("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\nhi").await;
                        client.answer().await
                    } else {
                        client.get("/").await
                    };
                    assert_eq!(answer.status, 200, "{answer:?}");
                    answered.fetch_add(1, SeqCst);
                }
            });
        }
        Load { ends, answered, clients }
    }

    fn counts(&self) -> Vec<usize> {
        self.answered.iter().map(|count| count.load(SeqCst)).collect()
    }

    /// Waits until the requests that are under way now have been answered.
    async fn wait_for_answers(&self) {
        let before = self.counts();
        let all_went_on = || self.counts().iter().zip(&before).all(|(now, before)| now > before);
        until("each client has another answer", all_went_on).await;
    }

    /// Ends it. No request has failed.
    async fn end(self) {
        until("there was some load", || self.counts().iter().sum::<usize>() > 100).await;
        self.ends.store(true, SeqCst);
        within(self.clients.join_all()).await;
    }
}

/// Guarantee F-2: instances come and go under load, and no request fails; each has time to end what is under way.
#[tokio::test]
async fn f_2_no_request_fails_because_an_instance_came_or_left() {
    let settings = Settings { policy: PolicyKind::RoundRobin, workers: 2, ..Settings::default() };
    let mut servers = vec![Server::named("a").await, Server::named("a").await];
    let addresses = |servers: &[Server]| servers.iter().map(|server| server.address).collect::<Vec<_>>();
    let running = Running::start(settings, &addresses(&servers)).await;
    let load = Load::start(&running, true).await;
    for _ in 0..20 {
        servers.push(Server::named("a").await);
        running.tell(&addresses(&servers));
        let leaving = servers.remove(0);
        running.tell(&addresses(&servers));
        let id = leaving.address.to_string();
        until("it is told", || running.figures().instances.iter().all(|one| one.id != id)).await;
        // A request may be on its way there by a connection that the instance has not accepted yet.
        load.wait_for_answers().await;
        leaving.leave().await;
    }
    load.end().await;
    assert_eq!(running.figures().answers[4], 0);
}

/// Guarantee F-2: instances join, leave in order, and die without a word while the registry is told late or not at all; no request
/// fails that can be sent again.
#[tokio::test]
async fn f_2_a_storm_of_joins_leaves_and_deaths_fails_nothing() {
    let mut random = StdRng::seed_from_u64(1);
    let settings = Settings { workers: 2, ..Settings::default() };
    let mut servers = Vec::new();
    for _ in 0..5 {
        servers.push(Server::named("a").await);
    }
    let addresses = |servers: &[Server]| servers.iter().map(|server| server.address).collect::<Vec<_>>();
    let running = Running::start(settings, &addresses(&servers)).await;
    let load = Load::start(&running, false).await;
    let pause = |random: &mut StdRng, longest| {
        tokio::time::sleep(Duration::from_millis(random.random_range(0..longest)))
    };
    for _ in 0..40 {
        let place = random.random_range(0..servers.len());
        match random.random_range(0..3) {
            0 if servers.len() < 8 => servers.push(Server::named("a").await),
            1 if servers.len() > 3 => {
                let leaving = servers.swap_remove(place);
                running.tell(&addresses(&servers));
                leaving.leave().await;
            }
            2 if servers.len() > 3 => {
                servers.swap_remove(place).kill().await;
                // Its session has not expired yet, or the cell is away.
                pause(&mut random, 300).await;
            }
            _ => {}
        }
        running.tell(&addresses(&servers));
        pause(&mut random, 60).await;
    }
    load.end().await;
    assert_eq!(running.figures().retries_denied, 0, "a retry within the budget would have saved them");
}

/// Guarantee F-2: one that left gets nothing more, and connections to it are closed; what is under way there ends there.
#[tokio::test]
async fn f_2_who_left_gets_nothing_more() {
    static ANSWERS: Semaphore = Semaphore::const_new(0);
    let slow = Server::start(false, |_| async {
        drop(ANSWERS.acquire().await.expect("it is open"));
        text("slow")
    })
    .await;
    let running = Running::start(Settings::default(), &[slow.address]).await;
    let mut client = running.client().await;
    client.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
    until("it is under way", || slow.connections() == 1).await;

    let next = Server::named("next").await;
    running.tell(&[next.address]);
    until("it is told", || running.figures().instances[0].address == next.address.to_string()).await;
    ANSWERS.add_permits(1);
    assert_eq!(client.answer().await.body, "slow");
    for _ in 0..5 {
        assert_eq!(client.get("/").await.body, "next");
    }
    assert_eq!(slow.connections(), 1);
}

/// Guarantee F-2: an instance whose address changes keeps its name.
#[tokio::test]
async fn f_2_an_instance_that_moves_is_followed() {
    let (one, other) = (Server::named("one").await, Server::named("other").await);
    let running = Running::start(Settings::default(), &[]).await;
    for server in [&one, &other] {
        running
            .instances
            .send_replace(Arc::new(Upstreams { instances: vec![upstream("a", server.address)] }));
        let address = server.address.to_string();
        until("it is told", || running.figures().instances.iter().any(|one| one.address == address)).await;
        let body = running.client().await.get("/").await.body;
        assert_eq!(body, if server.address == one.address { "one" } else { "other" });
    }
}

/// Guarantee F-2: when nobody tells of instances any more, it goes on with what it knew last.
#[tokio::test]
async fn f_2_without_news_it_goes_on() {
    let server = Server::named("a").await;
    let Running { proxy, instances } = Running::start(Settings::default(), &[server.address]).await;
    drop(instances);
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(Client::connect(proxy.address()).await.get("/").await.body, "a");
}

/// Guarantee F-2: told to stop, it finishes what is under way, says so to clients of either version, and takes nothing more.
#[tokio::test]
async fn f_2_stopping_finishes_what_is_under_way() {
    static ANSWERS: Semaphore = Semaphore::const_new(1);
    let server = Server::start(false, |_| async {
        ANSWERS.acquire().await.expect("it is open").forget();
        text("a")
    })
    .await;
    let running = Running::start(Settings::default(), &[server.address]).await;
    let (mut busy, mut idle) = (running.client().await, running.client().await);
    assert_eq!(idle.get("/").await.status, 200);
    let mut h2 = http2(running.address()).await;
    busy.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
    let request = Request::get("http://a/").body(full("")).expect("a request");
    let answer = tokio::spawn(async move { h2.send_request(request).await });
    until("both are under way", || running.figures().requests_now == 2).await;
    let address = running.address();
    let stopping = tokio::spawn(running.proxy.stop(Duration::from_secs(30)));
    assert_eq!(idle.rest().await.0, "", "an idle connection is closed");
    ANSWERS.add_permits(2);
    let last = busy.answer().await;
    assert_eq!((last.status, header(&last.head, "connection")), (200, Some("close")));
    assert!(busy.rest().await.1);
    let answer = within(answer).await.expect("no panic").expect("an answer");
    assert_eq!(read(answer).await, "a");
    assert_eq!(within(stopping).await.expect("no panic"), Stopped::Drained);
    assert!(tokio::net::TcpStream::connect(address).await.is_err());
}

/// Guarantee F-2: told to stop, it answers also those whose connection is there and whose request is on the way, whether it is the first
/// or not.
#[tokio::test]
async fn f_2_stopping_answers_what_is_on_the_way() {
    let server = Server::named("a").await;
    // The proxy waits only a second for last requests.
    let stopping = despite_stalls(async || {
        let running = Running::start(Settings::default(), &[server.address]).await;
        let mut clients = vec![running.client().await, running.client().await];
        until("both are there", || running.figures().connections_now == 2).await;
        assert_eq!(clients[0].get("/").await.status, 200);
        let stopping = tokio::spawn(running.proxy.stop(Duration::from_secs(30)));
        tokio::time::sleep(Duration::from_millis(100)).await;
        for mut client in clients {
            client.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
            if !client.is_answered().await {
                return Err("a connection was closed without an answer".to_owned());
            }
            let answer = client.answer().await;
            assert_eq!((answer.status, header(&answer.head, "connection")), (200, Some("close")));
        }
        Ok(stopping)
    })
    .await;
    assert_eq!(within(stopping).await.expect("no panic"), Stopped::Drained);
}

/// Guarantee F-2: what doesn't end in time is broken off, and counted.
#[tokio::test]
async fn f_2_stopping_has_a_limit() {
    let server = Server::start(false, |_| async {
        tokio::time::sleep(Duration::from_secs(100)).await;
        text("a")
    })
    .await;
    let running = Running::start(Settings::default(), &[server.address]).await;
    let mut client = running.client().await;
    client.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
    until("it is under way", || running.figures().requests_now == 1).await;
    let stopped = within(running.proxy.stop(Duration::from_millis(100))).await;
    assert_eq!(stopped, Stopped::BrokenOff { connections: 1 });
    assert_eq!(client.rest().await.0, "");
}

/// Guarantee F-2: workers share a port, and each serves.
#[tokio::test]
async fn f_2_workers_share_the_port() {
    let server = Server::named("a").await;
    let running = Running::start(Settings { workers: 3, ..patient() }, &[server.address]).await;
    for _ in 0..30 {
        assert_eq!(running.client().await.get("/").await.body, "a");
    }
    assert!(server.connections() <= 3, "each worker has a pool of its own");
    assert_eq!(running.figures().requests, 30);
}
