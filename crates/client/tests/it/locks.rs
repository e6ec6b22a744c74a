//! Locks are acquired, waited for, released and lost (guarantees H-4, L-1, L-2, L-6).

use std::time::Duration;

use bramah_client::{Client, Error, LockMode, LockStatus, LostReason};
use bramah_wire::v1::handle_state::Place;
use bramah_wire::v1::operation::Operation as Op;
use tokio::time::{Instant, sleep, timeout};

use crate::fake::{Act, Cell, Open};

async fn connected() -> (Cell, Client) {
    let cell = Cell::start(2).await;
    let client = cell.client().connect().await.unwrap();
    (cell, client)
}

fn holders_and_waiters(cell: &Cell) -> usize {
    cell.state().world.lock_states(1).len()
}

fn count(cell: &Cell, which: impl Fn(&Op) -> bool) -> usize {
    cell.state().world.done.iter().filter(|(_, _, operation)| which(operation)).count()
}

/// Guarantees L-1, L-4: a lock is acquired and released, and its sequencer identifies it.
#[tokio::test(start_paused = true)]
async fn a_lock_is_a_guard() {
    let (cell, client) = connected().await;
    let lock = client.lock("/l").contents("mine").await.unwrap();
    assert!(lock.is_held());
    let sequencer = lock.sequencer().clone();
    assert_eq!(sequencer.to_string(), "/l#x1.1");
    assert_eq!(lock.handle().get_sequencer().await.unwrap(), sequencer);
    assert!(matches!(client.lock("/l").at_once().await.unwrap_err(), Error::LockHeld { .. }));
    let start = Instant::now();
    let error = client.lock("/l").within(Duration::from_secs(3)).await.unwrap_err();
    assert!(matches!(error, Error::LockHeld { .. }) && start.elapsed() >= Duration::from_secs(3));
    lock.release().await.unwrap();
    sleep(Duration::from_millis(10)).await;
    assert_eq!(
        (holders_and_waiters(&cell), cell.state().world.handles.len()),
        (0, 0),
        "nobody waits any more"
    );
    let (one, two) = (client.lock("/l").shared().await.unwrap(), client.lock("/l").shared().await.unwrap());
    assert_eq!(one.sequencer(), two.sequencer());
    drop(one);
    sleep(Duration::from_millis(10)).await;
    assert!(two.is_held());
}

/// Guarantee L-2: waiting for a lock may take far longer than a call's deadline, also over a change of connection,
/// and needs only one request.
#[tokio::test(start_paused = true)]
async fn a_wait_is_as_long_as_it_takes() {
    let (cell, client) = connected().await;
    let mut holder = 0;
    cell.act(|world| holder = world.lock_for_another_client("/l"));
    let waiting = tokio::spawn({
        let client = client.clone();
        async move { client.lock("/l").await }
    });
    sleep(Duration::from_secs(300)).await;
    cell.network.cut("replica-1:1");
    sleep(Duration::from_secs(300)).await;
    assert!(!waiting.is_finished());
    assert_eq!(count(&cell, |operation| matches!(operation, Op::Acquire(_))), 1);
    cell.act(|world| world.close(holder));
    let lock = timeout(Duration::from_secs(1), waiting).await.unwrap().unwrap().unwrap();
    assert_eq!(lock.sequencer().generation, 2);
}

/// Guarantee L-2: if the cell grants the lock while there is no connection, it reports that on the next one.
#[tokio::test(start_paused = true)]
async fn a_grant_between_two_connections_is_told() {
    let (cell, client) = connected().await;
    let mut holder = 0;
    cell.act(|world| holder = world.lock_for_another_client("/l"));
    let waiting = tokio::spawn(async move { client.lock("/l").await });
    sleep(Duration::from_millis(10)).await;
    cell.kill(1);
    cell.kill(2);
    sleep(Duration::from_secs(1)).await;
    cell.act(|world| world.close(holder));
    cell.start_replica(2).await;
    let lock = timeout(Duration::from_secs(2), waiting).await.unwrap().unwrap().unwrap();
    assert!(lock.is_held());
    assert_eq!(count(&cell, |operation| matches!(operation, Op::Acquire(_))), 1);
}

/// Guarantee H-4: cancelling an acquisition takes the handle out of the queue, and leaves the handle open.
#[tokio::test(start_paused = true)]
async fn a_wait_can_be_cancelled() {
    let (cell, client) = connected().await;
    let mut holder = 0;
    cell.act(|world| holder = world.lock_for_another_client("/l"));
    let handle = client.open("/l").write().await.unwrap();
    let waited = timeout(Duration::from_secs(100), handle.acquire(LockMode::Exclusive)).await;
    assert!(waited.is_err());
    sleep(Duration::from_millis(10)).await;
    assert_eq!(
        (holders_and_waiters(&cell), count(&cell, |operation| matches!(operation, Op::CancelAcquire(_)))),
        (0, 1)
    );
    assert_eq!(handle.acquire_within(LockMode::Exclusive, Duration::from_secs(1)).await.unwrap(), None);
    assert_eq!(handle.try_acquire(LockMode::Exclusive).await.unwrap(), None);
    cell.act(|world| world.close(holder));
    let sequencer = handle.acquire(LockMode::Exclusive).await.unwrap();
    assert_eq!(sequencer.generation, 2, "nothing of it was given to those who had gone");
    assert!(matches!(handle.acquire(LockMode::Shared).await.unwrap_err(), Error::LockInUse { .. }));
    handle.release().await.unwrap();
    assert!(matches!(handle.release().await.unwrap_err(), Error::LockNotHeld { .. }));
}

