//! Disks that get full: writes are refused clearly, everything else goes on, and once there is space again so do they, by
//! themselves.

use bramah_client::{Client, Code};

use super::cell::{Plan, RealCell, eventually};
use super::disks::{Disk, Kind, text};
use super::load::{Load, counter};
use super::tool::left_out;
use crate::support::{assert_fails, json, stderr, stdout};

/// Room for the log that is kept behind a snapshot (32 MiB), and for what is written until it is noticed that the
/// next one is due.
const PLAN: Plan =
    Plan { replicas: 3, disks: Kind::Memory(128), delays: false, faults: false, patient: false };
/// A write from each session at once takes less than a log of small segments keeps back for elections, 256 KiB.
const FILE_BYTES: usize = 32 << 10;

/// Guarantee G-8: with a full disk a cell refuses writes and says what to do, answers reads, survives a restart, and
/// takes writes again once there is space. Nothing acknowledged is lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cell_whose_disk_is_full_refuses_writes_until_there_is_space() {
    let Some(mut cell) = RealCell::start(Plan { replicas: 1, ..PLAN }).await else { return };
    let load = Load::with_files_of(&cell, FILE_BYTES).await;
    let reader = cell.client().await;

    check_refusal(&cell, &load).await;
    eventually("the log says so", async || {
        cell.disks[0].fill();
        cell.process(1).log().contains("the disk is full: free some space")
    })
    .await;
    check_reads(&cell, &reader).await;

    cell.kill(1);
    cell.spawn(1);
    check_reads(&cell, &reader).await;
    check_refusal(&cell, &load).await;

    cell.disks[0].empty();
    load.progresses(200).await;
    let output = cell.run(&["set", "/real/allowed", "text"]);
    assert!(output.status.success(), "{}", stderr(&output));
    assert_fails(&cell.run(&["get", "/real/refused"]), 1, &["/real/refused"]);
    // Of what was under way when the replica was killed, and then refused, nobody can say more.
    assert!(load.uncertain() <= load.writers(), "a call whose session lives has an outcome");
    cell.finish(load).await;
}

/// Guarantee G-8: a follower whose disk is full disturbs nobody, and is brought up to date when it has space, by then
/// with a snapshot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_whose_disk_is_full_disturbs_nobody() {
    let Some(cell) = RealCell::start(Plan { patient: true, ..PLAN }).await else { return };
    let leader = cell.leader().await;
    let follower = cell.others(leader)[0];
    let load = Load::with_files_of(&cell, 6 * FILE_BYTES).await;

    cell.disks[follower - 1].fill();
    eventually("the leader's log no longer reaches back to the follower's", async || {
        let (leader, follower) = (cell.status(leader, false).await, cell.status(follower, false).await);
        leader.zip(follower).is_some_and(|(leader, follower)| leader.purged_index > follower.last_log_index)
    })
    .await;
    assert_eq!(load.no_space(), 0, "the others have space");
    let status = cell.answer(follower).await;
    assert_eq!(status.role, "follower", "it hears the leader all the while");
    assert!(status.trouble.contains("the disk is full"), "{}", status.trouble);

    cell.disks[follower - 1].empty();
    cell.finish(load).await;
}

/// Guarantee G-8: a leader whose disk is full hands over to a replica with space, and writes go on; killed and started
/// with a disk that is still full, it follows once there is space. Nothing acknowledged is lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_is_full_hands_over_and_loses_nothing() {
    let Some(mut cell) = RealCell::start(Plan { patient: true, ..PLAN }).await else { return };
    let leader = cell.leader().await;
    let reader = cell.client().await;
    let load = Load::with_files_of(&cell, FILE_BYTES).await;

    cell.disks[leader - 1].fill();
    let successor = cell.leader_of(&cell.others(leader)).await;
    load.progresses(200).await;
    check_reads(&cell, &reader).await;
    eventually("its status says so", async || {
        // A replica may have found room in its own files.
        cell.disks[leader - 1].fill();
        cell.answer(leader).await.trouble.contains("the disk is full")
    })
    .await;

    cell.kill(leader);
    load.progresses(200).await;
    cell.spawn(leader);
    eventually("it starts in spite of its disk", async || cell.status(leader, false).await.is_some()).await;
    load.progresses(200).await;
    assert_eq!(cell.leader_of(&cell.others(leader)).await, successor, "leadership does not wander");

    cell.disks[leader - 1].empty();
    assert_eq!(load.uncertain(), 0, "a call whose session lives has an outcome");
    cell.finish(load).await;
}

