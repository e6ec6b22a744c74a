//! Watches report each event once and in order, over all connections, whether their readers keep up or not
//! (guarantees E-1 to E-4).

use std::time::Duration;

use bramah_client::{Change, Client, Error, EventKind, GapReason, Watch, WatchEvent};
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use crate::fake::{Act, Cell, failure};

async fn connected() -> (Cell, Client) {
    let cell = Cell::start(2).await;
    let client = cell.client().connect().await.unwrap();
    (cell, client)
}

async fn next(watch: &mut Watch) -> WatchEvent {
    timeout(Duration::from_secs(5), watch.next()).await.expect("in time").expect("it goes on")
}

/// The revisions of the next `count` events.
async fn revisions(watch: &mut Watch, count: usize) -> Vec<u64> {
    let mut revisions = Vec::new();
    for _ in 0..count {
        match next(watch).await {
            WatchEvent::Happened(event) => revisions.push(event.revision),
            other => panic!("{other:?}"),
        }
    }
    revisions
}

async fn silent(watch: &mut Watch) {
    let told = timeout(Duration::from_secs(3), watch.next()).await;
    assert!(told.is_err(), "{told:?}");
}

fn set(cell: &Cell, path: &str) {
    cell.act(|world| {
        world.set(path, "x");
    });
}

/// Guarantee E-1: events have kinds, paths and revisions, and a watch reports only those that it asked for.
#[tokio::test(start_paused = true)]
async fn a_watch_tells_what_happens() {
    let (cell, client) = connected().await;
    set(&cell, "/before");
    let mut node = client.watch("/a").await.unwrap();
    assert_eq!(node.begun_at(), 1);
    let mut tree = client.watch("/a").subtree().kinds([EventKind::Created]).await.unwrap();
    for path in ["/a", "/a/b", "/ab", "/a"] {
        set(&cell, path);
    }
    cell.act(|world| world.delete("/a"));
    let mut told = Vec::new();
    for _ in 0..3 {
        let WatchEvent::Happened(event) = next(&mut node).await else { panic!("a gap") };
        told.push((event.revision, event.change.clone()));
    }
    assert!(matches!(told[0], (2, Change::Created { .. })), "{told:?}");
    assert_eq!(told[1..], [(5, Change::ContentsModified { generation: 2 }), (6, Change::Deleted)]);
    assert_eq!(revisions(&mut tree, 2).await, [2, 3]);
    silent(&mut node).await;
    drop(node);
    sleep(Duration::from_millis(10)).await;
    set(&cell, "/a");
    assert_eq!(revisions(&mut tree, 1).await, [7]);
}

/// Guarantee G-11: the largest permitted number of calls and watches with long names is sent in messages that a
/// replica accepts, also when all of them are sent again on another connection.
#[tokio::test(start_paused = true)]
async fn calls_and_watches_at_once_fit_into_messages() {
    let (cell, client) = connected().await;
    let folder = format!("/{}", "x".repeat(200)).repeat(19);
    let counters: Vec<_> = (0..1_200).map(|number| client.counter(format!("{folder}/{number}"))).collect();
    let begin = |number: usize| client.watch(format!("{folder}/{number}")).into_future();
    cell.behave(1, |replica| replica.acts.push_back(Act::DoAndBreak));
    let (counted, begun) = tokio::join!(
        join_all(counters.iter().map(|counter| counter.increment(1))),
        join_all((0..200).map(begin)),
    );
    assert!(counted.into_iter().all(|counted| counted == Ok(1)));
    assert!(begun.iter().all(Result::is_ok));
    assert_eq!(cell.state().opened.len(), 2, "one connection broke, as it was told to");
}

/// Guarantee E-3: a watch continues over connections and sessions. It reports no event twice, misses none, and keeps
/// their order.
#[tokio::test(start_paused = true)]
async fn a_watch_resumes() {
    let (cell, client) = connected().await;
    set(&cell, "/");
    let mut watch = client.watch("/").subtree().await.unwrap();
    for round in 0..20_u64 {
        set(&cell, "/a");
        match round % 4 {
            0 => cell.network.cut("replica-1:1"),
            1 => cell.network.cut("replica-2:1"),
            2 => {
                cell.kill(1);
                cell.kill(2);
                set(&cell, "/b");
                sleep(Duration::from_millis(100)).await;
                cell.start_replica(1).await;
                cell.start_replica(2).await;
            }
            _ => {
                cell.expire_sessions();
                cell.network.cut("replica-1:1");
                cell.network.cut("replica-2:1");
            }
        }
        set(&cell, "/c");
        sleep(Duration::from_millis(300 * round)).await;
    }
    assert_eq!(revisions(&mut watch, 45).await, (2..=46).collect::<Vec<_>>());
    silent(&mut watch).await;
    assert!(client.session().unwrap().session > 4, "sessions did end");
}

