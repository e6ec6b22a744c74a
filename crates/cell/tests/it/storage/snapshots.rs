//! Snapshots: whole or not there, sent in pieces, resumed.

use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bramah_cell::consensus::TypeConfig;
use bramah_cell::disk::Disk;
use bramah_cell::disk::simulated::{Fate, Faults, Inline, Operation, SimulatedDisk, Verdict};
use bramah_cell::log::Identity;
use bramah_cell::snapshots::{SnapshotFile, SnapshotStore};
use openraft::type_config::alias::SnapshotMetaOf;

use super::sim_disk::{Random, SimDisk};
use super::{IDENTITY, log_id};

type Meta = SnapshotMetaOf<TypeConfig>;

const FOLDER: &str = "/snapshots";

fn meta(index: u64) -> Meta {
    Meta { last_log_id: Some(log_id(3, index)), ..Meta::default() }
}

fn store(disk: &SimDisk) -> std::io::Result<SnapshotStore> {
    SnapshotStore::open(disk.shared(), Path::new(FOLDER), IDENTITY)
}

/// A body of a few chunks that depends on the index.
fn body(index: u64) -> Vec<u8> {
    let mut random = Random::new(index);
    (0..600_000).map(|_| random.below(256) as u8).collect()
}

fn write(store: &SnapshotStore, index: u64) -> std::io::Result<SnapshotFile> {
    let body = body(index);
    store.write(meta(index), |writer| body.chunks(10_007).try_for_each(|piece| writer.write_all(piece)))
}

fn read(file: &SnapshotFile) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.body()?.read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn names(disk: &SimDisk) -> Vec<String> {
    disk.list(Path::new(FOLDER)).expect("names")
}

/// Guarantee G-5: the newest snapshot is kept, older ones go, and who still reads one can finish.
#[test]
fn the_newest_snapshot_is_kept() {
    let disk = SimDisk::default();
    let snapshots = store(&disk).expect("snapshots");
    assert!(snapshots.newest().is_none());
    let first = write(&snapshots, 10).expect("a snapshot");
    write(&snapshots, 20).expect("a snapshot");
    assert_eq!(names(&disk), ["snapshot-20-3"]);
    assert_eq!(read(&first).expect("a body"), body(10), "an open snapshot stays readable");

    let newest = store(&disk).expect("snapshots again").newest().expect("a snapshot");
    assert_eq!(newest.meta(), &meta(20));
    assert_eq!(newest.body_bytes(), 600_000);
    assert_eq!(read(&newest).expect("a body"), body(20));

    // One that was begun earlier and ends later.
    let older = write(&snapshots, 15).expect("a snapshot");
    assert_eq!(read(&older).expect("a body"), body(15));
    assert_eq!(snapshots.newest().expect("a snapshot").meta(), &meta(20));
    drop(older);
    assert_eq!(names(&disk), ["snapshot-20-3"]);
}

/// Guarantee G-5: a snapshot that fails leaves the older one and no trace.
#[test]
fn a_failed_snapshot_leaves_nothing() {
    let disk = SimDisk::default();
    let snapshots = store(&disk).expect("snapshots");
    write(&snapshots, 10).expect("a snapshot");
    let failed = snapshots.write(meta(20), |writer| {
        writer.write_all(&body(20))?;
        Err(std::io::Error::other("the state can't be read"))
    });
    assert!(failed.is_err());
    disk.set_capacity(Some(disk.used() + 100_000));
    assert_eq!(snapshots.free_bytes().expect("free space"), 100_000);
    let failed = write(&snapshots, 30).expect_err("the disk is full");
    assert_eq!(failed.kind(), std::io::ErrorKind::StorageFull);
    assert!(failed.to_string().contains("/snapshots/snapshot-30-3"), "{failed}");
    assert_eq!(names(&disk), ["snapshot-10-3"]);
    assert_eq!(read(&snapshots.newest().expect("a snapshot")).expect("a body"), body(10));
}

