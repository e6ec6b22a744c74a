//! Damage that is repaired without a person, and a loss that cannot be.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bramah_cell::disk::Disk;
use bramah_cell::internal::MemoryUse;
use bramah_cell::recovery::Survivor;
use bramah_cell::{Cell, Change, FolderError, StartError, Tuning};
use bramah_machine::{Command, Delete, Identity, Request, SetContents};
use tokio::time::{Instant, sleep};

use crate::repair::{repaired, write_much};
use crate::storage::gated_disk::GatedDisk;
use crate::trio::{LIMIT, Trio, add, hits, path, patient, small};

async fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let deadline = Instant::now() + LIMIT;
    while !is_so() {
        assert!(Instant::now() < deadline, "not within {LIMIT:?}: {what}");
        sleep(Duration::from_millis(20)).await;
    }
}

fn files(folder: &Path, prefix: &str) -> Vec<PathBuf> {
    let names = fs::read_dir(folder)
        .unwrap()
        .flatten()
        .filter(|it| it.file_name().to_string_lossy().starts_with(prefix));
    names.map(|entry| entry.path()).collect()
}

/// Gives each replica a snapshot that no later one replaces by chance.
pub(crate) async fn write_last_snapshots(trio: &mut Trio) {
    write_much(trio.cell(1)).await;
    until("all have a snapshot", || trio.running().all(|id| trio.cell(id).status().purged_index > 0)).await;
    for id in 1..=3 {
        trio.kill(id).await;
        trio.start_replica_with(id, |config| config.tuning.snapshot_log_bytes = 1 << 30).await.unwrap();
    }
}

/// Writes files whose contents can be found in the log, and waits until all replicas have them on disk.
async fn write_markers(trio: &Trio) {
    let cell = trio.cell(trio.running().next().unwrap());
    for number in 0..10 {
        let (path, contents) = (path(&format!("/m{number}")), format!("marker-{number}").into());
        let command =
            Command::SetContents(SetContents { path, contents, if_generation: None, parents: false });
        let request = Request { identity: Identity::Key(vec![number; 16]), command };
        cell.propose(&request, Instant::now() + LIMIT).await.unwrap().unwrap();
    }
    // One after the other, so that a later record says that the markers were synced.
    for key in ["a", "b"] {
        trio.digests().await;
        until("all is synced", || trio.running().all(|id| trio.cell(id).counts().log_bytes_waiting == 0))
            .await;
        add(cell, key, 1).await.unwrap();
    }
    trio.digests().await;
}

fn find_marker(data: &Path, number: u64) -> (PathBuf, usize) {
    let marker = format!("marker-{number}");
    let find = |file: PathBuf| {
        let at = fs::read(&file).unwrap().windows(marker.len()).position(|it| it == marker.as_bytes())?;
        Some((file, at))
    };
    files(&data.join("log"), "segment-").into_iter().find_map(find).expect("the log has it")
}

/// Overwrites a marker and this many bytes before it, which reach into the header of its record.
fn damage_marker(data: &Path, number: u64, before: usize) {
    use std::os::unix::fs::FileExt;
    let (file, at) = find_marker(data, number);
    let file = fs::OpenOptions::new().write(true).open(file).unwrap();
    file.write_all_at(&vec![0xAA; before + 1], (at - before) as u64).unwrap();
}

fn damage_snapshot(data: &Path) {
    use std::os::unix::fs::FileExt;
    for file in files(&data.join("snapshots"), "snapshot-").into_iter().filter(|it| it.extension().is_none())
    {
        fs::OpenOptions::new().write(true).open(file).unwrap().write_all_at(b"damage", 1_000).unwrap();
    }
}

