//! Backups and the archive on the disk of the data, as in a cell from `bramah init` (guarantee B-10).

use std::path::{Path, PathBuf};

use bramah_client::Client;
use bramah_server::BackupTarget;
use bramah_server::backup::Until;

use super::cell::{Plan, RealCell, eventually};
use super::disks::{Kind, text};
use super::network::Host;
use super::tool::must;
use crate::consul::Api;
use crate::support::stdout;

const MIB: u64 = 1 << 20;

/// The data needs an eighth of such a disk as a margin, and about as much again for its log to grow.
const PLAN: Plan = Plan { replicas: 1, disks: Kind::Memory(32), delays: false, faults: false, patient: true };
const MARGIN: u64 = 4 * MIB;

fn backups_of(cell: &RealCell, replica: Host) -> PathBuf {
    cell.disks[replica - 1].path().join("backups")
}

fn spawn(cell: &mut RealCell, replica: Host) {
    cell.spawn_with(replica, &["--backup-to", &text(&backups_of(cell, replica)), "--backup-create-folder"]);
}

fn restart(cell: &mut RealCell, replica: Host) {
    cell.kill(replica);
    spawn(cell, replica);
}

/// Rewrites one file with this many MiB in all, and then writes the round's number. Returns once the leader has archived that.
async fn write_round(cell: &RealCell, client: &Client, mebibytes: u32, round: u32) {
    for _ in 0..mebibytes * 8 {
        client.set("/beat", vec![7; 128 << 10]).await.unwrap();
    }
    client.set("/round", round.to_string()).await.unwrap();
    let folder = backups_of(cell, cell.leader().await);
    eventually("the archive has the round", async || last_round_in(&folder).await == Some(round)).await;
}

fn bytes_in(folder: &Path) -> u64 {
    let size = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => bytes_in(&entry.path()),
        found => found.map_or(0, |found| found.len()),
    };
    folder.read_dir().into_iter().flatten().flatten().map(size).sum()
}

async fn last_round_in(folder: &Path) -> Option<u32> {
    let histories = BackupTarget::folder(folder).histories().await.ok()?;
    let history = histories.iter().find(|history| history.cell() == "test")?;
    let backup = history.rebuild(Until::End).await.ok()?.backup;
    let file = backup.state().get_contents(&bramah_server::Path::parse("/round").unwrap()).ok()?;
    str::from_utf8(&file.contents).unwrap().parse().ok()
}

async fn expect_notice(cell: &RealCell) {
    eventually("the status says how far a restore reaches", async || {
        let status = cell.run(&["status", "--check"]);
        let says = |text| stdout(&status).contains(text);
        status.status.success() && says("a restore reaches back only") && says("ask for 6 days")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_archive_goes_on_within_its_room_and_the_status_says_how_far_it_reaches() {
    let Some(mut cell) = RealCell::start(PLAN).await else { return };
    let folder = backups_of(&cell, 1);
    restart(&mut cell, 1);
    let client = cell.client().await;
    write_round(&cell, &client, 2, 0).await;
    assert!(!stdout(&cell.run(&["status"])).contains("a restore reaches back only"));
    let foreign = folder.join("other-0000000000000007-20200101T000000Z-1-0keys-entry1.backup");
    std::fs::write(&foreign, "of another cell").unwrap();
    cell.disks[0].leave_free(17 * MIB);

    for round in 1..=5 {
        write_round(&cell, &client, 2, round).await;
        assert!(cell.disks[0].free_bytes() >= MARGIN, "after round {round}");
    }
    expect_notice(&cell).await;
    assert!(foreign.exists());
    let metrics = Api::at(cell.client_address(1)).send("GET", "/metrics", "").body;
    assert!(metrics.contains("\nbramah_restore_reach_seconds "), "{metrics}");

    restart(&mut cell, 1);
    expect_notice(&cell).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn former_leaders_give_way_too_and_the_merged_folders_restore_the_latest_state() {
    let Some(mut cell) = RealCell::start(Plan { replicas: 3, ..PLAN }).await else { return };
    (1..=3).for_each(|replica| restart(&mut cell, replica));
    let client = cell.client().await;
    for round in 1..=4 {
        write_round(&cell, &client, 2, round).await;
        let leader = cell.leader().await;
        cell.kill(leader);
        cell.leader().await;
        spawn(&mut cell, leader);
    }
    write_round(&cell, &client, 2, 5).await;

    // Something else takes the room that the archives have left.
    let followers = cell.others(cell.leader().await);
    let former = followers.into_iter().max_by_key(|it| bytes_in(&backups_of(&cell, *it))).unwrap();
    let before = bytes_in(&backups_of(&cell, former));
    assert!(before > 2 * MIB, "it has led");
    cell.disks[former - 1].leave_free(MARGIN);
    eventually("it has freed its folder", async || bytes_in(&backups_of(&cell, former)) < before).await;
    expect_notice(&cell).await;

    write_round(&cell, &client, 2, 6).await;
    (1..=3).for_each(|replica| cell.kill(replica));
    let merged = tempfile::tempdir().unwrap();
    for replica in 1..=3 {
        must("cp", &["-a", &format!("{}/.", text(&backups_of(&cell, replica))), &text(merged.path())]);
    }
    assert_eq!(last_round_in(merged.path()).await, Some(6));
}

/// Release 68e6f148 left one backup, the archive after it, and no room for another backup or a snapshot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_serves_again_after_its_archive_has_filled_the_disk() {
    let Some(mut cell) = RealCell::start(PLAN).await else { return };
    let folder = backups_of(&cell, 1);
    let elsewhere = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(&elsewhere, &folder).unwrap();
    restart(&mut cell, 1);
    let client = cell.client().await;
    for round in 1..=4 {
        write_round(&cell, &client, 4, round).await;
    }
    cell.stop(1);
    assert!(bytes_in(&folder) > 16 * MIB, "on another file system, nothing gives way");
    std::fs::remove_file(&folder).unwrap();
    must("cp", &["-a", &text(elsewhere.path()), &text(&folder)]);
    cell.disks[0].fill();

    spawn(&mut cell, 1);
    eventually("it has room", async || cell.disks[0].free_bytes() >= MARGIN).await;
    write_round(&cell, &client, 2, 5).await;
}