/// Guarantee E-3: the events of one revision may arrive in parts. A part that the watch has reported is not reported
/// again.
#[tokio::test(start_paused = true)]
async fn a_revision_told_by_half_is_finished() {
    let (cell, client) = connected().await;
    let mut watch = client.watch("/").subtree().await.unwrap();
    set(&cell, "/a");
    assert_eq!(revisions(&mut watch, 1).await, [1]);
    cell.state().mute = true;
    cell.act(|world| {
        let event = |path: &str| v1::Event { revision: 2, path: path.into(), kind: 1, ..Default::default() };
        world.events.extend(["/p", "/p/q", "/p/q/r"].map(event));
        world.revision = 2;
    });
    let mut events = cell.state().world.events[1..3].to_vec();
    events.iter_mut().for_each(|event| event.watches = vec![1]);
    cell.tell(1, &v1::SessionReply { events, ..Default::default() });
    sleep(Duration::from_millis(10)).await;
    cell.network.cut("replica-1:1");
    sleep(Duration::from_secs(1)).await;
    cell.unmute();
    let mut paths = Vec::new();
    for _ in 0..3 {
        let WatchEvent::Happened(event) = next(&mut watch).await else { panic!("a gap") };
        paths.push(event.path.clone());
    }
    assert_eq!(paths, ["/p", "/p/q", "/p/q/r"]);
    silent(&mut watch).await;
}

/// Guarantee E-3: if the cell no longer has some of the events, the watch reports a gap, and then the events after
/// it.
#[tokio::test(start_paused = true)]
async fn what_is_not_kept_is_a_gap() {
    let (cell, client) = connected().await;
    let mut watch = client.watch("/a").await.unwrap();
    set(&cell, "/a");
    assert_eq!(revisions(&mut watch, 1).await, [1]);
    cell.kill(1);
    cell.kill(2);
    for _ in 0..9 {
        set(&cell, "/a");
    }
    cell.state().world.kept_after = 8;
    cell.start_replica(2).await;
    assert_eq!(next(&mut watch).await, WatchEvent::Gap { resume: 8 });
    assert_eq!(watch.gap_reason(), Some(GapReason::TooOld));
    assert_eq!(revisions(&mut watch, 2).await, [9, 10]);
    let mut late = client.watch("/a").after_revision(3).await.unwrap();
    assert_eq!((late.begun_at(), next(&mut late).await), (8, WatchEvent::Gap { resume: 8 }));
    assert_eq!(revisions(&mut late, 2).await, [9, 10]);
    let mut kept = client.watch("/a").after_revision(9).await.unwrap();
    assert_eq!((kept.begun_at(), revisions(&mut kept, 1).await), (9, vec![10]));
}

/// Guarantee E-3: a watch that started before the cell had any revision reports everything from the first one on.
#[tokio::test(start_paused = true)]
async fn a_watch_of_an_empty_cell_misses_nothing() {
    let (cell, client) = connected().await;
    let mut watch = client.watch("/a").await.unwrap();
    assert_eq!(watch.begun_at(), 0);
    cell.network.cut("replica-1:1");
    sleep(Duration::from_secs(1)).await;
    silent(&mut watch).await;
    cell.kill(1);
    cell.kill(2);
    set(&cell, "/a");
    cell.start_replica(1).await;
    set(&cell, "/a");
    assert_eq!(revisions(&mut watch, 2).await, [1, 2]);
}

/// Guarantee E-4: a reader that does not read learns that it lagged, and slows down nobody else.
#[tokio::test(start_paused = true)]
async fn a_slow_reader_lags_alone() {
    let (cell, client) = connected().await;
    let mut slow = client.watch("/a").buffer(10).await.unwrap();
    let mut fast = client.watch("/a").buffer(10).await.unwrap();
    for revision in 1..=1000 {
        set(&cell, "/a");
        assert_eq!(revisions(&mut fast, 1).await, [revision]);
    }
    assert_eq!(client.counter("/c").increment(1).await.unwrap(), 1);
    assert_eq!(revisions(&mut slow, 10).await, (1..=10).collect::<Vec<_>>());
    assert_eq!(next(&mut slow).await, WatchEvent::Gap { resume: 1000 });
    assert_eq!(slow.gap_reason(), Some(GapReason::Overflow));
    set(&cell, "/a");
    assert_eq!(revisions(&mut slow, 1).await, [1001], "and it goes on");
}

