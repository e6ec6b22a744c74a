//! What a session watches, told on its own stream.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use bramah_wire::limits::MAX_WATCHES_PER_SESSION;
use bramah_wire::v1;
use bramah_wire::v1::event::Kind;
use bramah_wire::v1::failure::Code;
use bramah_wire::v1::operation::Operation;
use bramah_wire::v1::outcome::Outcome;

use crate::api::client::Api;
use crate::raw::{
    Alone, LIMIT, acquire, alone, call, counter, delete, get_counter, increment, leader_among, nonce,
    open_file, place, set, three, watch,
};

/// Guarantees E-1, S-3: events come on the session's own stream, each once, with all its watches, in the order of their
/// revisions; only the kinds that were asked for.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_come_with_the_numbers_of_their_watches() {
    let alone = alone().await;
    let (mut stream, _) = alone.new_session().await;
    alone.single("", set("/f", 1)).await;
    let exact = v1::Watch { subtree: false, ..watch(2, "/f", 0) };
    let locks = v1::Watch { kinds: vec![Kind::LockAcquired.into()], ..watch(3, "/f", 0) };
    stream.watch(vec![watch(1, "/", 0), exact, locks]);
    stream.until(|told| told.watches.len() == 3).await;
    assert!(
        stream.told.watches.iter().all(|state| state.failure.is_none() && !state.gap && state.revision == 1)
    );
    alone.single("", set("/f", 2)).await;
    alone.single("", increment("/n", 5)).await;
    let handle = stream.open(1, "/f").await;
    stream.done(2, acquire(handle, false)).await;
    alone.single("", delete("/n")).await;
    stream.until(|told| told.events.len() == 4 && told.revision == 5).await;
    let told: Vec<_> = (stream.told.events.iter())
        .map(|event| (event.revision, event.kind(), event.path.as_str(), &event.watches[..]))
        .collect();
    let expected: [(u64, Kind, &str, &[u64]); 4] = [
        (2, Kind::ContentsModified, "/f", &[1, 2]),
        (3, Kind::Created, "/n", &[1]),
        (4, Kind::LockAcquired, "/f", &[3]),
        (5, Kind::Deleted, "/n", &[1]),
    ];
    assert_eq!(told, expected);
    assert_eq!((stream.told.events[0].generation, stream.told.events[2].handle), (2, handle));

    stream
        .requests
        .send(v1::SessionRequest { unwatches: vec![1, 77], ..Default::default() })
        .expect("it goes on");
    // On the same stream, so that it comes after the end of the watch.
    stream.done(3, set("/f", 3)).await;
    stream.until(|told| told.events.len() == 5).await;
    assert_eq!(stream.told.events[4].watches, [2], "the other was ended");
}

/// Guarantee E-2: whoever has been told reads that change or a later one, at the replica that told it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_reads_after_an_event_sees_its_change() {
    let replicas = three().await;
    let (mut writer, _) = replicas[0].new_session().await;
    let mut readers = Vec::new();
    for replica in &replicas {
        let (mut reader, _) = replica.new_session().await;
        reader.watch(vec![watch(1, "/n", 0)]);
        reader.until(|told| told.watches.len() == 1).await;
        readers.push(reader);
    }
    for number in 1..=50 {
        writer.send(vec![call(number, increment("/n", 1))], number - 1);
        for reader in &mut readers {
            let seen = number as usize;
            reader.until(|told| told.events.len() >= seen).await;
            let event = reader.told.events.last().expect("it was told").clone();
            let value = if event.kind() == Kind::Created { 1 } else { event.value };
            let read = reader.done(number, get_counter("/n")).await;
            assert!(counter(&read) >= value, "{event:?}, and then {read:?}");
        }
        writer.answers(1).await;
    }
}

/// Guarantee E-3: a watch goes on at another replica where it stopped, and misses nothing and tells nothing twice.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_goes_on_at_another_replica() {
    let replicas = three().await;
    let (mut writer, _) = replicas[0].new_session().await;
    writer.done(1, set("/f", 1)).await;
    let (mut reader, _) = replicas[1].new_session().await;
    reader.watch(vec![watch(1, "/", 0)]);
    reader.until(|told| told.watches.len() == 1).await;
    let mut told = Vec::new();
    for round in 0_u64..6 {
        for i in 0..20 {
            writer.done(2 + round * 20 + i, set("/f", 1)).await;
        }
        let upto = round as usize * 20 + 7;
        reader.until(|news| told.len() + news.events.len() >= upto).await;
        told.append(&mut reader.told.events);
        let after = told.last().map_or(0, |event: &v1::Event| event.revision);
        let first = v1::SessionRequest {
            open: Some(reader.open.clone()),
            watches: vec![watch(1, "/", after)],
            ..v1::SessionRequest::default()
        };
        (reader, _) = replicas[(round as usize + 2) % 3].stream_with("", first).await;
        reader.until(|told| !told.watches.is_empty()).await;
        let state = &reader.told.watches[0];
        assert_eq!((state.revision, state.gap), (after, false), "{state:?}");
    }
    reader.until(|news| told.len() + news.events.len() >= 120).await;
    told.append(&mut reader.told.events);
    let revisions: Vec<_> = told.iter().map(|event| event.revision).collect();
    assert_eq!(revisions, (2..=121).collect::<Vec<_>>());
}

