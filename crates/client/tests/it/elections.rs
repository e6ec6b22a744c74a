//! Workers and observers of an election, and other unlimited waits, outlast outages.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use crate::fake::{Cell, LEASE};

const OUTAGE: Duration = Duration::from_secs(30);

#[tokio::test(start_paused = true)]
async fn unlimited_waits_may_begin_in_an_outage() {
    let cell = Cell::start(1).await;
    let client = cell.client().connect().await.unwrap();
    let handle = client.open("/h").write().create().await.unwrap();
    let (election, semaphore) = (client.election("/e"), client.semaphore("/s", 2).unwrap());
    let mut observer = election.observe().await.unwrap();
    cell.kill(1);
    let (lock, acquired, permit, leadership, leader, ()) = tokio::join!(
        client.lock("/l").into_future(),
        handle.acquire(bramah_client::LockMode::Exclusive),
        semaphore.acquire(),
        election.campaign("me"),
        observer.next(),
        async {
            sleep(OUTAGE).await;
            cell.start_replica(1).await;
        },
    );
    assert_eq!(
        [lock.err(), acquired.err(), permit.err(), leadership.err(), leader.err()],
        [const { None }; 5]
    );
}

#[tokio::test(start_paused = true)]
async fn a_worker_works_only_while_it_leads() {
    // The session survives the first outage, and expires in the second.
    for outage in [OUTAGE, 4 * OUTAGE] {
        let cell = Cell::start(1).await;
        let election = cell.client().connect().await.unwrap().election("/e");
        let (started, mut starts) = mpsc::unbounded_channel();
        let worker = tokio::spawn(async move {
            let work = |sequencer: bramah_client::Sequencer| {
                let (started, running) = (started.clone(), Arc::new(()));
                async move {
                    started.send(Arc::downgrade(&running)).unwrap();
                    if sequencer.generation == 1 {
                        std::future::pending::<()>().await;
                    }
                    sequencer.generation
                }
            };
            election.run("me", work).await
        });
        let first = starts.recv().await.unwrap();
        sleep(2 * LEASE).await;
        assert_eq!(first.strong_count(), 1, "it works for longer than a lease");
        cell.kill(1);
        sleep(LEASE).await;
        assert_eq!(first.strong_count(), 0, "it has stopped before the lease is over");
        sleep(outage - LEASE).await;
        if outage > OUTAGE {
            cell.expire_sessions();
        }
        cell.start_replica(1).await;
        assert_eq!(timeout(LEASE, worker).await.unwrap().unwrap(), Ok(2));
        cell.act(|world| _ = world.lock_for_another_client("/e"));
    }
}

#[tokio::test(start_paused = true)]
async fn the_sequencers_of_observed_leaders_stay_ordered_when_terms_start_again() {
    let cell = Cell::start(1).await;
    let election = cell.client().connect().await.unwrap().election("/e");
    let mut seen = Vec::new();
    for _ in 0..2 {
        let leadership = election.campaign("me").await.unwrap();
        let leader = election.leader().await.unwrap().unwrap();
        assert_eq!((leader.term, &leader.sequencer), (1, leadership.sequencer()));
        seen.push(leader.sequencer.instance);
        cell.act(|world| world.delete("/e"));
    }
    assert!(seen[0] < seen[1], "{seen:?}");
}