/// Guarantee E-4: when the cell has left out events it says so in the stream.
#[tokio::test(start_paused = true)]
async fn a_cell_that_lagged_is_passed_on() {
    let (cell, client) = connected().await;
    let mut watch = client.watch("/a").await.unwrap();
    let lagged = v1::WatchState { number: 1, revision: 40, gap: true, ..Default::default() };
    let event = |revision| v1::Event {
        revision,
        path: "/a".into(),
        kind: 2,
        watches: vec![1, 77],
        ..Default::default()
    };
    let reply =
        v1::SessionReply { events: vec![event(40), event(41)], watches: vec![lagged], ..Default::default() };
    cell.tell(1, &reply);
    assert_eq!(next(&mut watch).await, WatchEvent::Gap { resume: 40 });
    assert_eq!(revisions(&mut watch, 1).await, [41], "what came before the gap's end is not told");
}

/// Guarantee E-4: many watches share one event, and start again in few messages.
#[tokio::test(start_paused = true)]
async fn a_thousand_watches_are_cheap() {
    let (cell, client) = connected().await;
    let mut watches = Vec::new();
    for _ in 0..1000 {
        watches.push(client.watch("/a").await.unwrap());
    }
    cell.state().world.watch_messages = 0;
    cell.network.cut("replica-1:1");
    sleep(Duration::from_secs(1)).await;
    assert_eq!(cell.state().world.watch_messages, 2, "500 in a message");
    set(&cell, "/a");
    let mut told = Vec::new();
    for watch in &mut watches {
        match next(watch).await {
            WatchEvent::Happened(event) => told.push(event),
            other => panic!("{other:?}"),
        }
    }
    assert!(told.iter().all(|event| std::sync::Arc::ptr_eq(event, &told[0])), "one event for all");
}

/// If the cell refuses a watch, when it starts or later, the watch ends with the cell's error. A watch that the cell
/// cannot start for now is tried again.
#[tokio::test(start_paused = true)]
async fn a_refused_watch_ends() {
    let (cell, client) = connected().await;
    let mut watch = client.watch("/a").await.unwrap();
    let say = |number, code, words| {
        let state = v1::WatchState { number, failure: Some(failure(code, words)), ..Default::default() };
        cell.tell(1, &v1::SessionReply { watches: vec![state], ..Default::default() });
    };
    say(1, Code::Unavailable, "not now");
    let before = cell.state().world.watch_messages;
    sleep(Duration::from_secs(1)).await;
    assert_eq!(cell.state().world.watch_messages, before + 1, "tried again");
    set(&cell, "/a");
    assert_eq!(revisions(&mut watch, 1).await, [1]);
    say(1, Code::PermissionDenied, "not for you");
    for _ in 0..2 {
        let error = timeout(Duration::from_secs(1), watch.next()).await.unwrap().unwrap_err();
        assert_eq!(error, Error::PermissionDenied { message: "not for you".into() });
    }
    let mut open = client.watch("/a").await.unwrap();
    let other = client.clone();
    client.close().await;
    assert!(matches!(open.next().await.unwrap_err(), Error::Closed { .. }));
    assert!(matches!(other.watch("/a").await.unwrap_err(), Error::Closed { .. }));
}

/// A watch that does not start ends at the client's deadline, and is removed.
#[tokio::test(start_paused = true)]
async fn a_watch_begins_in_time_or_not_at_all() {
    let (cell, client) = connected().await;
    cell.kill(1);
    cell.kill(2);
    let error = client.watch("/a").await.unwrap_err();
    assert!(matches!(error, Error::DeadlineExceeded { may_have_been_done: false, .. }), "{error:?}");
    cell.start_replica(1).await;
    sleep(Duration::from_secs(1)).await;
    assert_eq!(cell.state().world.watch_messages, 0);
}