/// Guarantee E-3: what is not kept any more is an explicit gap, and a KeepAlive's answer tells how far nothing is missing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_not_kept_is_a_gap() {
    let alone = crate::raw::alone_with(|config| config.tuning.events_kept = 10).await;
    for _ in 0..100 {
        alone.single("", increment("/n", 1)).await;
    }
    let (mut stream, _) = alone.new_session().await;
    stream.watch(vec![watch(1, "/", 50), watch(2, "/", 95), watch(3, "/", 0)]);
    stream.until(|told| told.watches.len() == 3).await;
    let states: Vec<_> = stream.told.watches.iter().map(|state| (state.revision, state.gap)).collect();
    assert_eq!(states, [(100, true), (95, false), (100, false)]);
    stream.until(|told| told.events.len() == 5).await;
    assert!(stream.told.events.iter().all(|event| event.watches == [2]));
    stream.told.revision = 0;
    stream.keep_alive();
    stream.until(|told| told.revision > 0).await;
    assert_eq!(stream.told.revision, 100);
}

/// Guarantee E-3. A client that names no cell may be one that keeps its old revision, and drops the events up to it.
#[tokio::test]
async fn a_watch_from_the_future_goes_back_and_older_clients_get_gaps_for_what_they_drop() {
    for (cell, further_gaps) in [("test", &[][..]), ("", &[2, 3])] {
        let alone = alone().await;
        alone.single("", set("/f", 1)).await;
        let open =
            v1::OpenSession { nonce: nonce(), lease_ms: 60_000, cell: cell.into(), ..Default::default() };
        let (mut stream, _) = alone.stream(open).await;
        stream.watch(vec![watch(1, "/", 3), watch(2, "/", 1), watch(3, "/", 9)]);
        stream.until(|told| told.watches.len() == 3).await;
        let states = std::mem::take(&mut stream.told.watches);
        let states: Vec<_> = states.iter().map(|it| (it.number, it.revision, it.gap, it.went_back)).collect();
        assert_eq!(states, [(2, 1, false, false), (1, 1, true, true), (3, 1, true, true)]);
        // A client that sends the watch again has understood.
        stream.watch(vec![watch(3, "/", 1)]);
        stream.until(|told| told.watches.len() == 1).await;
        for revision in 2..=5 {
            alone.single("", set("/f", 1)).await;
            stream.until(|told| told.events.last().is_some_and(|event| event.revision == revision)).await;
        }
        assert!(stream.told.events.iter().all(|event| event.watches == [1, 2, 3]));
        let gap = |revision: &u64| v1::WatchState {
            number: 1,
            revision: *revision,
            gap: true,
            ..Default::default()
        };
        assert_eq!(stream.told.watches[1..], further_gaps.iter().map(gap).collect::<Vec<_>>());
    }
}

/// Guarantee E-3: over gRPC and over HTTP. The restart after the rollback must not hide it.
#[tokio::test]
async fn a_rollback_is_noticed_although_the_cell_has_the_revision_again() {
    async fn write_five(replica: Alone) -> (Alone, u64, String) {
        for _ in 0..5 {
            replica.single("", set("/f", 1)).await;
        }
        let open = v1::OpenSession { nonce: nonce(), ..Default::default() };
        let timeline = replica.stream(open).await.1.timeline;
        let id = Api::of(&replica).await.events("/f?timeline=true").await.next().await.id;
        (replica, timeline, id)
    }
    let copy = tempfile::tempdir().unwrap();
    let copy_files = |from: &Path, to: &Path| {
        std::fs::remove_dir_all(to).unwrap();
        assert!(Command::new("cp").arg("-R").args([from, to]).status().unwrap().success());
    };
    let (replica, kept, kept_id) = write_five(alone().await).await;
    let replica = replica.restart(|data| copy_files(data, copy.path())).await;
    let (replica, lost, lost_id) = write_five(replica).await;
    let (replica, ..) = write_five(replica.restart(|data| copy_files(copy.path(), data)).await).await;
    let (replica, ..) = write_five(replica.restart(|_| ()).await).await;

    for (seen_timeline, seen_revision, went_back) in
        [(kept, 5, false), (kept, 6, true), (lost, 10, true), (0, 10, false)]
    {
        let open = v1::OpenSession { nonce: nonce(), seen_revision, seen_timeline, ..Default::default() };
        let opened = replica.stream(open).await.1.opened.unwrap();
        assert_eq!((opened.revision, opened.went_back), (Some(15), went_back));
    }
    for (id, went_back) in [(kept_id, false), (lost_id, true)] {
        let api = Api::of(&replica).await.with(&format!("Last-Event-ID: {id}"));
        assert_eq!(api.events("/f").await.next().await.data["went_back"] == true, went_back);
    }
}