async fn assert_whole(trio: &Trio) {
    assert_eq!(hits(trio.cell(1)).await, 2);
    let has = |cell: &Cell, number| cell.read(|state| state.node(&path(&format!("/m{number}"))).is_some());
    assert!((0..10).all(|number| has(trio.cell(1), number)));
    let digests = trio.digests().await;
    assert!(digests.len() == 3 && digests.iter().all(|digest| *digest == digests[0]), "{digests:?}");
}

/// Guarantee G-4, in a cell that has grown from one replica.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_replica_finds_members_that_its_settings_do_not_name() {
    let mut trio = Trio::start(small()).await;
    write_last_snapshots(&mut trio).await;
    write_markers(&trio).await;
    until("it has stored an address", || trio.data(1).join("addresses").exists()).await;
    trio.kill(1).await;
    damage_marker(&trio.data(1), 2, 0);
    trio.start_replica_with(1, |config| config.members.truncate(1)).await.unwrap();
    assert_whole(&trio).await;
}

/// Guarantee G-4.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_that_are_all_damaged_repair_each_other() {
    let mut trio = Trio::start(small()).await;
    write_last_snapshots(&mut trio).await;
    write_markers(&trio).await;
    for id in 1..=3 {
        trio.kill(id).await;
        damage_marker(&trio.data(id), 2 * id, 40 * (id as usize - 1));
    }
    damage_snapshot(&trio.data(2));
    trio.start_together().await;
    assert_whole(&trio).await;
    assert!((1..=3).all(|id| !trio.data(id).join("damaged").exists()), "nobody has given up its vote");
    trio.kill(2).await;
    trio.start_replica(2).await.unwrap();
    assert_eq!(trio.cell(2).repairs().count, 1);
}

/// Guarantee G-4.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovery_salvages_the_log_up_to_the_damage() {
    let mut trio = Trio::start(patient(Tuning::default())).await;
    write_markers(&trio).await;
    let last = trio.cell(1).status().applied_index;
    trio.kill(1).await;
    damage_marker(&trio.data(1), 6, 0);
    let survivor = Survivor::open(&trio.data(1)).await.unwrap();
    assert_eq!(survivor.remains().nodes, 1 + 6);
    let lost = format!("Log entries {} to {last} are lost", survivor.remains().last_index + 1);
    assert!(survivor.damage().unwrap().ends_with(&lost), "{:?}", survivor.damage());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovery_needs_only_the_name_of_the_cell_if_the_identity_is_lost() {
    let mut trio = Trio::start(patient(Tuning::default())).await;
    write_markers(&trio).await;
    for id in 1..=3 {
        trio.kill(id).await;
    }
    fs::remove_file(trio.data(1).join("identity")).unwrap();
    fs::write(trio.data(2).join("identity"), "garbage").unwrap();
    for id in [1, 2] {
        let refused = Survivor::open(&trio.data(id)).await.err().unwrap();
        assert!(refused.to_string().contains("--cell"), "{refused}");
        let survivor = Survivor::open_of_cell(&trio.data(id), Some("test".to_owned())).await.unwrap();
        assert_eq!(survivor.begin_new_cell().await.unwrap().owner.replica, id);
        trio.start_replica(id).await.unwrap();
        assert_eq!(hits(trio.cell(id)).await, 2);
        trio.kill(id).await;
    }
}

/// Guarantee G-4: the records that prove a sync are lost too, so this looks like a log that was never longer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_notice_that_the_end_of_their_log_has_become_zeros() {
    let mut trio = Trio::start(patient(Tuning::default())).await;
    write_markers(&trio).await;
    for id in 1..=3 {
        trio.stop(id).await;
    }
    for file in [1, 2].into_iter().flat_map(|id| files(&trio.data(id).join("log"), "segment-")) {
        let mut bytes = fs::read(&file).unwrap();
        let at = bytes.windows(8).position(|it| it == b"marker-3").unwrap();
        bytes[at..].fill(0);
        fs::write(file, bytes).unwrap();
    }
    trio.start_together().await;
    assert_eq!([1, 2, 3].map(|id| trio.cell(id).repairs().count), [1, 1, 0]);
    assert_whole(&trio).await;
}