/// Guarantee E-3: the cell is founded again and has passed its old revision, or its disks are rolled back.
#[tokio::test(start_paused = true)]
async fn a_new_history_or_a_lower_revision_is_a_gap() {
    for (history, revision, reason) in
        [(8, 50, GapReason::NewHistory), (7, 1, GapReason::WentBack), (7, 50, GapReason::WentBack)]
    {
        let cell = Cell::start(2).await;
        cell.state().history = 7;
        let client = cell.client().connect().await.unwrap();
        let mut watch = client.watch("/a").await.unwrap();
        (0..5).for_each(|_| set(&cell, "/a"));
        revisions(&mut watch, 5).await;
        cell.kill(1);
        {
            let state = &mut *cell.state();
            state.has_lost_revisions = revision > 5;
            (state.history, state.world.revision) = (history, revision);
            state.world.events.iter_mut().for_each(|event| event.revision = 0);
        }
        assert!(matches!(next(&mut watch).await, WatchEvent::Gap { resume } if resume == revision));
        assert_eq!(watch.gap_reason(), Some(reason));
        let (_, open) = cell.state().opened.pop().unwrap();
        assert_eq!((open.seen_revision, open.seen_timeline), (5, 70));
        set(&cell, "/a");
        assert_eq!(revisions(&mut watch, 1).await, [revision + 1]);
    }
}

/// Guarantee E-3.
#[tokio::test(start_paused = true)]
async fn a_first_history_is_a_gap_if_the_session_did_not_survive() {
    let cell = Cell::start(1).await;
    let client = cell.client().connect().await.unwrap();
    let mut watch = client.watch("/a").await.unwrap();
    cell.state().history = 7;
    cell.expire_sessions();
    cell.network.cut("replica-1:1");
    assert!(matches!(next(&mut watch).await, WatchEvent::Gap { .. }));
    assert_eq!(watch.gap_reason(), Some(GapReason::NewHistory));
}

/// Guarantee E-3.
#[tokio::test(start_paused = true)]
async fn a_watch_from_a_future_revision_continues_from_the_present() {
    let (cell, client) = connected().await;
    set(&cell, "/a");
    let mut watch = client.watch("/a").after_revision(1_000).await.unwrap();
    assert_eq!(next(&mut watch).await, WatchEvent::Gap { resume: 1 });
    assert_eq!(watch.gap_reason(), Some(GapReason::WentBack));
    set(&cell, "/a");
    assert_eq!(revisions(&mut watch, 1).await, [2]);
}

/// Guarantee E-3. A listing of the fake cell has the revision 7.
#[tokio::test(start_paused = true)]
async fn a_wipe_is_noticed_at_released_replicas() {
    for (before, is_wiped) in [(7, false), (10, true)] {
        let (cell, client) = connected().await;
        cell.state().is_released = true;
        let mut watch = client.watch("/a").await.unwrap();
        (0..before).for_each(|_| set(&cell, "/a"));
        revisions(&mut watch, before).await;
        cell.kill(1);
        cell.expire_sessions();
        cell.act(|world| {
            world.revision = 7;
            world.events.iter_mut().for_each(|event| event.revision = 0);
        });
        if is_wiped {
            assert_eq!(next(&mut watch).await, WatchEvent::Gap { resume: 7 });
            assert_eq!(watch.gap_reason(), Some(GapReason::WentBack));
        }
        silent(&mut watch).await;
        set(&cell, "/a");
        assert_eq!(revisions(&mut watch, 1).await, [8]);
    }
}

/// Guarantee E-3: past events wait in the cell for a slow reader, also when one revision has more than the buffer.
#[tokio::test(start_paused = true)]
async fn a_replay_does_not_overflow() {
    let (cell, client) = connected().await;
    let mut resumed = client.watch("/").subtree().buffer(4).await.unwrap();
    cell.kill(1);
    (0..30).for_each(|number| set(&cell, &format!("/{number}")));
    cell.act(|world| world.events[10..20].iter_mut().for_each(|event| event.revision = 11));
    let mut past = client.watch("/").subtree().buffer(4).after_revision(0).await.unwrap();
    for watch in [&mut resumed, &mut past] {
        for number in 0..30 {
            sleep(Duration::from_millis(10)).await;
            let event = next(watch).await;
            let is_next = matches!(&event, WatchEvent::Happened(event) if event.path == format!("/{number}"));
            assert!(is_next, "{number}: {event:?}");
        }
        silent(watch).await;
    }
    set(&cell, "/last");
    assert_eq!([revisions(&mut resumed, 1).await, revisions(&mut past, 1).await], [[31], [31]]);
    let paused = client.watch("/").subtree().buffer(4).after_revision(0).await.unwrap();
    drop((resumed, past, paused));
    sleep(Duration::from_secs(70)).await;
    assert_eq!(client.session(), None, "no watch is left, so the session was idle");
}
