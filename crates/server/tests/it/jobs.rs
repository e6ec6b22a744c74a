//! What services do with locks every day: closing, many names, semaphores, periodic jobs and work queues.

use std::time::Duration;

use bramah_client::{Client, Error};
use futures_util::future::try_join_all;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use crate::raw::{Alone, LIMIT, alone, alone_with};
use crate::recipes::{in_long_time, in_time};

pub(crate) async fn connect(replica: &Alone) -> Client {
    let builder = Client::builder().addresses(replica.server.client_address().to_string());
    builder.deadline(LIMIT).lease(Duration::from_secs(60)).connect().await.unwrap()
}

async fn until_waiters(client: &Client, path: &str, count: u64) {
    let waiters =
        async || client.lock_page().below(path).limit(1).await.unwrap().locks.pop().map(|it| it.waiter_count);
    in_long_time(async {
        while waiters().await != Some(count) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
}

/// Guarantee L-13.
#[tokio::test]
async fn closing_hands_on_no_lock_that_another_task_has() {
    let replica = alone().await;
    let (client, other) = (connect(&replica).await, connect(&replica).await);
    let (_own, (finish, finished)) = (client.lock("/own").await.unwrap(), oneshot::channel());
    let (lock, worker) = (client.lock("/job").await.unwrap(), client.clone());
    let work = tokio::spawn(async move {
        lock.lost().await;
        finished.await.unwrap();
        worker.set("/result", "done").await.unwrap();
        lock.release().await
    });
    let waiter = tokio::spawn(client.lock("/job").into_future());
    until_waiters(&other, "/job", 1).await;
    client.with_deadline(Duration::from_millis(1)).unwrap().close().await;
    assert!(matches!(in_time(waiter).await.unwrap(), Err(Error::Closed { .. })));
    assert!(matches!(other.lock("/job").at_once().await, Err(Error::LockHeld { .. })));
    finish.send(()).unwrap();
    in_time(work).await.unwrap().unwrap();
    drop(other.lock("/own").within(LIMIT).await.unwrap());
}

#[tokio::test]
async fn ephemeral_locks_nest_and_leave_nothing_and_a_file_in_the_way_is_named() {
    let replica = alone().await;
    let (client, other) = (connect(&replica).await, connect(&replica).await);
    let lock = |path| client.lock(path).ephemeral().parents();
    let _held = [lock("/orders/7/payment").await.unwrap(), lock("/orders/7").await.unwrap()];
    let error = lock("/orders/7/payment/card").await.unwrap_err().to_string();
    assert!(error.contains("/orders/7/payment is a file"), "{error}");
    client.close().await;
    assert!(matches!(other.stat("/orders").await, Err(Error::NotFound { .. })));
}

/// Guarantee L-12.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_permits_serve_five_thousand_waiters_with_one_handle_each() {
    let replica = alone().await;
    let client = connect(&replica).await;
    let semaphore = client.semaphore("/s", 1_000).unwrap();
    let permits = in_long_time(try_join_all((0..1_000).map(|_| semaphore.acquire()))).await.unwrap();
    assert!(semaphore.try_acquire().await.unwrap().is_none());
    let wait = |semaphore: bramah_client::Semaphore| async move { semaphore.acquire().await.map(drop) };
    let waiters = JoinSet::from_iter(std::iter::repeat_n(semaphore, 5_000).map(wait));
    until_waiters(&client, "/s", 5_000).await;
    let sessions = client.session_page().await.unwrap().sessions;
    assert_eq!(sessions.iter().map(|it| it.handles).sum::<u64>(), 3 * 1_000 + 5_000);
    drop(permits);
    in_long_time(waiters.join_all()).await.into_iter().for_each(Result::unwrap);
}

/// Guarantee L-12. A released client holds the same files.
#[tokio::test]
async fn a_semaphore_counts_every_permit_file_also_in_a_cell_of_version_6() {
    for version in [6, 7] {
        let replica = alone_with(|config| config.tuning.newest_version = version).await;
        let client = connect(&replica).await;
        let semaphore = client.semaphore("/s", 2).unwrap();
        let taken = client.lock("/s/0").parents().await.unwrap();
        let permit = semaphore.acquire().await.unwrap();
        assert_eq!(permit.sequencer().path, "/s/1");
        assert!(semaphore.try_acquire().await.unwrap().is_none());
        let (next, _) = tokio::join!(in_time(semaphore.acquire()), taken.release());
        assert_eq!(next.unwrap().sequencer().path, "/s/0");
    }
}

/// Guarantee L-14.
#[tokio::test]
async fn a_job_starts_once_in_a_period_and_not_beside_its_last_run() {
    const CENTURY: Duration = Duration::from_secs(100 * 365 * 86_400);
    let replica = alone().await;
    let client = connect(&replica).await;
    let start = |period| client.lock("/job").once_per(period);
    let mut runs = Vec::from_iter(try_join_all([CENTURY; 8].map(start)).await.unwrap().into_iter().flatten());
    assert_eq!(runs.len(), 1);
    assert!(start(Duration::from_millis(1)).await.unwrap().is_none());
    runs.remove(0).release().await.unwrap();
    assert!(start(CENTURY).await.unwrap().is_none());
    for (contents, error) in [("started 99999999999999", "in the future"), ("data", "another name")] {
        client.set("/job", contents).await.unwrap();
        assert!(start(CENTURY).await.unwrap_err().to_string().contains(error));
    }
    client.set("/job", "started 1\r\n").await.unwrap();
    assert!(start(Duration::from_secs(3_600)).await.unwrap().is_some());
}

/// Guarantee L-15.
#[tokio::test]
async fn an_item_returns_until_it_is_acknowledged_or_set_aside() {
    let replica = alone().await;
    let (client, dying) = (connect(&replica).await, connect(&replica).await);
    let queue = client.work_queue("/q").max_attempts(2);
    for contents in ["poison", "fine"] {
        queue.put(contents).await.unwrap();
    }
    let _first = dying.work_queue("/q").take().await.unwrap();
    in_time(queue.take()).await.unwrap().ack().await.unwrap();
    assert!(queue.try_take().await.unwrap().is_none());
    let again = tokio::join!(in_time(queue.take()), dying.close()).0.unwrap();
    assert_eq!((again.number, again.attempt), (1, 2));
    again.give_back().await;
    assert!(queue.try_take().await.unwrap().is_none());
    assert_eq!(client.get(format!("/q/failed/{:019}", 1)).await.unwrap().contents, "poison");
    for directory in ["/q/items", "/q/attempts"] {
        assert_eq!(client.stat(directory).await.unwrap().children, 0);
    }
}

/// Guarantee L-16.
#[tokio::test]
async fn delayed_items_hold_up_no_other_even_at_a_quota() {
    let replica = alone().await;
    let client = connect(&replica).await;
    let queue = client.work_queue("/q").retry_delay(Duration::from_secs(3_600));
    try_join_all((0..41).map(|_| queue.put("mail"))).await.unwrap();
    client.set_quota("/q", bramah_client::QuotaLimits { nodes: Some(43), bytes: Some(1) }).await.unwrap();
    for _ in 0..20 {
        drop(in_time(queue.take()).await.unwrap());
        in_time(queue.take()).await.unwrap().give_back().await;
    }
    let hasty = queue.retry_delay(Duration::from_millis(50)).max_attempts(2);
    for attempt in [1, 2] {
        let delivery = in_time(hasty.take()).await.unwrap();
        assert_eq!((delivery.number, delivery.attempt), (41, attempt));
        delivery.give_back().await;
    }
    assert!(hasty.try_take().await.unwrap().is_none());
    let status = hasty.status().await.unwrap();
    assert_eq!((status.ready, status.failed), (0, 1));
    assert_eq!(client.stat("/q/delays").await.unwrap().children, 40);
}

#[tokio::test]
async fn a_clean_stop_is_no_attempt_and_an_operator_stops_no_worker() {
    let replica = alone().await;
    let client = connect(&replica).await;
    let stopping = connect(&replica).await;
    let queue = client.work_queue("/q");
    queue.put("long").await.unwrap();
    client.set("/q/items/-stray", "x").await.unwrap();
    client.set("/q/items/-folder/x", "x").parents().await.unwrap();
    in_time(queue.take()).await.unwrap().requeue().await;
    let (began, has_begun) = oneshot::channel();
    let own = stopping.work_queue("/q");
    tokio::spawn(async move {
        let delivery = own.take().await.unwrap();
        began.send(()).unwrap();
        delivery.claim().lost().await;
    });
    in_time(has_begun).await.unwrap();
    stopping.close().await;
    let delivery = in_time(queue.take()).await.unwrap();
    assert_eq!(delivery.attempt, 1);
    client.delete(format!("/q/items/{:019}", 1)).await.unwrap();
    delivery.ack().await.unwrap();
    assert_eq!(client.stat("/q/attempts").await.unwrap().children, 0);
    assert_eq!(client.get("/q/failed/-stray").await.unwrap().contents, "x");
}

#[tokio::test]
async fn idle_workers_wait_in_line_and_all_get_an_item() {
    let replica = alone().await;
    let client = connect(&replica).await;
    let queue = client.work_queue("/q");
    let producing = async {
        until_waiters(&client, "/q", 9).await;
        try_join_all((0..10).map(|_| queue.put("mail"))).await.unwrap()
    };
    let (taken, _) = tokio::join!(in_long_time(try_join_all((0..10).map(|_| queue.take()))), producing);
    assert_eq!(taken.unwrap().iter().map(|it| it.number).sum::<u64>(), 55);
}