/// Guarantee G-4.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_without_its_identity_finds_the_leader_through_a_follower() {
    let mut trio = Trio::start(patient(Tuning::default())).await;
    write_markers(&trio).await;
    let (leader, lost) = (trio.leader_id().await, trio.follower_id().await);
    trio.kill(lost).await;
    fs::remove_file(trio.data(lost).join("identity")).unwrap();
    let follower = trio.member(6 - leader - lost).peer_address;
    let name_only_the_follower = |config: &mut bramah_cell::CellConfig| {
        (config.bootstrap, config.members, config.join) = (false, Vec::new(), vec![follower]);
    };
    trio.start_replica_with(lost, name_only_the_follower).await.unwrap();
    repaired(&trio, lost).await;
    assert_whole(&trio).await;
}

/// Guarantee G-17: afterwards each replica starts without any help.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn running_replicas_rewrite_what_is_damaged_or_deleted() {
    let mut trio = Trio::start(Tuning { digest_interval: Duration::from_millis(200), ..small() }).await;
    write_last_snapshots(&mut trio).await;
    write_markers(&trio).await;
    damage_marker(&trio.data(1), 5, 0);
    damage_snapshot(&trio.data(2));
    fs::rename(trio.data(3), trio.folder.path().join("deleted")).unwrap();
    let is_repaired = |cell: &Cell| cell.repairs().count > 0 && cell.status().trouble.is_empty();
    until("all have repaired themselves", || trio.running().all(|id| is_repaired(trio.cell(id)))).await;
    let counts = [1, 2, 3].map(|id| trio.cell(id).repairs().count);
    for id in 1..=3 {
        trio.kill(id).await;
    }
    trio.start_together().await;
    assert_eq!([1, 2, 3].map(|id| trio.cell(id).repairs().count), counts);
    assert_whole(&trio).await;
}

/// Guarantee G-4.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_sectors_are_repaired_like_other_damage() {
    let disks = [(); 3].map(|()| GatedDisk::default());
    let shared = disks.clone().map(|disk| Arc::new(disk) as Arc<dyn Disk>);
    let mut trio = Trio::start_on(Tuning { slow_disk: Duration::ZERO, ..small() }, shared).await;
    write_last_snapshots(&mut trio).await;
    write_markers(&trio).await;
    // The end of the log is then in another page.
    write_much(trio.cell(1)).await;
    trio.digests().await;
    for id in 1..=3 {
        trio.stop(id).await;
    }
    let (segment, at) = find_marker(&trio.data(1), 5);
    let snapshot = files(&trio.data(2).join("snapshots"), "snapshot-").remove(0);
    for (disk, place) in disks.iter().zip([(segment, at as u64), (snapshot, 1_000)]) {
        disk.gate.change(|state| state.bad_sector = Some(place));
    }
    trio.start_together().await;
    for id in [1, 2] {
        assert!(
            trio.cell(id).repairs().last.contains("the disk cannot read"),
            "{:?}",
            trio.cell(id).repairs()
        );
        assert!(!trio.data(id).join("damaged").exists(), "it keeps its vote");
    }
    assert_whole(&trio).await;
}

/// Guarantee G-17. With one good copy the member gets that, and otherwise a snapshot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_meets_a_damaged_entry_goes_on() {
    for damaged_copies in [1, 2] {
        let log = bramah_cell::LogOptions { cache_bytes: 0, ..Default::default() };
        let mut trio = Trio::start(patient(Tuning { log, ..Tuning::default() })).await;
        let (leader, away) = (trio.leader_id().await, trio.follower_id().await);
        let other = 6 - leader - away;
        trio.kill(away).await;
        write_markers(&trio).await;
        [leader, other][..damaged_copies].iter().for_each(|id| damage_marker(&trio.data(*id), 5, 0));
        trio.start_replica(away).await.unwrap();
        until("it has repaired itself", || trio.cell(leader).repairs().count == 1).await;
        assert_whole(&trio).await;
        assert_eq!(trio.leader_id().await, leader);
        assert_eq!(trio.cell(away).status().snapshot_index > 0, damaged_copies == 2);
    }
}

