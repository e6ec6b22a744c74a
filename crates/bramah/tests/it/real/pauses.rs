//! SIGSTOP and SIGCONT: a process that stands still and doesn't know it.

use std::time::Duration;

use super::cell::{Plan, RealCell, eventually};
use super::load::Load;

/// Longer than any election, and than the leader's lease.
const PAUSE: Duration = Duration::from_millis(2_500);

/// Guarantees G-2, G-6: a leader that stood still while another was elected answers nothing as if it still led, and follows.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_leader_answers_nothing_stale() {
    let Some(cell) = RealCell::start(Plan::default()).await else { return };
    let load = Load::start(&cell).await;
    for _ in 0..2 {
        let term = cell.term(1).await;
        let leader = cell.leader().await;
        cell.pause(leader).await;
        cell.leader_of(&cell.others(leader)).await;
        tokio::time::sleep(PAUSE).await;
        load.progresses(100).await;
        cell.resume(leader);
        // By the term, because on a busy machine it may be elected again.
        eventually("the old leader knows a later one", async || cell.term(leader).await > term).await;
    }
    cell.finish(load).await;
}

/// Guarantee G-6: a follower that stood still comes back without deposing the leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_follower_deposes_nobody() {
    let Some(cell) = RealCell::start(Plan { patient: true, ..Plan::default() }).await else { return };
    let load = Load::start(&cell).await;
    let leader = cell.leader().await;
    let follower = cell.others(leader)[0];
    cell.pause(follower).await;
    assert!(cell.status(follower, false).await.is_none(), "it answers, so it doesn't stand still");
    let term = cell.term(leader).await;
    tokio::time::sleep(PAUSE).await;
    load.progresses(200).await;
    cell.resume(follower);
    load.progresses(200).await;
    assert_eq!((cell.leader().await, cell.term(leader).await), (leader, term), "the leader was deposed");
    cell.finish(load).await;
}
