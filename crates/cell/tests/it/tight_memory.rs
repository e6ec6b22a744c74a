//! A replica near its memory limit keeps little overwritten data and few unwritten entries.

use std::time::Duration;

use bramah_cell::{LogOptions, OutageCause, ProposeError, ReplicaId, Tuning};
use bramah_machine::{Identity, MAX_CONTENTS_BYTES, State};
use tokio::time::{Instant, sleep};

use crate::health::Gated;
use crate::large_states::{until, write};
use crate::trio::{increment, patient, small};

const LIMIT: u64 = 32 << 20;
const TIGHT: u64 = LIMIT / 100 * 89;

async fn start(tuning: Tuning) -> Gated {
    Gated::start(patient(Tuning { slow_disk: Duration::ZERO, ..tuning })).await
}

/// Hangs a snapshot of this replica, and writes as much as may be ahead of it.
async fn throttle(gated: &Gated, id: ReplicaId) {
    let (cell, gate) = (gated.trio.cell(id), gated.gate(id));
    cell.report_memory(LIMIT, 0);
    until("the capacity is set", || cell.read(State::capacity).is_some()).await;
    gate.change(|state| state.new_snapshots_shut = true);
    write(cell, 0, MAX_CONTENTS_BYTES).await.expect("it fits");
    until("a snapshot begins", || gate.snapshots_begun() > 0 && cell.read(State::node_count) == 2).await;
    cell.report_memory(LIMIT, TIGHT);
    write(cell, 1, MAX_CONTENTS_BYTES).await.expect("it fits");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_throttled_follower_reports_an_outage_and_still_takes_part_in_commits() {
    let mut gated = start(small()).await;
    let (leader_id, id) = (gated.trio.leader_id().await, gated.trio.follower_id().await);
    throttle(&gated, id).await;
    gated.trio.kill(6 - leader_id - id).await;
    let (leader, follower) = (gated.trio.cell(leader_id), gated.trio.cell(id));
    for bytes in 0..1_100 {
        write(leader, 2, bytes).await.expect("it fits");
    }
    let outage = || follower.outage().borrow().map(|outage| (outage.cause, outage.is_lasting));
    until("its clients are told", || outage() == Some((OutageCause::Memory, true))).await;
    assert_eq!(follower.read(State::node_count), 3);
    assert!(follower.report_memory(LIMIT, LIMIT / 100 * 91).is_short);
    gated.gate(id).change(|state| state.new_snapshots_shut = false);
    until("it catches up", || follower.read(State::node_count) == 4 && outage().is_none()).await;
    assert!(leader.throttled_time().is_zero() && !follower.throttled_time().is_zero());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_throttled_leader_serves_reads_and_then_hands_over() {
    let gated = start(small()).await;
    let id = gated.trio.leader_id().await;
    let (leader, other) = (gated.trio.cell(id), gated.trio.cell(id % 3 + 1));
    throttle(&gated, id).await;
    let soon = Instant::now() + Duration::from_millis(100);
    let refused = leader.propose(&increment(Identity::Anonymous, 1), soon).await;
    assert!(matches!(refused, Err(ProposeError::Overloaded { .. })), "{refused:?}");
    leader.read_barrier(soon + Duration::from_secs(30)).await.expect("no committed entry waits");
    write(other, 2, 1).await.expect("the next leader is not throttled");
    gated.gate(id).change(|state| state.new_snapshots_shut = false);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_that_waits_for_disk_space_keeps_no_old_state() {
    let gated = start(small()).await;
    let id = gated.trio.leader_id().await;
    let (cell, gate) = (gated.trio.cell(id), gated.gate(id));
    gate.change(|state| state.full_for_snapshots = true);
    write(cell, 0, MAX_CONTENTS_BYTES).await.expect("it fits");
    until("a snapshot fails", || gate.snapshots_begun() > 0).await;
    write(cell, 0, 0).await.expect("the log has space");
    gate.change(|state| state.full_for_snapshots = false);
    until("a snapshot is written", || cell.status().snapshot_bytes > 0).await;
    assert!(cell.status().snapshot_bytes < MAX_CONTENTS_BYTES as u64);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn few_entries_wait_for_a_hung_disk() {
    let log = LogOptions { queue_bytes: 16 << 20, ..LogOptions::default() };
    let gated = start(Tuning { log, ..Tuning::default() }).await;
    let leader_id = gated.trio.leader_id().await;
    // The leader sends entries ahead only to a follower that has acknowledged one.
    write(gated.trio.cell(leader_id), 0, 1).await.expect("it fits");
    gated.trio.digests().await;
    for (round, id) in [gated.trio.follower_id().await, leader_id].into_iter().enumerate() {
        let (leader, hung) = (gated.trio.cell(leader_id), gated.trio.cell(id));
        hung.report_memory(LIMIT, TIGHT);
        let before = leader.status().last_log_index;
        gated.shut(id, true);
        let writing = async {
            for file in 0..30 {
                write(leader, file, MAX_CONTENTS_BYTES - round).await.expect("it fits");
            }
        };
        let checking = async {
            until("entries arrive", || hung.status().last_log_index > before + 1).await;
            sleep(Duration::from_millis(1_500)).await;
            assert!(hung.status().last_log_index < before + 25, "replica {id}");
            gated.shut(id, false);
        };
        tokio::join!(writing, checking);
        let digests = gated.trio.digests().await;
        assert_eq!(digests, [digests[0]; 3]);
    }
}
