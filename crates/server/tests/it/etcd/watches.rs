//! Watches of the keyspace (guarantee V-3).

use super::*;

fn revision(response: &pb::WatchResponse) -> i64 {
    response.header.expect("a header").revision
}

#[tokio::test]
async fn a_watch_has_the_history_and_then_what_is_new_with_previous_values_and_filters() {
    let (_replica, etcd) = alone().await;
    for (key, value) in [("a/1", "old"), ("b", ""), ("a/1", "new"), ("a/2", "")] {
        etcd.put(key, value).await;
    }
    let mut all = etcd.watch(pb::WatchCreateRequest { prev_kv: true, ..watch_of("a/", 4) }).await;
    let mut deletions = etcd.watch(pb::WatchCreateRequest { filters: vec![0], ..watch_of("a/", 1) }).await;
    let mut future = etcd.watch(watch_of("a/", 7)).await;
    let history = all.next().await.events;
    let previous: Vec<_> =
        history.iter().map(|event| event.prev_kv.as_ref().map(|kv| kv.value.clone())).collect();
    assert_eq!(previous, [Some(bytes("old")), None]);
    etcd.must(methods::DELETE_RANGE, deletion("a/")).await;
    etcd.put("a/3", "").await;
    assert_eq!(all.revisions_until(7).await, [6, 6, 7]);
    assert_eq!(deletions.revisions_until(6).await, [6, 6]);
    assert_eq!(future.revisions_until(7).await, [7]);
}

#[tokio::test]
async fn a_watch_may_begin_at_a_compacted_deletion_and_not_before() {
    let (_replica, etcd) = alone().await;
    etcd.put("a", "").await;
    etcd.must(methods::DELETE_RANGE, deletion("a")).await;
    etcd.compact(3).await;
    assert_eq!(
        etcd.watch(watch_of("a", 3)).await.next().await.events[0].r#type(),
        pb::event::EventType::Delete
    );
    let ended = etcd.watch(watch_of("a", 2)).await.next().await;
    assert_eq!((ended.canceled, ended.compact_revision), (true, 3));
}

#[tokio::test]
async fn watches_of_one_stream_have_ids_and_end_one_by_one() {
    let (_replica, etcd) = alone().await;
    let mut watches = etcd.watches().await;
    for (asked, given) in [(1, 1), (0, 0), (0, 2), (1, -1)] {
        assert_eq!(
            watches.create(pb::WatchCreateRequest { watch_id: asked, ..watch_of("a", 0) }).await.watch_id,
            given
        );
    }
    let empty = watches.create(pb::WatchCreateRequest { range_end: bytes("a"), ..watch_of("b", 0) }).await;
    assert_eq!(empty.cancel_reason, "mvcc: watcher range is empty");
    for watch_id in [0, 1] {
        watches.send(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id }));
        assert!(watches.next().await.canceled);
    }
    etcd.put("a", "").await;
    assert_eq!(watches.next().await.watch_id, 2);
}

#[tokio::test]
async fn each_of_a_crowd_of_watches_gets_all_events_in_order() {
    let (_replica, etcd) = alone().await;
    let (mut watches, mut seen) = (etcd.watches().await, vec![Vec::new(); 150]);
    for _ in 0..seen.len() {
        watches.create(watch_of("a", 0)).await;
    }
    let mut written = Vec::new();
    for _ in 0..20 {
        written.push(etcd.put("a", "").await);
    }
    while seen.iter().any(|revisions| revisions.len() < written.len()) {
        let response = watches.next().await;
        let revisions = response.events.iter().flat_map(|event| &event.kv).map(|kv| kv.mod_revision);
        seen[response.watch_id as usize].extend(revisions);
    }
    assert!(seen.iter().all(|revisions| *revisions == written), "{seen:?}");
}

/// More than the windows of HTTP/2 and the queue of the stream hold.
#[tokio::test]
async fn a_client_that_stops_reading_delays_nobody_and_misses_nothing_and_progress_comes_last() {
    let (_replica, etcd) = alone().await;
    let (mut stalled, mut reading) = (etcd.watch(watch_of("a", 0)).await, etcd.watch(watch_of("a", 0)).await);
    for _ in 0..60 {
        let revision = etcd.put("a", &"x".repeat(500 << 10)).await;
        assert_eq!(reading.revisions_until(revision).await, [revision]);
    }
    stalled.send(RequestUnion::ProgressRequest(pb::Empty {}));
    assert_eq!(stalled.revisions_until(61).await, Vec::from_iter(2..=61));
    let progress = stalled.next().await;
    assert_eq!((progress.watch_id, revision(&progress), progress.events.len()), (-1, 61, 0));
}