/// Guarantee G-5: whenever the power goes while one is written, the older or the newer snapshot is there, whole.
#[test]
fn power_cut_at_each_step_of_a_snapshot() {
    let mut cuts = 0;
    for cut in 0.. {
        let disk = SimDisk::default();
        let snapshots = store(&disk).expect("snapshots");
        write(&snapshots, 10).expect("a snapshot");
        disk.cut_power_after(cut);
        let written = write(&snapshots, 20).is_ok();
        let was_cut = disk.power_is_cut();
        for seed in 0..6 {
            let left = disk.after_power_cut(&mut Random::new(seed));
            let snapshots = store(&left).expect("the snapshots open");
            let newest = snapshots.newest().expect("a snapshot");
            let index = newest.meta().last_log_id.expect("a log id").index;
            assert!(index == 20 || !written && index == 10, "cut {cut}: snapshot {index}, written {written}");
            assert_eq!(read(&newest).expect("a body"), body(index));
            assert_eq!(names(&left), [format!("snapshot-{index}-3")], "cut {cut}");
        }
        if written && !was_cut {
            break;
        }
        cuts += 1;
    }
    assert!(cuts > 8, "only {cuts} steps were found");
}

/// Guarantee G-4: a flipped bit in any byte is found, and the message says where.
#[test]
fn a_flipped_byte_is_found() {
    let disk = SimDisk::default();
    write(&store(&disk).expect("snapshots"), 10).expect("a snapshot");
    let path = PathBuf::from(FOLDER).join("snapshot-10-3");
    let whole = disk.contents(&path);
    let middle = (100..whole.len() - 100).step_by(9_973);
    for at in (0..100).chain(middle).chain(whole.len() - 100..whole.len()) {
        let mut flipped = whole.clone();
        flipped[at] ^= 2;
        disk.set_contents(&path, flipped);
        let opened = store(&disk).and_then(|snapshots| read(&snapshots.newest().expect("a snapshot")));
        let error = opened.err().unwrap_or_else(|| panic!("byte {at} was not noticed")).to_string();
        assert!(error.contains("/snapshots/snapshot-10-3"), "{error}");
    }
    disk.set_contents(&path, whole[..whole.len() - 1].to_vec());
    let error = store(&disk).err().expect("the file is cut off").to_string();
    assert!(error.contains("damaged at byte") && error.contains("--replace"), "{error}");
}

/// Guarantee G-4: a snapshot of another cell is refused.
#[test]
fn a_foreign_snapshot_is_refused() {
    let disk = SimDisk::default();
    write(&store(&disk).expect("snapshots"), 10).expect("a snapshot");
    let stranger = Identity { cell_id: 5, ..IDENTITY };
    let error = SnapshotStore::open(disk.shared(), Path::new(FOLDER), stranger).err().expect("it is refused");
    assert!(error.to_string().contains("this replica belongs to the cell 0000000000000005"), "{error}");
}

/// The file that is sent, the disk that receives it, and the store on it.
fn transfer() -> (SnapshotFile, SimDisk, SnapshotStore) {
    let sender = write(&store(&SimDisk::default()).expect("snapshots"), 10).expect("a snapshot");
    let disk = SimDisk::default();
    let receiver = store(&disk).expect("snapshots");
    (sender, disk, receiver)
}

/// Guarantee G-5: a transfer goes on where it stopped, also after a power cut, and the result is the file that was
/// sent.
#[test]
fn receiving_is_resumed() {
    for seed in 0..20 {
        let (sender, disk, receiver) = transfer();
        let key = (sender.meta().clone(), sender.length(), sender.checksum());
        let mut receiving = receiver.receive(key.0.clone(), key.1, key.2).expect("a beginning");
        while receiving.offset() < 560_000 {
            receiving.append(&sender.read_at(receiving.offset(), 20_000).expect("a piece")).expect("room");
        }
        drop(receiving);

        let again = receiver.receive(key.0.clone(), key.1, key.2).expect("a second attempt");
        assert!(again.offset() > 500_000, "a broken connection costs {}", again.offset());

        let disk = disk.after_power_cut(&mut Random::new(seed));
        let receiver = store(&disk).expect("snapshots");
        let mut receiving = receiver.receive(key.0.clone(), key.1, key.2).expect("a third attempt");
        while receiving.offset() < sender.length() {
            receiving.append(&sender.read_at(receiving.offset(), 70_000).expect("a piece")).expect("room");
        }
        let file = receiving.finish().expect("it is whole");
        assert!(receiver.newest().is_none(), "it is not in place before it is adopted");
        receiver.adopt(&file).expect("it is put in place");
        receiver.adopt(&file).expect("a second time changes nothing");
        let newest = store(&disk).expect("snapshots again").newest().expect("a snapshot");
        assert_eq!(read(&newest).expect("a body"), body(10));
        assert_eq!(names(&disk), ["snapshot-10-3"]);
    }
}

