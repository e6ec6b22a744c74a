//! Replicas of different programs side by side: the cell's version stays where all can follow, goes up when all can go on,
//! and keeps out who can't. An old program is one that says that it supports no newer version.

use std::time::Duration;

use bramah_cell::{Cell, Change, ChangeError, ReplicaId, StartError, Tuning};
use bramah_machine::{NEWEST_VERSION, OLDEST_VERSION, State};
use tokio::time::sleep;

use crate::membership::{change, until};
use crate::trio::{LIMIT, Trio, add, hits, small};

/// Longer than the leader takes to ask again. Whatever is not to happen in it would have happened.
const ASKED_AGAIN: Duration = Duration::from_secs(3);

/// Starts a replica of a program that supports no newer version.
async fn start(trio: &mut Trio, id: ReplicaId, newest: u32) -> Result<(), StartError> {
    trio.start_replica_with(id, |config| config.tuning.newest_version = newest).await
}

async fn founded(tuning: Tuning, newest: [u32; 3]) -> Trio {
    let mut trio = Trio::of_none(tuning);
    for (id, newest) in (1..).zip(newest) {
        start(&mut trio, id, newest).await.expect("a new cell starts");
    }
    trio.take_part().await;
    trio
}

async fn restart(trio: &mut Trio, id: ReplicaId, newest: u32) {
    trio.stop(id).await;
    start(trio, id, newest).await.expect("its folder is whole");
}

fn adds(trio: &Trio, id: ReplicaId) -> Change {
    Change::Add { id, member: trio.member(id) }
}

fn version(cell: &Cell) -> u32 {
    cell.read(State::version)
}

async fn wait_for_newest(trio: &Trio) {
    let all = || trio.running().all(|id| version(trio.cell(id)) == NEWEST_VERSION);
    until("the cell works at the newest version", all).await;
}

async fn stays_old(trio: &Trio, why: &str) {
    sleep(ASKED_AGAIN).await;
    for id in trio.running() {
        assert_eq!(version(trio.cell(id)), OLDEST_VERSION, "replica {id}, {why}");
    }
}

/// A new cell of new programs works at the newest version at once, and still does when all of it was started again, from
/// logs and from snapshots.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cell_works_at_the_newest_version() {
    let mut trio = Trio::start(small()).await;
    let status = trio.cell(1).status();
    assert_eq!((status.version, status.newest_version), (NEWEST_VERSION, NEWEST_VERSION));
    for round in 0..2 {
        for id in 1..=3 {
            trio.kill(id).await;
        }
        for id in 1..=3 {
            trio.start_replica(id).await.expect("its folder is whole");
        }
        add(trio.cell(1), &format!("round {round}"), 1).await.expect("a majority runs");
        wait_for_newest(&trio).await;
        crate::repair::write_much(trio.cell(1)).await;
    }
    until("snapshots came and went", || trio.cell(1).status().snapshot_index > 0).await;
}

/// The first request of a new cell is executed by the newest rules, and not by those of the first release.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_request_meets_the_newest_rules() {
    let mut trio = Trio::of_none(Tuning::default());
    let alone = |config: &mut bramah_cell::CellConfig| config.members.truncate(1);
    trio.start_replica_with(1, alone).await.expect("an empty folder");
    add(trio.cell(1), "first", 1).await.expect("one is a majority");
    assert_eq!(version(trio.cell(1)), NEWEST_VERSION);
}

/// A member that has never started does not keep a new cell at the oldest version. If it then comes with an old
/// program, it is refused like any other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cell_works_at_the_version_of_its_founders() {
    let mut trio = Trio::of_none(Tuning { founding_wait: Duration::from_millis(100), ..small() });
    // Its address accepts connections, and nothing answers.
    let silent = std::net::TcpListener::bind(trio.member(3).peer_address).expect("the port is free");
    for id in 1..=2 {
        start(&mut trio, id, NEWEST_VERSION).await.expect("a new cell starts");
    }
    add(trio.cell(1), "first", 1).await.expect("two are a majority");
    assert_eq!(hits(trio.cell(1)).await, 1);
    assert_eq!(version(trio.cell(1)), NEWEST_VERSION);

    drop(silent);
    start(&mut trio, 3, OLDEST_VERSION).await.expect("an empty folder");
    let is_refused = || trio.cell(3).status().trouble.contains("with the binary that the other replicas run");
    until("it says why it is not let in", is_refused).await;
    restart(&mut trio, 3, NEWEST_VERSION).await;
    trio.take_part().await;
    assert_eq!(hits(trio.cell(3)).await, 1);
}