/// Guarantee H-4: a lock that is granted while the wait is being cancelled is released at once.
#[tokio::test(start_paused = true)]
async fn a_lock_that_came_too_late_is_given_back() {
    let (cell, client) = connected().await;
    let mut holder = 0;
    cell.act(|world| holder = world.lock_for_another_client("/l"));
    let handle = client.open("/l").write().await.unwrap();
    let acquiring = handle.acquire(LockMode::Exclusive);
    let _ = timeout(Duration::from_secs(1), acquiring).await.unwrap_err();
    // The lock is granted before the cancellation arrives.
    cell.act(|world| world.close(holder));
    sleep(Duration::from_millis(10)).await;
    assert_eq!(holders_and_waiters(&cell), 0);
    assert_eq!(handle.acquire(LockMode::Exclusive).await.unwrap().generation, 3);
}

/// Guarantee H-4: if the caller gives up before there is an answer, and the connection breaks, nothing is left behind
/// in the cell.
#[tokio::test(start_paused = true)]
async fn an_acquire_without_an_answer_leaves_nothing_behind() {
    let (cell, client) = connected().await;
    let handle = client.open("/l").write().create().await.unwrap();
    cell.behave(1, |replica| {
        replica.acts.push_back(Act::DoAndBreak);
        replica.opens.push_back(Open::AcceptLate(Duration::from_millis(500)));
    });
    cell.kill(2);
    let acquiring = handle.acquire(LockMode::Exclusive);
    let gone = timeout(Duration::from_millis(100), acquiring).await;
    assert!(gone.is_err());
    assert_eq!(holders_and_waiters(&cell), 1, "it was given");
    sleep(Duration::from_secs(2)).await;
    assert_eq!(holders_and_waiters(&cell), 0);
    assert_eq!(handle.acquire(LockMode::Exclusive).await.unwrap().generation, 2);
}

/// A release continues without its caller, and is executed once.
#[tokio::test(start_paused = true)]
async fn a_release_is_done_whoever_waits_for_it() {
    let (cell, client) = connected().await;
    let hasty = client.with_deadline(Duration::from_secs(1)).unwrap();
    let lock = hasty.lock("/l").await.unwrap();
    let held = hasty.open("/l").write().await.unwrap();
    cell.kill(1);
    cell.kill(2);
    let error = lock.release().await.unwrap_err();
    assert!(matches!(error, Error::DeadlineExceeded { may_have_been_done: true, .. }), "{error:?}");
    assert_eq!(holders_and_waiters(&cell), 1);
    cell.start_replica(2).await;
    sleep(Duration::from_secs(3)).await;
    assert_eq!(holders_and_waiters(&cell), 0);
    held.acquire(LockMode::Exclusive).await.unwrap();
}

/// Guarantee L-6: a lock is lost when its node is deleted or its handle is closed, and the guard reports that at
/// once.
#[tokio::test(start_paused = true)]
async fn a_guard_tells_that_its_lock_is_lost() {
    let (cell, client) = connected().await;
    let deleted = client.lock("/d").await.unwrap();
    cell.act(|world| world.delete("/d"));
    assert_eq!(timeout(Duration::from_secs(1), deleted.lost()).await.unwrap(), LostReason::NodeDeleted);
    assert!(matches!(deleted.release().await.unwrap_err(), Error::NodeDeleted { .. }));
    let revoked = client.lock("/r").await.unwrap();
    assert!(timeout(Duration::from_secs(1), revoked.lost()).await.is_err(), "not yet");
    cell.act(|world| world.revoke(revoked.handle().number()));
    assert_eq!(timeout(Duration::from_secs(1), revoked.lost()).await.unwrap(), LostReason::HandleClosed);
    assert_eq!(revoked.status(), LockStatus::Lost(LostReason::HandleClosed));
    assert!(matches!(revoked.handle().contents().await.unwrap_err(), Error::UnknownHandle { .. }));
}

#[tokio::test(start_paused = true)]
async fn a_permit_is_lost_with_the_lock_of_its_directory() {
    let (cell, client) = connected().await;
    let permit = client.semaphore("/s", 2).unwrap().acquire().await.unwrap();
    cell.act(|world| {
        let (&directory, _) = world.handles.iter().find(|(_, handle)| handle.path == "/s").unwrap();
        world.revoke(directory);
    });
    assert_eq!(timeout(Duration::from_secs(1), permit.lost()).await.unwrap(), LostReason::HandleClosed);
    assert_eq!(permit.status(), LockStatus::Lost(LostReason::HandleClosed));
}