/// Guarantee G-5: the leader offers a snapshot again if the connection breaks during its installation.
#[test]
fn a_repeated_offer_leaves_a_complete_file_intact() {
    let (sender, disk, receiver) = transfer();
    let file = send(&sender, &receiver).expect("it arrives");
    let again =
        receiver.receive(sender.meta().clone(), sender.length(), sender.checksum()).expect("an offer");
    assert_eq!(again.offset(), sender.length());
    receiver.adopt(&file).expect("it is put in place");
    receiver.adopt(&again.finish().expect("it is whole")).expect("it is in place");
    let newest = store(&disk).expect("snapshots again").newest().expect("a snapshot");
    assert_eq!(read(&newest).expect("a body"), body(10));
}

#[test]
fn an_attempt_skips_what_earlier_ones_checked_but_the_end_checks_all() {
    let (sender, disk, receiver) = transfer();
    let attempt =
        || receiver.receive(sender.meta().clone(), sender.length(), sender.checksum()).expect("room");
    attempt().append(&sender.read_at(0, 560_000).expect("a piece")).expect("room");
    let checked = attempt().offset();
    let file = disk.open(&Path::new(FOLDER).join(&names(&disk)[0]), bramah_cell::disk::Access::Write);
    file.expect("the file").write_all_at(b"damage", 1_000).expect("room");
    assert_eq!(attempt().offset(), checked);
    send(&sender, &receiver).expect_err("it is damaged");
    assert_eq!(read(&send(&sender, &receiver).expect("it arrives")).expect("a body"), body(10));
}

/// Fails one sync of an arriving snapshot as Linux does: what it was to write counts as written from then on.
struct FailedSync {
    left: AtomicU64,
}

impl Faults for FailedSync {
    fn before(&self, operation: &Operation<'_>) -> Verdict {
        let is_meant = operation.name() == "sync arriving snapshot";
        match is_meant && self.left.fetch_sub(1, Ordering::Relaxed) == 1 {
            true => Verdict::FailInPart { error: std::io::Error::other("the disk is broken"), landed: 0 },
            false => Verdict::Proceed,
        }
    }
}

/// Sends it as another replica does, from where the receiver is.
fn send(sender: &SnapshotFile, receiver: &SnapshotStore) -> std::io::Result<SnapshotFile> {
    let mut receiving = receiver.receive(sender.meta().clone(), sender.length(), sender.checksum())?;
    while receiving.offset() < sender.length() {
        receiving.append(&sender.read_at(receiving.offset(), 1 << 20)?)?;
    }
    receiving.finish()
}

/// Guarantee G-5: a snapshot that has arrived can be put in place, also if another one is sent by then. One that nobody has any more
/// goes.
#[test]
fn what_has_arrived_stays_until_it_is_in_place() {
    let (first, disk, receiver) = transfer();
    let [second, third, fourth] =
        [20, 30, 40].map(|index| write(&store(&SimDisk::default()).expect("snapshots"), index));
    let arrived = send(&first, &receiver).expect("it is whole");
    let next = send(&second.expect("a snapshot"), &receiver).expect("it is whole");
    receiver.adopt(&arrived).expect("it is put in place");
    receiver.adopt(&next).expect("and then the next one");
    assert_eq!(names(&disk), ["snapshot-20-3"]);

    drop(send(&third.expect("a snapshot"), &receiver).expect("it is whole"));
    let last = send(&fourth.expect("a snapshot"), &receiver).expect("it is whole");
    assert_eq!(names(&disk).len(), 2, "{:?}", names(&disk));
    receiver.adopt(&last).expect("it is put in place");
    assert_eq!(names(&disk), ["snapshot-40-3"]);
}

/// Guarantee G-1: what a failed sync was to write is written again, whether the same process goes on or another one, so that a
/// snapshot that was put in place is whole after a power cut.
#[test]
fn a_failed_sync_of_an_arriving_snapshot_is_made_good() {
    let sender = {
        let snapshots = store(&SimDisk::default()).expect("snapshots");
        let body: Vec<u8> = (0..9 << 18_u32).flat_map(u32::to_le_bytes).collect();
        snapshots.write(meta(10), |writer| writer.write_all(&body)).expect("a snapshot")
    };
    let mut failed = 0;
    for (which, restarts) in [(1, false), (2, false), (3, false), (1, true), (2, true), (3, true)] {
        let turns = Arc::new(Inline::default());
        let disk = SimulatedDisk::new(Arc::new(FailedSync { left: AtomicU64::new(which) }), turns);
        let open = |disk: &SimulatedDisk| SnapshotStore::open(disk.shared(), Path::new(FOLDER), IDENTITY);
        let mut receiver = open(&disk).expect("snapshots");
        failed += u64::from(send(&sender, &receiver).is_err());
        if restarts {
            receiver = open(&disk).expect("snapshots again");
        }
        receiver.adopt(&send(&sender, &receiver).expect("the second try")).expect("it is put in place");
        let found = disk.found(&disk.crash_states(), usize::MAX, &mut |_| Fate::Lose);
        let newest = open(&found).expect("the snapshots open").newest().expect("a snapshot");
        newest.verify().unwrap_or_else(|error| panic!("sync {which}, another process: {restarts}: {error}"));
    }
    assert_eq!(failed, 6, "each of the syncs was there to fail");
}

