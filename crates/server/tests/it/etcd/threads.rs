//! Calls of many connections race on several front-end threads, which the storm cannot simulate.

use bramah_etcd::pb::watch_request::RequestUnion;
use bramah_etcd::{methods, pb};
use tokio::task::JoinSet;

use super::{Etcd, Watches, alone, prefix, watch_of};

const WRITERS: i64 = 16;
const PUTS: i64 = 60;

/// An empty keyspace has revision 1.
const LAST_REVISION: i64 = 1 + WRITERS * PUTS;

/// Expects every revision after `seen` once and in order, and no progress notification that is ahead of them.
async fn follow(mut watches: Watches, mut seen: i64) {
    while seen < LAST_REVISION {
        let response = watches.next().await;
        assert!(!response.canceled, "{response:?}");
        if response.events.is_empty() {
            assert!(response.header.expect("a header").revision <= seen, "progress is ahead of {seen}");
        }
        for kv in response.events.iter().flat_map(|event| &event.kv) {
            seen += 1;
            assert_eq!(kv.mod_revision, seen);
            if seen % 100 == 0 {
                watches.send(RequestUnion::ProgressRequest(pb::Empty {}));
            }
        }
    }
}

/// Puts its own key, reads each put back, and starts two watches on the way.
async fn write_and_watch(etcd: Etcd, writer: i64) {
    let (key, mut watchers) = (format!("k/{writer:02}"), JoinSet::new());
    for version in 1..=PUTS {
        if version == 1 + writer * 3 {
            let mut from_now = etcd.watches().await;
            let created = from_now.create(watch_of("k/", 0)).await;
            watchers.spawn(follow(from_now, created.header.expect("a header").revision));
            watchers.spawn(follow(etcd.watch(watch_of("k/", 1)).await, 1));
        }
        let revision = etcd.put(&key, "").await;
        let read = pb::RangeRequest { serializable: version % 2 == 0, ..prefix(&key) };
        let kv = etcd.must(methods::RANGE, read).await.kvs.remove(0);
        assert_eq!((kv.version, kv.mod_revision), (version, revision));
    }
    watchers.join_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn puts_count_once_and_watches_miss_nothing() {
    let (replica, _) = alone().await;
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        writers.spawn(write_and_watch(Etcd::at(&replica.server.client_address().to_string()).await, writer));
    }
    writers.join_all().await;
}
