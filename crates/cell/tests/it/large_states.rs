//! States that are large, or too large for a member's memory.

use std::time::Duration;

use bramah_cell::{Cell, Change, LogOptions, Tuning};
use bramah_machine::{Command, Identity, MAX_CONTENTS_BYTES, Outcome, Refusal, Request, SetContents, State};
use tokio::time::{Instant, sleep, timeout};

use crate::health::Gated;
use crate::membership::change;
use crate::trio::{LIMIT, Trio, path, patient, small};

pub(crate) async fn write(cell: &Cell, file: usize, bytes: usize) -> Outcome {
    let (path, contents) = (path(&format!("/file-{file}")), vec![1; bytes].into());
    let command = Command::SetContents(SetContents { path, contents, if_generation: None, parents: false });
    let request = Request { identity: Identity::Key(format!("{file} {bytes}").into_bytes()), command };
    cell.propose(&request, Instant::now() + LIMIT).await.expect("a majority runs")
}

async fn write_all(cell: &Cell, files: usize, round: usize) {
    for file in 0..files {
        write(cell, file, MAX_CONTENTS_BYTES - round).await.expect("there is no limit");
    }
}

pub(crate) async fn until(what: &str, is_so: impl Fn() -> bool) {
    let waiting = async {
        while !is_so() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(LIMIT * 4, waiting).await.expect(what);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_memory_of_a_follower_limits_the_growth_of_the_cell() {
    let mut trio = Trio::start(patient(Tuning::default())).await;
    let (cell, small) = (trio.cell(trio.leader_id().await).clone(), trio.follower_id().await);
    let capacity = || cell.read(State::capacity);
    cell.report_memory(1 << 30, 0);
    trio.cell(small).report_memory(100_000, 0);
    until("the smallest voter counts", || capacity() == Some(35_000)).await;
    write(&cell, 1, 20_000).await.expect("it fits");
    assert!(matches!(write(&cell, 2, 20_000).await, Err(Refusal::QuotaExceeded { allowed: 35_000, .. })));

    let short =
        [88_000, 91_000, 88_000].map(|resident| trio.cell(small).report_memory(100_000, resident).is_short);
    assert_eq!(short, [false, true, true]);
    until("growth stops", || capacity() < Some(35_000)).await;
    write(&cell, 3, 1).await.expect("there is a small margin");
    write(&cell, 2, 1_000).await.expect_err("the follower is short of memory");
    write(&cell, 1, 0).await.expect("a file may shrink");
    until("the freed memory may be fragmented", || capacity() < Some(10_000)).await;
    trio.cell(small).report_memory(100_000, 80_000);
    until("it was not", || capacity() == Some(35_000)).await;
    write(&cell, 2, 10_000).await.expect("freed room is reused");
    trio.cell(small).report_memory(100_000, 91_000);
    until("growth stops again", || capacity() < Some(35_000)).await;

    trio.start_replica(4).await.expect("it finds its cell");
    trio.cell(4).report_memory(10_000, 0);
    change(&cell, Change::Add { id: 4, member: trio.member(4) }).await.expect("a learner may be small");
    let promotion = cell.change_members(Change::Promote { ids: [4].into() }, Instant::now() + LIMIT).await;
    assert!(promotion.expect_err("the data does not fit").to_string().contains("more memory"));

    trio.kill(small).await;
    until("a dead voter is not short of memory", || capacity() == Some(35_000)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_voter_limits_the_cell_after_the_others_have_restarted() {
    let mut trio = Trio::start(patient(Tuning::default())).await;
    let small = trio.follower_id().await;
    let others: Vec<_> = trio.running().filter(|id| *id != small).collect();
    let has_capacity =
        |trio: &Trio, bytes| others.iter().all(|id| trio.cell(*id).read(State::capacity) == Some(bytes));
    trio.cell(small).report_memory(100_000, 0);
    until("the smallest voter counts", || has_capacity(&trio, 35_000)).await;
    trio.kill(small).await;
    for id in &others {
        trio.stop(*id).await;
        trio.start_replica(*id).await.expect("it starts");
        trio.cell(*id).report_memory(1 << 30, 0);
    }
    let leader = trio.cell(trio.leader_id().await).clone();
    // The leader reconsiders the capacity twice a second.
    sleep(Duration::from_millis(1_200)).await;
    assert!(matches!(write(&leader, 1, 40_000).await, Err(Refusal::QuotaExceeded { allowed: 35_000, .. })));

    trio.start_replica(small).await.expect("it starts");
    trio.cell(small).report_memory(200_000, 0);
    until("the voter has more memory now", || has_capacity(&trio, 70_000)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_missed_less_than_a_large_snapshot_catches_up_from_the_log() {
    let log = LogOptions { segment_bytes: 16 << 20, ..LogOptions::default() };
    let tuning = Tuning { snapshot_log_bytes: 66 << 20, log_keep_bytes: 1 << 20, log, ..Tuning::default() };
    let mut trio = Trio::start(patient(tuning)).await;
    let (cell, away) = (trio.cell(trio.leader_id().await).clone(), trio.follower_id().await);
    trio.kill(away).await;
    for file in 0..270 {
        write(&cell, file, MAX_CONTENTS_BYTES).await.expect("there is no limit");
    }
    until("a snapshot is written", || cell.counts().snapshots > 0).await;
    // A purge would follow within half a second.
    sleep(Duration::from_secs(1)).await;
    let without_snapshots =
        |config: &mut bramah_cell::CellConfig| config.tuning.snapshot_log_bytes = u64::MAX;
    trio.start_replica_with(away, without_snapshots).await.expect("it starts");
    until("it catches up", || trio.cell(away).read(State::node_count) == 271).await;
    assert_eq!(trio.cell(away).counts().snapshots, 0);

    for file in 0..270 {
        write(&cell, file, 0).await.expect("a file may shrink");
    }
    until("a snapshot frees the disk", || cell.counts().snapshots > 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_snapshot_waits_for_a_member_that_is_down_but_not_for_ever() {
    let mut trio = Trio::start(patient(Tuning { snapshot_log_bytes: 66 << 20, ..Tuning::default() })).await;
    until("all are probed", || trio.cell(3).links().iter().all(|link| link.round_trip.is_some())).await;
    trio.kill(1).await;
    // The interval of this replica is the size of its last snapshot.
    let cell = trio.cell(3).clone();
    write_all(&cell, 270, 0).await;
    until("a large snapshot is written", || cell.status().snapshot_bytes >= 64 << 20).await;
    write_all(&cell, 290, 1).await;
    sleep(Duration::from_secs(2)).await;
    let snapshots = std::fs::read_dir(trio.data(3).join("snapshots")).expect("a folder").count();
    assert_eq!((cell.counts().snapshots, snapshots), (1, 1), "none is written or begun");
    write_all(&cell, 130, 2).await;
    until("the overdue snapshot is written", || cell.counts().snapshots == 2).await;
    sleep(Duration::from_secs(1)).await;
    assert_eq!(cell.status().purged_index, 0, "the log waits for the member, too");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_snapshot_waits_for_that_of_another_member() {
    let (slow_disk, digest_interval) = (Duration::ZERO, Duration::ZERO);
    let tuning = Tuning { snapshot_log_bytes: 66 << 20, slow_disk, digest_interval, ..Tuning::default() };
    let gated = Gated::start(patient(tuning)).await;
    // Replica 3 has the shortest interval, and replica 1 the next one.
    let cell = gated.trio.cell(3);
    write_all(cell, 265, 0).await;
    until("all have a snapshot", || (1..=3).all(|id| gated.trio.cell(id).counts().snapshots == 1)).await;
    gated.gate(3).change(|state| state.new_snapshots_shut = true);
    write_all(cell, 275, 1).await;
    until("the first member begins", || gated.gate(3).snapshots_begun() == 2).await;
    // Probes tell the others within this time.
    sleep(Duration::from_secs(3)).await;
    write_all(cell, 40, 2).await;
    sleep(Duration::from_secs(1)).await;
    let begun = gated.gate(1).snapshots_begun();
    gated.gate(3).change(|state| state.new_snapshots_shut = false);
    assert_eq!(begun, 1);
    until("the next member follows", || gated.gate(1).snapshots_begun() == 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_that_does_not_fit_beside_the_old_state_is_loaded_by_a_restart() {
    let mut trio = Trio::start(patient(small())).await;
    let (cell, away) = (trio.cell(trio.leader_id().await).clone(), trio.follower_id().await);
    let mut bytes = MAX_CONTENTS_BYTES;
    for file in 0..40 {
        write(&cell, file, bytes).await.expect("there is no limit");
    }
    for (changed_files, fits) in [(2, true), (40, false)] {
        trio.digests().await;
        trio.cell(away).report_memory(36 << 20, 0);
        trio.cable(away).pull();
        let mut changed = None;
        while changed.is_none_or(|index| {
            trio.running().any(|id| id != away && trio.cell(id).status().purged_index < index)
        }) {
            bytes -= 1;
            for file in 0..changed_files {
                write(&cell, file, bytes).await.expect("it does not grow");
            }
            changed.get_or_insert(cell.status().applied_index);
            sleep(Duration::from_millis(50)).await;
        }
        trio.cable(away).plug();
        if !fits {
            until("it stops", || trio.cell(away).ended().is_some()).await;
            let why = trio.cell(away).ended().unwrap_or_default();
            assert!(why.starts_with("the leader's snapshot does not fit"), "{why}");
            trio.kill(away).await;
            trio.start_replica(away).await.expect("it starts");
            assert!(Some(trio.cell(away).status().applied_index) >= changed);
        }
        let digests = trio.digests().await;
        assert_eq!(digests, [digests[0]; 3]);
    }
}
