//! Workers of a release and of this version share work queues, so the nodes of a queue must stay as they are.

use std::time::Duration;

use bramah_client::{Client, Delivery, Lock};

use crate::jobs::connect;
use crate::raw::alone;

/// The `listing` after the released client had run `work`.
const RELEASED: &str = include_str!("../released/78e84bae/work-queue");

/// The `listing` after the released client had run `delay`. The delay is over by now.
const DELAYED: &str = include_str!("../released/68e6f148/delayed-work-queue");

/// Leaves an item in each state, and returns the one that is claimed.
async fn work(client: &Client) -> Delivery {
    let queue = client.work_queue("/q").max_attempts(1);
    for contents in ["done", "poison", "claimed", "returned", "new"] {
        queue.put(contents).await.unwrap();
        match contents {
            "done" => queue.take().await.unwrap().ack().await.unwrap(),
            "poison" => {
                queue.take().await.unwrap().give_back().await;
                assert!(queue.try_take().await.unwrap().is_none());
            }
            _ => {}
        }
    }
    let claimed = queue.take().await.unwrap();
    queue.take().await.unwrap().give_back().await;
    claimed
}

async fn delay(client: &Client) {
    let queue = client.work_queue("/q").retry_delay(Duration::from_secs(1));
    queue.put("delayed").await.unwrap();
    queue.take().await.unwrap().give_back().await;
}

/// A line for each file and counter of the queue, with its path, kind and value.
async fn listing(client: &Client) -> String {
    let mut lines = Vec::new();
    let mut paths = vec!["/q".to_owned()];
    while let Some(path) = paths.pop() {
        if let Ok(page) = client.directory_page(&*path).await {
            paths.extend(page.entries.iter().map(|entry| format!("{path}/{}", entry.name)));
        } else if let Ok(value) = client.counter(&*path).get().await {
            lines.push(format!("{path} counter {value}\n"));
        } else if client.stat(&*path).await.unwrap().ephemeral {
            lines.push(format!("{path} ephemeral\n"));
        } else {
            let contents = client.get(&*path).await.unwrap().contents;
            lines.push(format!("{path} file {}\n", String::from_utf8_lossy(&contents)));
        }
    }
    lines.sort();
    lines.concat()
}

/// Creates the nodes of a `listing`, and returns the claims.
async fn create(client: &Client, listing: &'static str) -> Vec<Lock> {
    let mut claims = Vec::new();
    for line in listing.lines() {
        match Vec::from_iter(line.split(' '))[..] {
            [path, "counter", value] => {
                client.counter(path).increment(value.parse().unwrap()).await.unwrap();
            }
            [path, "file", contents] => {
                client.set(path, contents).parents().await.unwrap();
            }
            [path, "ephemeral"] => claims.push(client.lock(path).ephemeral().parents().await.unwrap()),
            _ => panic!("{line}"),
        }
    }
    claims
}

#[tokio::test]
async fn a_work_queue_has_the_nodes_that_released_workers_expect() {
    let replica = alone().await;
    let client = connect(&replica).await;
    let _claimed = work(&client).await;
    assert_eq!(listing(&client).await, RELEASED);
}

#[tokio::test]
async fn a_worker_continues_a_released_work_queue() {
    let replica = alone().await;
    let client = connect(&replica).await;
    let _claims = create(&client, RELEASED).await;
    let queue = client.work_queue("/q");
    queue.put("later").await.unwrap();
    for expected in [(4, "returned", 2), (5, "new", 1), (6, "later", 1)] {
        let delivery = queue.try_take().await.unwrap().unwrap();
        assert_eq!(
            (delivery.number, str::from_utf8(&delivery.contents).unwrap(), delivery.attempt),
            expected
        );
        delivery.ack().await.unwrap();
    }
    assert!(queue.try_take().await.unwrap().is_none(), "a released worker has the last item");
}

#[tokio::test]
async fn a_delay_has_the_node_that_released_workers_expect() {
    let replica = alone().await;
    let client = connect(&replica).await;
    delay(&client).await;
    // The name of a delay ends with its time in milliseconds.
    let without_time = |listing: &str| {
        let (before, after) = listing.split_once('-').unwrap();
        let rest = after.trim_start_matches(|it: char| it.is_ascii_digit());
        (before.to_owned(), after.len() - rest.len(), rest.to_owned())
    };
    assert_eq!(without_time(&listing(&client).await), without_time(DELAYED));
}

#[tokio::test]
async fn a_worker_takes_an_item_whose_released_delay_is_over() {
    let replica = alone().await;
    let client = connect(&replica).await;
    create(&client, DELAYED).await;
    let queue = client.work_queue("/q").retry_delay(Duration::from_secs(1));
    let delivery = queue.try_take().await.unwrap().unwrap();
    assert_eq!((&delivery.contents[..], delivery.attempt), (&b"delayed"[..], 2));
    assert!(!listing(&client).await.contains("/delays/"));
}