/// Guarantee G-4: damage to the newest snapshot is told until another one is in its place, also one of the same entries.
#[test]
fn damage_is_told_until_it_is_mended() {
    let disk = SimDisk::default();
    let snapshots = store(&disk).expect("snapshots");
    let file = write(&snapshots, 10).expect("a snapshot");
    assert_eq!((snapshots.look_for_damage(&file), snapshots.damage()), (None, None));
    assert!(disk.flip(file.path(), 300_000, 2));
    let damage = snapshots.look_for_damage(&file).expect("it is found");
    assert!(
        damage.contains("/snapshots/snapshot-10-3 is damaged at byte")
            && damage.contains("is being rewritten"),
        "{damage}"
    );
    assert_eq!(snapshots.damage(), Some(damage));
    write(&snapshots, 10).expect("another one");
    assert_eq!(snapshots.damage(), None);
    snapshots.look_for_damage(&file).expect("the old file is as it was");
    assert_eq!(snapshots.damage(), None, "nobody needs that one");
}

/// Guarantee G-5: adopting is one step: at whatever point the power goes, the older or the newer one is there.
#[test]
fn power_cut_at_each_step_of_adopting() {
    for cut in 0..6 {
        let (sender, disk, receiver) = transfer();
        write(&receiver, 5).expect("an older snapshot");
        let key = (sender.meta().clone(), sender.length(), sender.checksum());
        let mut receiving = receiver.receive(key.0, key.1, key.2).expect("a beginning");
        receiving.append(&sender.read_at(0, usize::MAX).expect("all of it")).expect("room");
        let file = receiving.finish().expect("it is whole");
        disk.cut_power_after(cut);
        let adopted = receiver.adopt(&file).is_ok();
        for seed in 0..6 {
            let left = disk.after_power_cut(&mut Random::new(seed));
            let newest = store(&left).expect("the snapshots open").newest().expect("a snapshot");
            let index = newest.meta().last_log_id.expect("a log id").index;
            assert!(index == 10 || !adopted && index == 5, "cut {cut}: snapshot {index}, adopted {adopted}");
            assert_eq!(read(&newest).expect("a body"), body(index));
        }
    }
}

/// Guarantee G-5: what is not the announced file is refused and thrown away; the next attempt begins anew.
#[test]
fn a_wrong_transfer_is_refused() {
    let (sender, _, receiver) = transfer();
    let key = (sender.meta().clone(), sender.length(), sender.checksum());
    let mut wrong = sender.read_at(0, usize::MAX).expect("all of it");
    wrong[300_000] ^= 1;
    let mut receiving = receiver.receive(key.0.clone(), key.1, key.2).expect("a beginning");
    assert!(receiving.append(&[0; 700_000]).is_err(), "more than was announced");
    receiving.append(&wrong).expect("room");
    let error = receiving.finish().expect_err("a flipped byte").to_string();
    assert!(error.contains("refused the snapshot") && !error.contains("--replace"), "{error}");
    let receiving = receiver.receive(key.0.clone(), key.1, key.2).expect("another attempt");
    assert_eq!(receiving.offset(), 0);
    assert!(receiving.finish().is_err(), "nothing has arrived");

    // An older attempt that is still alive can't spoil a newer one.
    let mut old = receiver.receive(key.0.clone(), key.1, key.2).expect("an attempt");
    let mut new = receiver.receive(key.0, key.1, key.2).expect("a later attempt");
    assert!(old.append(&wrong[..100]).is_err());
    new.append(&sender.read_at(0, usize::MAX).expect("all of it")).expect("room");
    let file = new.finish().expect("it is whole");

    write(&receiver, 50).expect("a newer snapshot");
    assert!(receiver.adopt(&file).is_err(), "the state never goes back");
}
