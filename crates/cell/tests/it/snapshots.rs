//! Snapshots that replicas send to each other, and start from.

use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bramah_cell::consensus::{EncodedBatch, TypeConfig};
use bramah_cell::data_folder::{DataFolder, Owner};
use bramah_cell::disk::{Disk, RealDisk};
use bramah_cell::recovery::{RecoveryError, Survivor};
use bramah_cell::{FolderError, LogOptions, Status, Tuning};
use bramah_machine::{BatchBuilder, Command, Identity, Request, SetContents, State};
use openraft::entry::RaftEntry;
use openraft::storage::RaftLogStorageExt;
use openraft::type_config::alias::{
    CommittedLeaderIdOf, EntryOf, LogIdOf, SnapshotMetaOf, StoredMembershipOf,
};
use openraft::{EntryPayload, Membership};
use tokio::time::Instant;

use crate::storage::gated_disk::GatedDisk;
use crate::trio::{LIMIT, Trio, add, path};

/// A log that forgets after a few entries.
fn short() -> Tuning {
    Tuning {
        snapshot_log_bytes: 32 << 10,
        log_keep_bytes: 4 << 10,
        log: LogOptions { segment_bytes: 32 << 10, ..LogOptions::default() },
        ..Tuning::default()
    }
}

async fn write(trio: &Trio, at: u64, number: usize) {
    let contents = vec![number as u8; 4_000].into();
    let path = path(&format!("/file-{}", number % 10));
    let command = Command::SetContents(SetContents { path, contents, if_generation: None, parents: false });
    let request = Request { identity: Identity::Key(format!("write {number}").into_bytes()), command };
    let written = trio.cell(at).propose(&request, Instant::now() + LIMIT).await.expect("a majority runs");
    written.expect("it is written");
}

