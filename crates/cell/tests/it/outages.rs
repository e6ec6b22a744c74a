//! A replica notices within seconds that it cannot keep its state current, and names the cause.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bramah_cell::OutageCause;
use bramah_machine::{Command, Identity, Request, SetContents};
use tokio::time::{Instant, sleep, timeout};

use crate::paused::{LIMIT, MS, Path, PausedCell, Replica, write};
use crate::trio::path;

/// A cell with its leader first.
async fn settled(replicas: usize) -> PausedCell {
    let mut cell = PausedCell::start(&vec![MS; replicas]).await;
    write(&cell.replicas[0].cell).await;
    sleep(MS * 2_000).await;
    let leader = cell.leader().await;
    cell.replicas.swap(0, leader);
    cell
}

/// Writes at `writer` until `replica` has an outage, which must take at most this long.
async fn outage_within(limit: Duration, writer: &Replica, replica: &Replica) -> OutageCause {
    let contents = vec![7; 5_000].into();
    let file = SetContents { path: path("/file"), contents, if_generation: None, parents: false };
    let request = Request { identity: Identity::Anonymous, command: Command::SetContents(file) };
    let writing = async {
        loop {
            let _ = writer.cell.propose(&request, Instant::now() + MS * 100).await;
            sleep(MS * 20).await;
            if let Some(outage) = *replica.cell.outage().borrow() {
                return outage.cause;
            }
        }
    };
    timeout(limit, writing).await.expect("it notices in time")
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_gets_heartbeats_but_no_entries_is_stalled() {
    let cell = settled(3).await;
    let (leader, follower) = (&cell.replicas[0], &cell.replicas[1]);
    cell.wires.set(leader.id, follower.id, Path { largest: Some(1_000), ..Path::default() });
    assert_eq!(outage_within(MS * 2_000, leader, follower).await, OutageCause::MissingEntries);
    assert!(follower.cell.status().trouble.contains("is not applying entries"));
    cell.wires.heal();
    let mut outage = follower.cell.outage();
    timeout(LIMIT, outage.wait_for(Option::is_none)).await.expect("it ends").expect("it runs");
}

#[tokio::test(start_paused = true)]
async fn a_follower_whose_disk_hangs_during_an_election_notices() {
    let cell = settled(5).await;
    cell.replicas[1].sync_ms.store(60_000, Relaxed);
    cell.replicas[0].kill().await;
    outage_within(MS * 5_000, &cell.replicas[2], &cell.replicas[1]).await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_is_cut_off_together_with_its_leader_notices() {
    let cell = settled(5).await;
    let (minority, majority) = cell.replicas.split_at(2);
    for one in minority {
        majority.iter().for_each(|other| cell.wires.block(one.id, other.id));
    }
    assert_eq!(outage_within(MS * 2_500, &majority[0], &minority[1]).await, OutageCause::NoLeader);
    assert!(majority.iter().all(|replica| replica.cell.outage().borrow().is_none()));
}

#[tokio::test(start_paused = true)]
async fn an_election_is_no_outage_even_between_continents() {
    for delay in [Duration::ZERO, MS * 150] {
        let mut cell = settled(3).await;
        for (from, to) in [(1, 2), (2, 1), (1, 3), (3, 1), (2, 3), (3, 2)] {
            cell.wires.set(from, to, Path { delay, ..Path::default() });
        }
        sleep(MS * 10_000).await;
        let leader = cell.replicas.remove(cell.leader().await);
        let outages: Vec<_> = cell.replicas.iter().map(|replica| replica.cell.outage()).collect();
        cell.replicas.iter().for_each(|other| cell.wires.block(leader.id, other.id));
        write(&cell.replicas[0].cell).await;
        assert!(outages.iter().all(|outage| !outage.has_changed().expect("it runs")));
    }
}
