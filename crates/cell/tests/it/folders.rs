//! A data folder belongs to one life of its replica.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use bramah_cell::Tuning;
use bramah_cell::disk::Disk;
use bramah_cell::internal::{clone_warning, outlook};
use bramah_machine::internal::roster;
use tokio::time::timeout;

use crate::healing::write_last_snapshots;
use crate::membership::until;
use crate::repair::repaired;
use crate::storage::gated_disk::GatedDisk;
use crate::trio::{LIMIT, Trio, add, hits, small};

fn copy(from: &Path, to: &Path) {
    assert!(std::process::Command::new("cp").arg("-R").args([from, to]).status().unwrap().success());
}

/// The id of the newest folder of replica 2 that all running replicas know.
fn known_folder(trio: &Trio) -> Option<u64> {
    trio.running().map(|id| trio.cell(id).read(roster).folders.get(&2).copied()).min()?
}

async fn assert_ends(trio: &mut Trio, id: u64, why: &str) {
    timeout(LIMIT, trio.cell(id).failed()).await.unwrap();
    assert!(trio.cell(id).status().trouble.contains(why), "{:?}", trio.cell(id).status());
    until("it has marked its folder", || trio.cell(id).repairs().last.contains(why)).await;
    trio.kill(id).await;
}

/// Guarantee G-21.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_earlier_folder_does_not_vote_before_it_is_readmitted() {
    let mut trio = Trio::start(Tuning::default()).await;
    until("the folder is recorded", || known_folder(&trio).is_some()).await;
    let first = known_folder(&trio);
    trio.kill(2).await;
    fs::rename(trio.data(2), trio.data(4)).unwrap();
    trio.start_replica(2).await.unwrap();
    repaired(&trio, 2).await;
    assert!(trio.cell(2).repairs().last.contains("was empty"), "{:?}", trio.cell(2).repairs());
    until("the new folder is recorded", || known_folder(&trio) > first).await;
    trio.stop(3).await;
    add(trio.cell(1), "only at 1 and 2", 1).await.unwrap();
    trio.kill(1).await;
    trio.kill(2).await;
    fs::remove_dir_all(trio.data(2)).unwrap();
    fs::rename(trio.data(4), trio.data(2)).unwrap();
    for id in [2, 3] {
        trio.start_replica(id).await.unwrap();
    }
    assert_ends(&mut trio, 2, "an earlier folder").await;
    for id in [2, 1] {
        trio.start_replica(id).await.unwrap();
    }
    repaired(&trio, 2).await;
    assert_eq!((hits(trio.cell(2)).await, trio.cell(2).repairs().count), (1, 1));
}

/// Guarantee G-21. A link that leads elsewhere has the effect of a mount.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_stops_if_its_path_leads_to_another_folder() {
    let mut trio = Trio::start(Tuning::default()).await;
    trio.kill(2).await;
    let [path, own, other, link] = [2, 4, 5, 6].map(|id| trio.data(id));
    let lead_to =
        |folder| std::os::unix::fs::symlink(folder, &link).and_then(|()| fs::rename(&link, &path)).unwrap();
    fs::rename(&path, &own).unwrap();
    copy(&own, &other);
    lead_to(&own);
    trio.start_replica(2).await.unwrap();
    add(trio.cell(2), "only in its own", 1).await.unwrap();
    lead_to(&other);
    assert_ends(&mut trio, 2, "was mounted over").await;
    assert!(other.join("replacing").exists());
}

/// Guarantee G-21.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clone_with_the_same_settings_stands_aside_and_is_named() {
    let mut trio = Trio::start(Tuning::default()).await;
    trio.kill(3).await;
    copy(&trio.data(3), &trio.data(4));
    trio.start_replica(3).await.unwrap();
    let members = trio.members.clone();
    trio.start_replica_with(4, |config| {
        (config.replica, config.members, config.join) = (3, members, Vec::new())
    })
    .await
    .unwrap();
    let stands_aside = |trio: &Trio| trio.cell(4).absence().is_some_and(|why| why.contains("runs on a copy"));
    until("both know", || stands_aside(&trio) && clone_warning(trio.cell(3)).is_some()).await;
    trio.kill(3).await;
    add(trio.cell(1), "without the original", 1).await.unwrap();
    assert!(stands_aside(&trio));
}

/// Guarantee G-18.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_that_is_damaged_again_during_its_repair_is_missed_and_gets_its_vote_back() {
    let disks: [GatedDisk; 3] = Default::default();
    let mut trio = Trio::start_on(small(), disks.clone().map(|disk| Arc::new(disk) as Arc<dyn Disk>)).await;
    write_last_snapshots(&mut trio).await;
    let damage = async |trio: &mut Trio| {
        trio.kill(3).await;
        fs::write(trio.data(3).join("identity"), "garbage").unwrap();
        fs::create_dir_all(trio.data(3).join("log/of another program")).unwrap();
        trio.start_replica(3).await.unwrap();
    };
    // The snapshot does not fit, so the first repair does not end.
    disks[2].gate.change(|state| state.full_for_received = true);
    damage(&mut trio).await;
    until("its vote is missed", || outlook(trio.cell(1)).missing_votes == [3]).await;
    damage(&mut trio).await;
    disks[2].gate.change(|state| state.full_for_received = false);
    until("it votes", || trio.cell(1).members().iter().filter(|(.., votes)| *votes).count() == 3).await;
}

/// Guarantee G-4.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_error_that_passes_needs_no_repair() {
    let disk = GatedDisk::default();
    let mut trio = Trio::start_on(Tuning::default(), [Arc::new(disk.clone()) as Arc<dyn Disk>]).await;
    for id in 1..=3 {
        trio.kill(id).await;
    }
    disk.gate.change(|state| state.bad_sector = Some((trio.data(1).join("identity"), 0)));
    let other = tokio::net::TcpListener::bind(trio.member(2).peer_address).await.unwrap();
    let recover_once_it_asks_for_help = async move {
        drop(other.accept().await);
        disk.gate.change(|state| state.bad_sector = None);
    };
    timeout(LIMIT, async { tokio::join!(trio.start_replica(1), recover_once_it_asks_for_help) })
        .await
        .unwrap()
        .0
        .unwrap();
    assert_eq!((trio.cell(1).repairs().count, trio.cell(1).absence()), (0, None));
}