/// Guarantees G-17, B-8.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_archive_gets_entries_that_a_repair_has_deleted_from_another_member() {
    let mut trio =
        Trio::start(patient(Tuning { digest_interval: Duration::from_millis(200), ..Tuning::default() }))
            .await;
    write_markers(&trio).await;
    let (leader, intact) = (trio.leader_id().await, trio.follower_id().await);
    damage_marker(&trio.data(leader), 5, 0);
    until("it has repaired itself", || trio.cell(leader).repairs().count == 1).await;
    assert!(!trio.cell(leader).has_log_after(0));
    trio.kill(6 - leader - intact).await;
    let segment = async |id| trio.cell(id).segment_after(0).await.unwrap().unwrap();
    let (copied, original) = (segment(leader).await, segment(intact).await);
    assert!(copied.agrees_with(&original) && copied.is_up_to_date());
}

/// Guarantee G-19.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_stops_and_keeps_its_log_if_the_others_have_lost_what_it_applied() {
    let mut trio = Trio::start(Tuning::default()).await;
    add(trio.cell(1), "first", 1).await.unwrap();
    trio.kill(3).await;
    trio.kill(2).await;
    let copy = trio.folder.path().join("copy");
    assert!(
        std::process::Command::new("cp").arg("-R").args([&trio.data(2), &copy]).status().unwrap().success()
    );
    trio.start_replica(2).await.unwrap();
    for number in 0..20 {
        add(trio.cell(1), &format!("lost {number}"), 1).await.unwrap();
    }
    let lost_term = trio.leader().await.term;
    trio.kill(1).await;
    trio.kill(2).await;
    fs::remove_dir_all(trio.data(2)).unwrap();
    fs::rename(&copy, trio.data(2)).unwrap();
    // Terms are used again after a rollback. With an earlier one, the returning replica would lead and lose nothing.
    loop {
        trio.start_replica(2).await.unwrap();
        trio.start_replica(3).await.unwrap();
        assert_eq!(hits(trio.cell(2)).await, 1);
        if trio.leader().await.term > lost_term {
            break;
        }
        trio.kill(2).await;
        trio.kill(3).await;
    }
    trio.start_replica(1).await.unwrap();
    assert!(trio.cell(1).read_barrier(Instant::now() + Duration::from_secs(2)).await.is_err());
    tokio::time::timeout(LIMIT, trio.cell(1).failed()).await.unwrap();
    assert!(trio.cell(1).status().trouble.contains("rolled back"), "{:?}", trio.cell(1).status());
    trio.kill(1).await;
    let refused = trio.start_replica(1).await.unwrap_err();
    assert!(matches!(refused, StartError::Folder(FolderError::Contradicted { .. })), "{refused}");
    assert!(Survivor::open(&trio.data(1)).await.unwrap().remains().revision >= 21);
}

/// Guarantee G-18.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_spare_replaces_a_dead_voter_and_a_plain_learner_does_not() {
    let mut trio = Trio::start(Tuning::default()).await;
    for id in [4, 5] {
        trio.start_replica(id).await.unwrap();
        let add = Change::Add { id, member: trio.member(id) };
        trio.cell(1).change_members(add, Instant::now() + LIMIT).await.unwrap();
    }
    bramah_cell::internal::make_spare(trio.cell(1), 5, Instant::now() + LIMIT).await.unwrap().unwrap();
    for dead in [3, 2] {
        trio.kill(dead).await;
        trio.running().for_each(|id| trio.cell(id).set_replace_after(Duration::from_secs(1)));
        repaired(&trio, 5).await;
        let members =
            || trio.cell(1).members().into_iter().map(|(id, _, votes)| (id, votes)).collect::<Vec<_>>();
        until("the dead voter is removed", || members() == [(1, true), (2, true), (4, false), (5, true)])
            .await;
        add(trio.cell(1), &format!("without {dead}"), 1).await.unwrap();
    }
}