#[tokio::test]
async fn a_client_that_stops_reading_keeps_no_history_alive() {
    let (_replica, etcd) = alone().await;
    let mut stalled = etcd.watch(watch_of("a", 0)).await;
    for _ in 0..60 {
        etcd.put("a", &"x".repeat(500 << 10)).await;
    }
    etcd.compact(61).await;
    let mut next = 2;
    loop {
        let response = stalled.next().await;
        for kv in response.events.iter().flat_map(|event| &event.kv) {
            assert_eq!(kv.mod_revision, next);
            next += 1;
        }
        if response.canceled {
            return assert!(response.compact_revision == 61 && next < 40, "{next}");
        }
    }
}

#[tokio::test]
async fn idle_watches_hear_of_progress_but_not_of_any_before_their_start() {
    let (_replica, etcd) = alone_with(|options| options.progress_interval = Duration::from_millis(100)).await;
    let written = etcd.put("other", "").await;
    let mut watches = etcd.watch(pb::WatchCreateRequest { progress_notify: true, ..watch_of("a", 9) }).await;
    watches.send(RequestUnion::ProgressRequest(pb::Empty {}));
    assert!(
        watches.create(pb::WatchCreateRequest { progress_notify: true, ..watch_of("a", 0) }).await.created
    );
    for _ in 0..3 {
        let progress = watches.next().await;
        assert_eq!((progress.watch_id, revision(&progress)), (1, written));
    }
}

#[tokio::test]
async fn a_revision_is_split_only_for_a_watch_that_allows_fragments() {
    let (_replica, etcd) = alone().await;
    for key in ["a1", "a2", "a3"] {
        etcd.put(key, &"x".repeat(700 << 10)).await;
    }
    etcd.must(methods::DELETE_RANGE, deletion("a")).await;
    for (fragment, parts) in [(false, &[(3, false)][..]), (true, &[(2, true), (1, false)])] {
        let mut watch =
            etcd.watch(pb::WatchCreateRequest { prev_kv: true, fragment, ..watch_of("a", 5) }).await;
        for part in parts {
            let response = watch.next().await;
            assert_eq!((response.events.len(), response.fragment), *part);
        }
    }
}

impl Watches {
    async fn is_refused(&mut self, request: pb::WatchCreateRequest) -> bool {
        let response = self.create(request).await;
        response.canceled && response.cancel_reason.contains("too many requests")
    }
}

#[tokio::test]
async fn too_many_ranges_are_refused_while_keys_can_still_be_watched() {
    let (_replica, etcd) = alone().await;
    let range =
        |number| pb::WatchCreateRequest { range_end: bytes(&format!("y{number}")), ..watch_of("x", 0) };
    let mut streams = [etcd.watches().await, etcd.watches().await];
    for (watches, numbers) in streams.iter_mut().zip([0..2_048, 2_048..4_096]) {
        for number in numbers {
            assert!(!watches.create(range(number)).await.canceled);
        }
        assert!(watches.is_refused(range(4_096)).await, "one stream gets half of them");
    }
    assert!(etcd.watches().await.is_refused(range(4_096)).await);
    let watches = &mut streams[0];
    watches.send(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id: 0 }));
    assert!(watches.next().await.canceled && !watches.create(range(4_096)).await.canceled);
    let id = watches.create(watch_of("a", 0)).await.watch_id;
    etcd.put("a", "").await;
    assert_eq!(watches.next().await.watch_id, id);
}

#[tokio::test]
async fn a_stream_with_huge_ranges_leaves_room_for_others() {
    const KEY_BYTES: usize = 16_000;
    let (replica, etcd) = alone().await;
    let huge = pb::WatchCreateRequest { key: vec![b'x'; KEY_BYTES].into(), ..Default::default() };
    let mut watches = etcd.watches().await;
    for _ in 0..(128_usize << 20).div_ceil(KEY_BYTES) {
        assert!(!watches.create(huge.clone()).await.canceled);
    }
    let mut more = 0;
    while !watches.is_refused(huge.clone()).await {
        more += KEY_BYTES;
        assert!(more < 64 << 20, "a connection has more than half of the budget");
    }
    super::Etcd::at(&replica.server.client_address().to_string()).await.watch(huge).await;
}