/// Guarantee E-3: its watches end with its session, so only a session from before the restart can resume them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_older_client_gets_a_gap_for_revisions_that_a_restart_may_have_undone() {
    let replica = alone().await;
    let open = v1::OpenSession { nonce: nonce(), lease_ms: 60_000, ..Default::default() };
    let old = replica.stream(open).await.0.open.clone();
    replica.single("", set("/f", 1)).await;
    let replica = replica.restart(|_| ()).await;
    replica.single("", set("/f", 1)).await;
    let new = v1::OpenSession { nonce: nonce(), ..Default::default() };
    for (open, seen, went_back) in [(old.clone(), 1, false), (old, 2, true), (new, 2, false)] {
        let (mut stream, _) = replica.stream(open).await;
        stream.watch(vec![watch(1, "/f", seen)]);
        stream.until(|told| !told.watches.is_empty()).await;
        assert_eq!(stream.told.watches[0].went_back, went_back, "after {seen}");
    }
}

/// Guarantee E-3: otherwise the client would seem to have seen more than its timeline had.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_reports_the_timeline_of_a_new_leader_before_its_revisions() {
    let mut replicas = three().await;
    let (leader, _) = leader_among(&replicas.iter().map(|replica| &replica.server).collect::<Vec<_>>()).await;
    let leader = replicas.swap_remove(leader);
    let (mut stream, first) =
        replicas[0].stream(v1::OpenSession { nonce: nonce(), ..Default::default() }).await;
    stream.watch(vec![watch(1, "/f", 0)]);
    stream.until(|told| !told.watches.is_empty()).await;
    leader.server.stop().await;
    leader_among(&[&replicas[0].server, &replicas[1].server]).await;
    replicas[1].single("", set("/f", 1)).await;
    let mut timelines = vec![first.timeline];
    while stream.told.events.is_empty() {
        timelines.push(stream.reply().await.timeline);
    }
    // The new leader has no new timeline if it has led before.
    let (_, later) = replicas[0].stream(stream.open.clone()).await;
    assert!(timelines.contains(&later.timeline), "{timelines:?} and {later:?}");
}

/// Guarantee E-3: the client knows a revision from the leader, which the followers have often not applied yet.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_is_behind_reports_no_gap() {
    let replicas = three().await;
    let (leader, _) = leader_among(&replicas.iter().map(|replica| &replica.server).collect::<Vec<_>>()).await;
    let (mut writer, _) = replicas[leader].new_session().await;
    let (mut reader, _) = replicas[(leader + 1) % 3].new_session().await;
    for number in 1..=50 {
        // After a stall, a write or a barrier may fail.
        let Outcome::Written(written) = writer.done(number, set("/f", 1)).await else { continue };
        reader.watch(vec![watch(1, "/other", written.revision)]);
        reader.until(|told| !told.watches.is_empty()).await;
        let state = reader.told.watches.remove(0);
        assert!(!state.gap && (state.revision == written.revision || state.failure.is_some()), "{state:?}");
    }
}

/// Guarantee E-4: a session has so many watches and no more; what is no watch is refused, and disturbs no other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watches_are_bounded_and_bad_ones_refused() {
    let alone = alone().await;
    let (mut stream, _) = alone.new_session().await;
    let bad = vec![
        watch(0, "/", 0),
        watch(1, "/a//b", 0),
        watch(2, "/ls/elsewhere/x", 0),
        v1::Watch { kinds: vec![77], ..watch(3, "/", 0) },
    ];
    stream.watch(bad);
    stream.until(|told| told.watches.len() == 4).await;
    for state in std::mem::take(&mut stream.told.watches) {
        assert_eq!(state.failure.expect("refused").code(), Code::InvalidArgument);
    }
    let most = MAX_WATCHES_PER_SESSION as u64;
    stream.watch((1..=most + 1).map(|number| watch(number, &format!("/{number}"), 0)).collect());
    stream.until(|told| told.watches.len() as u64 == most + 1).await;
    let refused: Vec<_> = stream.told.watches.iter().filter(|state| state.failure.is_some()).collect();
    assert_eq!(refused.len(), 1);
    assert_eq!(refused[0].failure.as_ref().map(v1::Failure::code), Some(Code::TooMany));
    alone.single("", increment(&format!("/{most}"), 1)).await;
    stream.until(|told| told.events.len() == 1).await;
    assert_eq!(stream.told.events[0].watches, [most]);
    stream.watch((1..=2 * most + 1).map(|number| watch(number, "/x", 0)).collect());
    let ended = loop {
        if let Some(ended) = stream.reply().await.ended {
            break ended;
        }
    };
    assert!(ended.message.contains("adds watches faster"), "{ended:?}");
    assert_eq!(ended.code(), Code::Overloaded, "the client loses its stream, not its session");
}