/// Guarantee G-18.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_spare_that_replaces_its_data_remains_a_spare() {
    let mut trio = Trio::start(small()).await;
    trio.start_replica(4).await.unwrap();
    let change = Change::Add { id: 4, member: trio.member(4) };
    trio.cell(1).change_members(change, Instant::now() + LIMIT).await.unwrap();
    bramah_cell::internal::make_spare(trio.cell(1), 4, Instant::now() + LIMIT).await.unwrap().unwrap();
    trio.kill(4).await;
    fs::remove_dir_all(trio.data(4)).unwrap();
    trio.start_replica_with(4, |config| config.replace = true).await.unwrap();
    trio.take_part().await;
    trio.cell(1).read_barrier(Instant::now() + LIMIT).await.unwrap();
    assert!(trio.cell(1).members().iter().any(|(id, _, votes)| *id == 4 && !votes));
    assert!(trio.cell(1).read(bramah_machine::internal::spares).contains(&4));
}

/// Guarantee G-18.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_spare_replaces_a_voter_that_dies_while_it_replaces_its_data() {
    let disks: [GatedDisk; 3] = Default::default();
    let mut trio = Trio::start_on(small(), disks.clone().map(|disk| Arc::new(disk) as Arc<dyn Disk>)).await;
    write_last_snapshots(&mut trio).await;
    trio.start_replica(4).await.unwrap();
    let change = Change::Add { id: 4, member: trio.member(4) };
    trio.cell(1).change_members(change, Instant::now() + LIMIT).await.unwrap();
    bramah_cell::internal::make_spare(trio.cell(1), 4, Instant::now() + LIMIT).await.unwrap().unwrap();
    let other = trio.cell(1).clone();
    let members = || other.members().into_iter().map(|(id, _, votes)| (id, votes)).collect::<Vec<_>>();
    trio.kill(3).await;
    fs::remove_dir_all(trio.data(3)).unwrap();
    // The snapshot does not fit, so it never gets its vote back.
    disks[2].gate.change(|state| state.full_for_received = true);
    trio.start_replica_with(3, |config| (config.bootstrap, config.replace) = (false, true)).await.unwrap();
    until("it has given up its vote", || members().contains(&(3, false))).await;
    trio.kill(3).await;
    trio.running().for_each(|id| trio.cell(id).set_replace_after(Duration::from_secs(1)));
    until("the spare has its place", || members() == [(1, true), (2, true), (4, true)]).await;
}

/// Guarantee G-16.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_is_too_small_says_so_and_starts_once_the_data_fits() {
    let mut trio = Trio::start(small()).await;
    write_last_snapshots(&mut trio).await;
    trio.kill(3).await;
    trio.gauge = Some(Arc::new(|| MemoryUse { limit: 30_000, hard_limit: 30_000, resident: 0 }));
    let other = trio.cell(1).clone();
    let delete = async {
        until("the others know why", || {
            format!("{:?}", other.links()).contains("does not fit into its memory")
        })
        .await;
        for number in 0..10 {
            let command =
                Command::Delete(Delete { path: path(&format!("/file-{number}")), if_generation: None });
            let request = Request { identity: Identity::Key(vec![number; 16]), command };
            other.propose(&request, Instant::now() + LIMIT).await.unwrap().unwrap();
        }
    };
    tokio::time::timeout(2 * LIMIT, async { tokio::join!(trio.start_replica(3), delete) })
        .await
        .unwrap()
        .0
        .unwrap();
    assert!(trio.cell(3).status().snapshot_bytes < 15_000);
}
