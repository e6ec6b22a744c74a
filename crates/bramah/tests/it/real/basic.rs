//! Consensus for the README's test command: one history through several faults, which the checkers judge.

use super::cell::{Plan, RealCell};
use super::load::Load;

/// Guarantees G-1, G-2, K-2: all answers are linearizable, and the replicas end with the same state.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_cut_off_paused_or_killed_loses_nothing_and_answers_nothing_stale() {
    // The forwarder needs no rights and no other program, so every user runs the same test.
    let Some(mut cell) = RealCell::start(Plan { delays: true, ..Plan::default() }).await else { return };
    let load = Load::start(&cell).await;

    let isolated = cell.leader().await;
    cell.network.isolate(isolated, cell.count());
    cell.leader_of(&cell.others(isolated)).await;
    load.progresses(100).await;
    assert!(cell.network.heal() > 0, "the partition has stopped nothing");

    let paused = cell.leader().await;
    cell.pause(paused).await;
    cell.leader_of(&cell.others(paused)).await;
    load.progresses(100).await;
    cell.resume(paused);

    let killed = cell.leader().await;
    cell.kill(killed);
    load.progresses(100).await;
    cell.spawn(killed);
    cell.finish(load).await;
}