async fn until(what: &str, status: impl Fn() -> Status, is_so: impl Fn(&Status) -> bool) {
    let deadline = Instant::now() + LIMIT;
    while !is_so(&status()) {
        assert!(Instant::now() < deadline, "{what}: {:?}", status());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Flips a bit in the middle of the newest snapshot of a replica, which has the file open.
/// Damages all, because a replica may still send the previous one just after it has put a new one in place.
fn damage_snapshot_of(data: &Path) {
    let paths =
        std::fs::read_dir(data.join("snapshots")).expect("a folder").flatten().map(|file| file.path());
    let whole = paths.filter(|path| path.extension().is_none_or(|extension| extension != "partial"));
    // The previous one may be removed meanwhile.
    for file in whole.flat_map(|path| std::fs::OpenOptions::new().read(true).write(true).open(path)) {
        let middle = file.metadata().expect("it is a file").len() / 2;
        let mut byte = [0];
        file.read_exact_at(&mut byte, middle).expect("it can be read");
        file.write_all_at(&[byte[0] ^ 4], middle).expect("there is room");
    }
}

/// Guarantees G-4, G-5: a leader whose snapshot was damaged by its disk finds that out when a member refuses it, says so, and
/// writes another one, though nobody writes anything meanwhile.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_snapshot_is_told_and_written_anew() {
    let disks: [GatedDisk; 3] = Default::default();
    let shared = disks.clone().map(|disk| Arc::new(disk) as Arc<dyn Disk>);
    let mut trio = Trio::start_on(short(), shared).await;
    let away = trio.follower_id().await;
    trio.kill(away).await;
    let left: Vec<_> = trio.running().collect();
    for number in 0..50 {
        write(&trio, left[0], number).await;
    }
    let shut = |id: u64, shut| disks[id as usize - 1].gate.change(|state| state.snapshots_shut = shut);
    // Both of them: the other one may come to lead.
    for id in left.iter().copied() {
        until("the log is purged", || trio.cell(id).status(), |status| status.purged_index > 10).await;
        shut(id, true);
        damage_snapshot_of(&trio.data(id));
    }
    trio.start_replica(away).await.expect("it comes back");
    let worst = || {
        let all = left.iter().map(|id| trio.cell(*id).status());
        all.max_by_key(|status| status.trouble.len()).expect("two run")
    };
    until("it is told", worst, |status| status.trouble.contains("is damaged at byte")).await;
    left.iter().for_each(|id| shut(*id, false));
    let digests = trio.digests().await;
    assert!(digests.windows(2).all(|pair| pair[0] == pair[1]), "{digests:?}");
    until("all is well again", worst, |status| status.trouble.is_empty()).await;
    add(trio.cell(away), "after", 1).await.expect("it is added");
}

fn log_id(term: u64, index: u64) -> LogIdOf<TypeConfig> {
    LogIdOf::<TypeConfig> { leader_id: CommittedLeaderIdOf::<TypeConfig> { term, node_id: 2 }, index }
}

/// A folder as a crash leaves it when a snapshot was put in the place of entries 6 to 30 of a replaced leader's `term`,
/// before it was on the disk that they are truncated. The snapshot ends with entry 20, of term 3.
async fn crash_within_an_installation(trio: &Trio, term: u64) {
    let owner = Owner { cell: "test".to_owned(), cell_id: 77, replica: 2 };
    let folder = DataFolder::open_by(Arc::new(RealDisk), &trio.data(2), owner, None);
    let mut folder = folder.expect("an empty folder");
    let mut log = folder.open_log(trio.tuning.log.clone()).expect("a new log");
    let members: std::collections::BTreeMap<_, _> = trio.members.iter().cloned().collect();
    let membership = Membership::new(vec![members.keys().copied().collect()], members).expect("three voters");
    let mut entries =
        vec![EntryOf::<TypeConfig>::new(log_id(0, 0), EntryPayload::Membership(membership.clone()))];
    for index in 1..=30 {
        let leader = if index < 6 { 1 } else { term };
        let batch = EncodedBatch(BatchBuilder::new().finish(1));
        entries.push(EntryOf::<TypeConfig>::new(log_id(leader, index), EntryPayload::Normal(batch)));
    }
    log.blocking_append(entries).await.expect("they are written");
    let meta = SnapshotMetaOf::<TypeConfig> {
        last_log_id: Some(log_id(3, 20)),
        last_membership: StoredMembershipOf::<TypeConfig>::new(Some(log_id(0, 0)), membership),
    };
    let snapshots = folder.open_snapshots().expect("a folder for them");
    let state = State::default();
    snapshots.write(meta, |mut body| state.write_snapshot(&mut body)).expect("it is in place");
    log.close().await;
}

/// Guarantees G-1, G-5: a replica starts after such a crash, with the snapshot and nothing of what that contradicts, be the entries
/// of an earlier term than the snapshot's last or of a later one, with which they would pass for newer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_snapshot_contradicts_is_gone_after_a_crash() {
    for term in [1, 5] {
        let mut trio = Trio::of_none(short());
        crash_within_an_installation(&trio, term).await;
        for _ in 0..2 {
            trio.start_replica(2).await.unwrap_or_else(|error| panic!("entries of term {term}: {error}"));
            until("its log is known", || trio.cell(2).status(), |status| status.last_log_index > 0).await;
            let status = trio.cell(2).status();
            let found = (status.last_log_index, status.applied_index, status.snapshot_index);
            assert_eq!(found, (20, 20, 20), "entries of term {term}: {status:?}");
            trio.kill(2).await;
        }
    }
}

/// A cell that goes on from such a folder alone has nothing of what the snapshot contradicts either, and one whose snapshot is
/// gone is refused.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_cell_is_made_of_what_a_snapshot_contradicts() {
    for term in [1, 5] {
        let trio = Trio::of_none(short());
        crash_within_an_installation(&trio, term).await;
        let survivor = Survivor::open(&trio.data(2)).await.expect("it has a state");
        let remains = survivor.remains();
        assert_eq!((remains.last_index, remains.last_term), (20, 3), "entries of term {term}");
        drop(survivor);
        std::fs::remove_dir_all(trio.data(2).join("snapshots")).expect("it is there");
        let refused = async {
            loop {
                match Survivor::open(&trio.data(2)).await.err() {
                    // The log's threads let go of the folder a moment later.
                    Some(RecoveryError::Folder(FolderError::InUse { .. })) => tokio::task::yield_now().await,
                    refused => return refused,
                }
            }
        };
        let refused = tokio::time::timeout(LIMIT, refused).await.expect("nobody uses the folder");
        assert!(matches!(refused, Some(RecoveryError::NoSnapshot { replica: 2 })), "{refused:?}");
    }
}
