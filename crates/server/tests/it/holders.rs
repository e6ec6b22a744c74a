//! What becomes of the recipes of a client that dies, and who is told that the leader is another one.

use std::time::Duration;

use bramah_client::{Client, Error, SessionEvent};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::raw::LIMIT;
use crate::recipes::{Cell, cell, in_long_time, in_time};

/// How long those who should wait are seen waiting.
const A_WHILE: Duration = Duration::from_millis(300);

/// A client with a runtime of its own: when that is gone nothing of it goes on and nothing ends as it should, as if its
/// machine was gone.
struct Doomed(Option<Runtime>);

impl Doomed {
    /// Does the work, and keeps what comes of it until death.
    async fn holding<T, F>(cell: &Cell, work: impl FnOnce(Client) -> F + Send + 'static) -> Doomed
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send,
    {
        let (doomed, held) = Self::begin(cell, work);
        in_time(held).await.expect("it is held");
        doomed
    }

    /// Begins the work; tells when it is done.
    fn begin<T, F>(
        cell: &Cell,
        work: impl FnOnce(Client) -> F + Send + 'static,
    ) -> (Doomed, oneshot::Receiver<()>)
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send,
    {
        let addresses: Vec<_> =
            cell.replicas.iter().map(|replica| replica.server.client_address().to_string()).collect();
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a thread");
        let (done, told) = oneshot::channel();
        runtime.spawn(async move {
            // Long enough that a busy machine ends no session of one who lives.
            let lease = Duration::from_secs(3);
            let client = Client::builder().addresses(addresses).lease(lease).connect().await;
            let client = client.expect("the cell is there");
            let _held = work(client.clone()).await.expect("it works");
            let _ = done.send(());
            std::future::pending::<()>().await;
        });
        (Doomed(Some(runtime)), told)
    }

    fn die(mut self) {
        self.0.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

impl Drop for Doomed {
    fn drop(&mut self) {
        // Where a test has failed; one can't wait for it here.
        self.0.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

/// Guarantees L-5, L-6: the permit of one who died is had by the next who waits, and not before its session is over.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_permit_of_one_who_died_is_free() {
    let cell = cell().await;
    let client = &cell.clients[0];
    let doomed =
        Doomed::holding(&cell, async |client: Client| client.semaphore("/s", 2)?.acquire().await).await;
    let semaphore = client.semaphore("/s", 2).unwrap();
    let mine = in_time(semaphore.acquire()).await.unwrap();
    assert!(in_time(semaphore.try_acquire()).await.unwrap().is_none(), "both are had");
    let mut waiting = tokio::spawn({
        let semaphore = semaphore.clone();
        async move { semaphore.acquire().await }
    });
    assert!(timeout(A_WHILE, &mut waiting).await.is_err(), "it lives");
    doomed.die();
    let its = in_long_time(waiting).await.unwrap().unwrap();
    assert_ne!(its.sequencer().path, mine.sequencer().path);
}

/// Guarantee L-5: nobody has the permit of one who died before its lock-delay is over.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_permit_has_a_lock_delay() {
    let cell = cell().await;
    let client = &cell.clients[0];
    // Long enough to be seen despite a stall and an election.
    let delay = Duration::from_secs(4);
    let doomed = Doomed::holding(&cell, async move |client: Client| {
        client.semaphore("/s", 1)?.lock_delay(delay).acquire().await
    });
    let doomed = doomed.await;
    let waiting = tokio::spawn({
        let client = client.clone();
        async move { client.semaphore("/s", 1)?.acquire().await }
    });
    doomed.die();
    let delayed = async {
        loop {
            let locks = client.lock_page().below("/s").limit(10).await.unwrap().locks;
            if let Some(lock) = locks.into_iter().find(|lock| lock.holder_count == 0) {
                return lock;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let lock = in_long_time(delayed).await;
    assert!(lock.delay_left_ms > 0 && lock.waiter_count == 1, "{lock:?}");
    drop(in_time(waiting).await.unwrap().unwrap());
}

/// A party that dies before the others have come is not counted, and one that dies later keeps nobody from leaving.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_party_that_died_has_left() {
    let cell = cell().await;
    let clients = &cell.clients;
    let (doomed, _) = Doomed::begin(&cell, async |client: Client| client.barrier("/bar", 2).enter().await);
    let parties = async |count| {
        while clients[0].stat("/bar/round").await.map_or(0, |round| round.children) != count {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    in_time(parties(1)).await;
    doomed.die();
    in_long_time(parties(0)).await;
    let mut early = tokio::spawn({
        let client = clients[0].clone();
        async move { client.barrier("/bar", 2).enter().await }
    });
    assert!(timeout(A_WHILE, &mut early).await.is_err(), "one is missing");
    let doomed = Doomed::holding(&cell, async |client: Client| client.barrier("/bar", 2).enter().await).await;
    let leaving = in_time(early).await.unwrap().unwrap().leave();
    let mut leaving = Box::pin(leaving);
    assert!(timeout(A_WHILE, &mut leaving).await.is_err(), "the other one is there");
    doomed.die();
    in_long_time(leaving).await.unwrap();
}

/// A taker that dies while it waits leaves the items to the next.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_taker_that_died_leaves_the_items() {
    let cell = cell().await;
    let clients = &cell.clients;
    let (doomed, _) = Doomed::begin(&cell, async |client: Client| client.queue("/q").take().await);
    let first_in_line = async {
        while clients[0].lock_page().below("/q/lock").limit(1).await.unwrap().locks.is_empty() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    in_time(first_in_line).await;
    doomed.die();
    in_time(clients[1].queue("/q").put("work")).await.unwrap();
    assert_eq!(in_long_time(clients[2].queue("/q").take()).await.unwrap().contents, "work");
    assert_eq!(in_time(clients[0].queue("/q").try_take()).await.unwrap(), None, "it was taken once");
}

/// Guarantee N-4: an ephemeral lock is one's as long as that lives, and says whose it is.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_ephemeral_lock_lives_as_long_as_its_maker() {
    let cell = cell().await;
    let client = &cell.clients[0];
    in_time(async {
        assert_eq!(client.ephemeral_lock_holder("/e").await.unwrap(), None);
        let mine = client.ephemeral_lock("/e", "me").await.unwrap().expect("nobody has it");
        assert!(cell.clients[1].ephemeral_lock("/e", "you").await.unwrap().is_none());
        assert_eq!(cell.clients[1].ephemeral_lock_holder("/e").await.unwrap().unwrap(), "me");
        assert!(client.stat("/e").await.unwrap().ephemeral && mine.handle().created());
        mine.release().await;
        assert_eq!(client.ephemeral_lock_holder("/e").await.unwrap(), None);
    })
    .await;
    let doomed =
        Doomed::holding(&cell, async |client: Client| client.ephemeral_lock("/e", "doomed").await).await;
    assert_eq!(client.ephemeral_lock_holder("/e").await.unwrap().unwrap(), "doomed");
    doomed.die();
    let mine = async {
        loop {
            if let Some(mine) = client.ephemeral_lock("/e", "me").await.unwrap() {
                return mine;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    drop(in_long_time(mine).await);
}

/// Guarantee E-1: whoever has a session, at whichever replica, is told that the leader is another one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_are_told_that_the_leader_failed_over() {
    let mut cell = cell().await;
    let mut followers = Vec::new();
    for (index, client) in cell.clients.iter().enumerate() {
        // It has heard of the first.
        in_time(client.counter("/n").increment(1)).await.unwrap();
        followers.push((index, client.session_events()));
    }
    // Only now, so that no client misses a change that comes before the leader is killed.
    let (leader, term) = cell.current_leader().await;
    followers.remove(leader);
    cell.replicas.remove(leader).server.kill().await;
    for (index, mut events) in followers {
        let told = async {
            loop {
                let told = events.next().await.expect("the client goes on");
                if let SessionEvent::LeaderChanged { leader: now } = told
                    && now.replica != leader as u64 + 1
                    && now.term > term
                {
                    return now;
                }
            }
        };
        let now = timeout(LIMIT, told).await.unwrap_or_else(|_| panic!("replica {} told nothing", index + 1));
        assert!(!now.address.is_empty(), "{now:?}");
    }
}