/// Guarantee L-6: the same happens without a connection. On the next one the cell does not report the handle, so the
/// client asks about it.
#[tokio::test(start_paused = true)]
async fn a_lock_that_was_lost_between_two_connections_is_noticed() {
    let (cell, client) = connected().await;
    let (lost, kept) = (client.lock("/d").await.unwrap(), client.lock("/k").await.unwrap());
    cell.act(|world| {
        world.lock_for_another_client("/w");
    });
    let waiting = tokio::spawn({
        let client = client.clone();
        async move { client.lock("/w").await.unwrap_err() }
    });
    sleep(Duration::from_millis(10)).await;
    cell.kill(1);
    cell.kill(2);
    cell.state().mute = true;
    cell.act(|world| {
        world.delete("/d");
        world.delete("/w");
    });
    cell.start_replica(2).await;
    cell.unmute();
    assert_eq!(timeout(Duration::from_secs(4), lost.lost()).await.unwrap(), LostReason::NodeDeleted);
    assert!(kept.is_held());
    assert!(matches!(
        timeout(Duration::from_secs(4), waiting).await.unwrap().unwrap(),
        Error::NodeDeleted { .. }
    ));
    assert_eq!(cell.state().world.state(kept.handle().number()).place(), Place::Holding);
}

/// Guarantee L-1: a lock needs only the right to write. A caller that also wants to read has to say so. The lock has
/// one name.
#[tokio::test(start_paused = true)]
async fn a_lock_is_opened_to_write() {
    let (cell, client) = connected().await;
    let lock = client.lock("/ls/fake/l").await.unwrap();
    assert_eq!((lock.sequencer().path.as_str(), lock.handle().path()), ("/l", "/l"));
    drop(client.lock("/m").read().await.unwrap());
    let state = cell.state();
    let modes = state.world.done.iter().filter_map(|(_, _, operation)| match operation {
        Op::OpenNode(open) => open.mode.map(|mode| (mode.read, mode.write)),
        _ => None,
    });
    assert_eq!(modes.collect::<Vec<_>>(), [(false, true), (true, true)]);
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_comes_with_its_handle_is_not_trusted_after_a_new_connection() {
    for (act, acquires) in [(Act::Answer, 0), (Act::DoAndBreak, 1)] {
        let (cell, client) = connected().await;
        cell.act(|world| world.acquires_when_opening = true);
        cell.behave(client.session().unwrap().replica, |replica| replica.acts.push_back(act));
        let lock = client.lock("/l").at_once().await.unwrap();
        sleep(Duration::from_millis(10)).await;
        assert!(lock.is_held() && holders_and_waiters(&cell) == 1);
        assert_eq!(count(&cell, |operation| matches!(operation, Op::Acquire(_))), acquires);
    }
}

/// Guarantee S-2: the lease of a repeated opening may have begun with the first.
#[tokio::test(start_paused = true)]
async fn only_the_first_request_with_a_nonce_says_so() {
    let cell = Cell::start(1).await;
    cell.behave(1, |replica| replica.opens.push_back(Open::AcceptAndBreak));
    let _client = cell.client().connect().await.unwrap();
    let tries: Vec<_> = cell.state().opened.iter().map(|(_, open)| open.first_try).collect();
    assert_eq!(tries, [true, false]);
}

#[tokio::test(start_paused = true)]
async fn a_closing_holder_ends_its_session_at_another_replica() {
    for pause_ms in [0, 1, 50] {
        let (cell, client) = connected().await;
        let _lock = client.lock("/l").await.unwrap();
        cell.kill(client.session().unwrap().replica);
        if pause_ms > 0 {
            sleep(Duration::from_millis(pause_ms)).await;
        }
        client.close().await;
        assert_eq!(cell.sessions(), 0, "{pause_ms} ms after the kill");
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_patient_holder_waits_out_an_outage_to_end_its_session() {
    for (is_patient, holds, outage_s, ends, most_s) in [
        (true, true, 4, true, 8),
        (true, true, 60, false, 13),
        (false, true, 4, false, 3),
        (true, false, 4, false, 3),
    ] {
        let cell = Cell::start(1).await;
        let builder = cell.client().deadline(Duration::from_secs(10));
        let client = if is_patient { builder.close_patiently() } else { builder }.connect().await.unwrap();
        let _lock = if holds { Some(client.lock("/l").await.unwrap()) } else { None };
        cell.behave(1, |replica| replica.stopped = true);
        let (began, stopped) = (Instant::now(), cell.clone());
        tokio::spawn(async move {
            sleep(Duration::from_secs(outage_s)).await;
            stopped.behave(1, |replica| replica.stopped = false);
        });
        client.close().await;
        let took = began.elapsed();
        assert!(
            (cell.sessions() == 0) == ends && took.as_secs() < most_s,
            "{is_patient} {holds} {outage_s}: {took:?}"
        );
    }
}