/// Fills the disk. A command that writes is then refused, certainly not done, and says what has to be done.
async fn check_refusal(cell: &RealCell, load: &Load) {
    let mut answers = None;
    // A replica may still find room in its own files, which the load then uses up.
    eventually("the disk stays full", async || {
        cell.disks[0].fill();
        load.is_refused().await;
        let acknowledged = load.acknowledged();
        let set = ["--json", "set", "/real/refused", "text"];
        let outputs = [&set[1..], &set, &["status", "--check"]].map(|arguments| cell.run(arguments));
        if outputs[..2].iter().any(|output| output.status.success()) {
            eventually("it is removed", async || cell.run(&["rm", "/real/refused"]).status.success()).await;
        } else if load.acknowledged() == acknowledged {
            answers = Some(outputs);
        }
        answers.is_some()
    })
    .await;
    let [plain, refused, status] = answers.expect("it was waited for");
    assert_fails(&plain, 1, &["no space", "bytes free", "free some"]);
    let error: serde_json::Value = serde_json::from_str(&stderr(&refused)).expect("an object on one line");
    assert_eq!(error["error"]["code"], "no_space", "{error}");
    assert_eq!(error["error"]["may_have_been_done"], false, "{error}");
    assert_eq!(status.status.code(), Some(1), "{}", stderr(&status));
    assert!(stdout(&status).contains("the disk is full"), "{}", stdout(&status));
}

/// Everything but writing goes on.
async fn check_reads(cell: &RealCell, reader: &Client) {
    let value = reader.counter(counter(0)).get().await.expect("reads go on");
    assert!(value > 0, "it was counted before");
    let names = reader.list("/real").await.expect("reads go on");
    assert!(!names.is_empty());
    let names = json(&cell.run(&["--json", "ls", "/real"]));
    assert!(names["entries"].as_array().is_some_and(|names| !names.is_empty()), "{names}");
    let value = json(&cell.run(&["--json", "counter", "get", &counter(0)]));
    assert!(value["value"].as_i64() > Some(0), "{value}");
    let status = json(&cell.run(&["--json", "status"]));
    assert!(status["leader"].is_u64(), "{status}");
}

/// Guarantee G-8: the log keeps a reserve for the first entry of a new leader, and for deletions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disks_still_allow_a_new_leader_a_deletion_and_a_revocation() {
    let Some(mut cell) = RealCell::start(Plan { patient: true, ..PLAN }).await else { return };
    let client = cell.client().await;
    client.set("/junk/file", "x").parents().await.unwrap();
    cell.disks.iter().for_each(|disk| disk.fill());
    let is_refused =
        async || client.set("/junk/file", vec![7; 4_000]).await.is_err_and(|it| it.code() == Code::NoSpace);
    while !is_refused().await {}
    let leader = cell.leader().await;
    cell.kill(leader);
    for command in [&["get", "/junk/file"][..], &["token", "revoke", &"a".repeat(32)], &["rm", "-r", "/junk"]]
    {
        eventually(command[0], async || cell.run(command).status.success()).await;
    }
}

/// Guarantee N-10.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_data_stops_growing_before_it_fills_the_disk() {
    let Some(cell) = RealCell::start(Plan { replicas: 1, ..PLAN }).await else { return };
    let client = cell.client().await;
    for number in 0.. {
        let Err(error) = client.set(format!("/junk/{number}"), vec![7; 200_000]).parents().await else {
            continue;
        };
        if error.code() == Code::QuotaExceeded {
            assert!(
                error.to_string().contains("the disk of its smallest voter") && number > 150,
                "{number}: {error}"
            );
            break;
        }
        assert!(number < 400, "{error}");
    }
    client.delete_tree("/junk").await.unwrap();
    client.set("/after", "x").await.unwrap();
}

/// Guarantee B-6: otherwise nothing would ever be removed from the folder.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_archive_leaves_room_for_the_next_backup() {
    let folder = tempfile::tempdir().unwrap();
    let Ok(backups) =
        Disk::make(Kind::Memory(8), folder.path().join("backups")).inspect_err(|why| left_out(why))
    else {
        return;
    };
    let Some(mut cell) = RealCell::start(Plan { replicas: 1, ..Plan::default() }).await else { return };
    cell.kill(1);
    cell.spawn_with(1, &["--backup-to", &text(backups.path())]);
    let client = cell.client().await;
    for number in 0..35 {
        client.set(format!("/{}", number % 10), vec![7; 200_000]).await.unwrap();
    }
    eventually("the archive pauses", async || {
        stdout(&cell.run(&["status"])).contains("reserved for the next backup")
    })
    .await;
    let output = cell.run(&["snapshot", "save", &text(&backups.path().join("next"))]);
    assert!(output.status.success(), "{}", stderr(&output));
}

/// Guarantees G-4, G-8: its own files are all the room that it has for a repair.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_replica_on_a_full_disk_replaces_its_data() {
    let Some(mut cell) = RealCell::start(Plan { patient: true, ..PLAN }).await else { return };
    let follower = cell.others(cell.leader().await)[0];
    cell.client().await.set("/real/kept", "text").parents().await.unwrap();
    cell.kill(follower);
    let control = cell.disks[follower - 1].path().join("data/log/control");
    std::fs::write(&control, vec![0xAA; std::fs::read(&control).unwrap().len()]).unwrap();
    cell.disks[follower - 1].fill();
    cell.spawn(follower);
    eventually("it has the data again", async || {
        cell.status(follower, false).await.is_some_and(|status| status.revision > 0)
    })
    .await;
}