/// Guarantee G-10: one old program among the members keeps the version where it is, whoever leads, dies or comes back;
/// when it is updated the version goes up.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_version_goes_up_with_the_last_member() {
    let mut trio = founded(Tuning::default(), [OLDEST_VERSION; 3]).await;
    let mut written = 0;
    for id in 1..=3 {
        stays_old(&trio, "with an old member").await;
        for _ in 0..2 {
            let leader = trio.leader_id().await;
            let newest = trio.cell(leader).status().newest_version;
            trio.kill(leader).await;
            let other = trio.follower_id().await;
            add(trio.cell(other), &format!("{written}"), 1).await.expect("two are a majority");
            written += 1;
            start(&mut trio, leader, newest).await.expect("its folder is whole");
        }
        restart(&mut trio, id, NEWEST_VERSION).await;
    }
    wait_for_newest(&trio).await;
    assert_eq!(hits(trio.cell(2)).await, written);
    let digests = trio.digests().await;
    assert!(digests.windows(2).all(|pair| pair[0] == pair[1]), "{digests:?}");
}

/// A member that is down may be one of an old program, and a learner applies entries like a voter.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn learners_and_members_that_are_down_count() {
    let mut trio = founded(Tuning::default(), [NEWEST_VERSION, NEWEST_VERSION, OLDEST_VERSION]).await;
    let at = trio.leader_id().await;
    start(&mut trio, 4, OLDEST_VERSION).await.expect("it finds its cell");
    change(trio.cell(at), adds(&trio, 4)).await.expect("it is added");
    until("it has joined", || trio.cell(4).status().trouble.is_empty()).await;
    trio.stop(3).await;
    stays_old(&trio, "with an old learner and a silent voter").await;
    restart(&mut trio, 4, NEWEST_VERSION).await;
    stays_old(&trio, "with a silent voter").await;
    start(&mut trio, 3, NEWEST_VERSION).await.expect("its folder is whole");
    wait_for_newest(&trio).await;
}

/// Once the version went up no replica of an old program gets in: not as a new one, not with an empty folder, and not with
/// the folder that it had. Each says which program to run, and gets in with that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_programs_are_kept_out() {
    let mut trio = Trio::start(Tuning::default()).await;
    wait_for_newest(&trio).await;
    add(trio.cell(1), "before", 1).await.expect("a majority runs");
    let too_old = |text: &str| text.contains("with the binary that the other replicas run");

    let at = trio.follower_id().await;
    start(&mut trio, 4, OLDEST_VERSION).await.expect("it finds its cell");
    let (supported, needed) = (OLDEST_VERSION, NEWEST_VERSION);
    let error = change(trio.cell(at), adds(&trio, 4)).await.expect_err("its program is too old");
    assert_eq!(error, ChangeError::ProgramTooOld { id: 4, supported, needed });
    assert!(too_old(&error.to_string()), "{error}");
    // One that was added before it was there is refused when it comes.
    change(trio.cell(at), adds(&trio, 5)).await.expect("nobody knows its program");
    start(&mut trio, 5, OLDEST_VERSION).await.expect("it finds its cell");
    until("it says why it is not let in", || too_old(&trio.cell(5).status().trouble)).await;
    restart(&mut trio, 5, NEWEST_VERSION).await;
    until("it has joined", || trio.cell(5).status().trouble.is_empty()).await;

    let other = (1..=3).find(|id| *id != at).expect("there are three");
    trio.stop(other).await;
    // It meets the entry at once, or a moment later.
    let refusal = match start(&mut trio, other, OLDEST_VERSION).await {
        Err(error) => error.to_string(),
        Ok(()) => {
            tokio::time::timeout(LIMIT, trio.cell(other).failed()).await.expect("it can't go on");
            let trouble = trio.cell(other).status().trouble;
            trio.kill(other).await;
            trouble
        }
    };
    assert!(too_old(&refusal), "{refusal}");
    std::fs::remove_dir_all(trio.data(other)).expect("it is lost");
    let old = |config: &mut bramah_cell::CellConfig| {
        (config.replace, config.tuning.newest_version) = (true, OLDEST_VERSION);
    };
    trio.start_replica_with(other, old).await.expect("the folder is empty");
    until("it says why it is not let in", || too_old(&trio.cell(other).status().trouble)).await;
    let votes = |(id, _, votes): &(ReplicaId, _, bool)| *id == other && *votes;
    assert!(trio.cell(at).members().iter().any(votes), "it was taken out for nothing");
    trio.kill(other).await;
    trio.start_replica_with(other, |config| config.replace = true).await.expect("the folder is empty");
    until("it is repaired", || trio.cell(other).status().trouble.is_empty()).await;
    assert_eq!(hits(trio.cell(other)).await, 1);
}