/// Guarantees E-4, L-2: a watcher that stops reading costs bounded memory and slows nobody; when it reads again it is told
/// that it lagged, where to go on, and what its own handles are.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watcher_that_stops_reading_lags_alone() {
    const CHANGES: u64 = 100_000;
    let alone = alone().await;
    // So that each event would take much memory if it were made for the client before that reads.
    let parents = (0..15).map(|i| format!("/{i:0>250}")).collect::<String>();
    let path = format!("{parents}/counter");
    alone.single("", increment(&path, 0)).await;

    let open = v1::OpenSession { nonce: nonce(), lease_ms: 60_000, ..v1::OpenSession::default() };
    let (mut lazy, _) = alone.stream(open).await;
    let (locked, waits) = (lazy.open(1, "/lock").await, lazy.open(2, "/wait").await);
    lazy.watch(vec![watch(1, "/", 0), watch(2, &path, 0)]);
    lazy.until(|told| told.watches.len() == 2).await;
    let open = v1::OpenSession { nonce: nonce(), lease_ms: 60_000, ..v1::OpenSession::default() };
    let (mut writer, _) = alone.stream(open).await;
    let wait = writer.open(1, "/wait").await;
    writer.done(2, acquire(wait, false)).await;
    lazy.done(3, acquire(locked, false)).await;
    assert_eq!(place(&lazy.done(4, acquire(waits, true)).await), v1::handle_state::Place::Waiting);

    let open = v1::OpenNode {
        path: path.clone(),
        mode: Some(v1::Mode { read: true, write: true, change_acl: false }),
        ..v1::OpenNode::default()
    };
    let handle = crate::raw::handle(&writer.done(3, Operation::OpenNode(open)).await);
    let add = v1::Increment { delta: 1, ..v1::Increment::default() };
    let add = Operation::OnHandle(v1::OnHandle { handle, verb: Some(v1::on_handle::Verb::Increment(add)) });
    let before = memory(&alone).await;
    let mut number = 3;
    for _ in 0..CHANGES / 1_000 {
        writer.send((number + 1..=number + 1_000).map(|number| call(number, add.clone())).collect(), number);
        number += 1_000;
        writer.answers(1_000).await;
    }
    writer.done(number + 1, crate::raw::release(wait)).await;
    let grown = memory(&alone).await.saturating_sub(before);
    // Encoded, the events would take 400 MB.
    assert!(grown < 150 << 20, "{} MiB more", grown >> 20);

    let read = tokio::time::timeout(LIMIT, lazy.until(|told| told.revision > CHANGES));
    read.await.expect("it catches up");
    let told = &lazy.told;
    let gaps: Vec<_> = told.watches.iter().skip(2).collect();
    assert!(!gaps.is_empty() && gaps.iter().all(|state| state.gap && state.failure.is_none()), "{gaps:?}");
    assert!((told.events.len() as u64) < CHANGES, "{} events", told.events.len());
    assert!(told.events.is_sorted_by_key(|event| event.revision));
    let holds =
        |state: &v1::HandleState| state.handle == waits && state.place() == v1::handle_state::Place::Holding;
    assert!(told.handles.iter().any(holds), "{:?}", told.handles);
    // Of its own handles something may have been left out, too, so it was told of all that are open.
    assert_eq!(told.all_handles, [vec![locked, waits]]);
    lazy.told.events.clear();
    alone.single("", set("/f", 1)).await;
    lazy.until(|told| told.events.iter().any(|event| event.path == "/f")).await;
    assert!(matches!(lazy.done(5, open_file("/f")).await, Outcome::NodeOpened(_)));
}

async fn memory(alone: &crate::raw::Alone) -> u64 {
    tokio::time::sleep(Duration::from_millis(50)).await;
    let status = alone.client().await.status(v1::StatusRequest { digest: false }).await;
    status.expect("it answers").into_inner().memory_bytes
}
