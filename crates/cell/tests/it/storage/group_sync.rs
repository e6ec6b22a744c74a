//! One sync for all who wait, and no answer before it.

use std::sync::Arc;

use bramah_cell::disk::{Disk, RealDisk};
use openraft::storage::{RaftLogReader, RaftLogStorage};

use super::gated_disk::GatedDisk;
use super::{block_on, entry, log_id, open, small, submit, vote};

/// Large enough that no spare is wanted, whose syncs would be counted too.
fn options() -> bramah_cell::log::LogOptions {
    bramah_cell::log::LogOptions {
        segment_bytes: 1 << 20,
        mark_delay: std::time::Duration::from_secs(3600),
        ..small()
    }
}

/// Guarantee G-3: what arrives while a sync is under way shares the next one.
/// Guarantee G-1: nobody is told before the sync is over.
#[test]
fn appends_share_a_sync_and_are_not_told_before_it() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let disk = GatedDisk::default();
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    block_on(async {
        let mut log = open(&shared, &folder.path().join("log"), &options()).expect("a log");
        disk.gate.change(|state| state.shut = true);
        let before = disk.gate.passed();
        let mut flushed = vec![submit(&mut log, vec![entry(1, 0, 100)]).await.expect("an append")];
        disk.gate.wait_until(|state| state.waiting == 1);
        for index in 1..50 {
            flushed.push(submit(&mut log, vec![entry(1, index, 100)]).await.expect("an append"));
        }
        for early in &mut flushed {
            assert!(early.try_recv().is_err(), "told before the sync was over");
        }
        disk.gate.change(|state| state.shut = false);
        for done in flushed {
            done.await.expect("an answer").expect("an append");
        }
        assert_eq!(
            disk.gate.passed() - before,
            2,
            "50 appends need two syncs: the first one's and the rest's"
        );
        log.close().await;
    });
}

/// Guarantee G-1: a vote is not saved before its sync is over, and stands in line behind the appends before it.
#[test]
fn a_vote_waits_for_its_sync() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let disk = GatedDisk::default();
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    block_on(async {
        let mut log = open(&shared, &folder.path().join("log"), &options()).expect("a log");
        disk.gate.change(|state| state.shut = true);
        let mut flushed = submit(&mut log, vec![entry(1, 0, 100)]).await.expect("an append");
        let mut saver = log.clone();
        let saved = tokio::spawn(async move { saver.save_vote(&vote(2, false)).await });
        disk.gate.wait_until(|state| state.waiting == 1);
        tokio::task::yield_now().await;
        assert!(!saved.is_finished() && flushed.try_recv().is_err());
        assert_eq!(log.read_vote().await.expect("a vote"), None, "a vote that is not saved yet is not shown");
        disk.gate.change(|state| state.shut = false);
        saved.await.expect("the task").expect("a vote");
        assert!(flushed.try_recv().is_ok(), "the append before the vote is on the disk");
        assert_eq!(log.read_vote().await.expect("a vote"), Some(vote(2, false)));
        log.close().await;
    });
}

/// Guarantee G-8: a log that is never at rest notes the vote that was given, too. With a later one, which was only prepared, this
/// replica would refuse its leader whenever it starts again.
#[test]
fn a_busy_log_notes_the_vote_that_was_given() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let (path, copy) = (folder.path().join("log"), folder.path().join("copy"));
    let disk = GatedDisk::default();
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let pause = std::time::Duration::from_millis(10);
    let options = bramah_cell::log::LogOptions { mark_delay: pause / 2, ..options() };
    block_on(async {
        let mut log = open(&shared, &path, &options).expect("a log");
        log.prepare_vote(&vote(9, false)).await.expect("it is prepared");
        log.save_vote(&vote(3, true)).await.expect("a vote");
        disk.gate.change(|state| state.shut = true);
        let mut flushed = vec![submit(&mut log, vec![entry(1, 0, 100)]).await.expect("an append")];
        disk.gate.wait_until(|state| state.waiting == 1);
        for index in 1..100 {
            // While a sync is under way the next entry comes.
            flushed.push(submit(&mut log, vec![entry(1, index, 100)]).await.expect("an append"));
            std::thread::sleep(pause);
            let passed = disk.gate.passed();
            disk.gate.change(|state| state.permits = 1);
            disk.gate.wait_until(|state| state.passed > passed && state.waiting == 1);
        }
        std::fs::create_dir(&copy).expect("a folder");
        for file in std::fs::read_dir(&path).expect("the log's folder") {
            let file = file.expect("a file");
            std::fs::copy(file.path(), copy.join(file.file_name())).expect("a copy");
        }
        disk.gate.change(|state| state.shut = false);
        for done in flushed {
            done.await.expect("an answer").expect("an append");
        }
        log.close().await;

        let real: Arc<dyn Disk> = Arc::new(RealDisk);
        let mut found = open(&real, &copy, &options).expect("the log as it was");
        assert_eq!(found.read_vote().await.expect("a vote"), Some(vote(3, true)));
        found.close().await;
    });
}

/// Guarantee G-1: after a failed sync nothing is promised any more, whatever a later sync would say.
#[test]
fn a_failed_sync_is_never_forgotten() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let disk = GatedDisk::default();
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    block_on(async {
        let mut log = open(&shared, &folder.path().join("log"), &options()).expect("a log");
        disk.gate.change(|state| state.broken = true);
        let flushed = submit(&mut log, vec![entry(1, 0, 100)]).await.expect("an append");
        let error = flushed.await.expect("an answer").expect_err("the sync failed");
        assert!(error.to_string().contains("the disk is broken"), "{error}");
        disk.gate.change(|state| state.broken = false);
        assert!(submit(&mut log, vec![entry(1, 1, 100)]).await.is_err());
        log.close().await;
    });
}

/// Entries that took the place of others while those were on their way to the disk are the ones that are read.
#[test]
fn entries_replaced_on_their_way_are_not_read() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let disk = GatedDisk::default();
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let options = bramah_cell::log::LogOptions { cache_bytes: 0, ..options() };
    block_on(async {
        let mut log = open(&shared, &folder.path().join("log"), &options).expect("a log");
        disk.gate.change(|state| state.shut = true);
        let old = (0..4).map(|index| entry(1, index, 100)).collect();
        let old = submit(&mut log, old).await.expect("an append");
        disk.gate.wait_until(|state| state.waiting == 1);
        log.truncate_after(Some(log_id(1, 0))).await.expect("a truncation");
        let new: Vec<_> = (1..4).map(|index| entry(2, index, 100)).collect();
        let new_flushed = submit(&mut log, new.clone()).await.expect("an append");

        disk.gate.change(|state| state.permits = 1);
        old.await.expect("an answer").expect("the old entries were written");
        assert_eq!(log.try_get_log_entries(1..4).await.expect("entries"), new);
        disk.gate.change(|state| state.shut = false);
        new_flushed.await.expect("an answer").expect("the new entries are written");
        assert_eq!(log.try_get_log_entries(1..4).await.expect("entries"), new);
        log.close().await;
    });
}

#[test]
fn zeros_and_synced_records_leave_the_page_cache() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let disk = GatedDisk::default();
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let options = bramah_cell::log::LogOptions { segment_bytes: 4 << 20, ..options() };
    block_on(async {
        let mut log = open(&shared, &folder.path().join("log"), &options).expect("a log");
        disk.gate.change(|state| assert_eq!(std::mem::take(&mut state.evicted), [(0, 4 << 20)]));
        for index in 0..3 {
            let flushed = submit(&mut log, vec![entry(1, index, 400_000)]).await.expect("an append");
            flushed.await.expect("an answer").expect("an append");
        }
        log.close().await;
        disk.gate.change(|state| assert_eq!(state.evicted, [(0, 1 << 20)]));
    });
}

#[test]
fn a_keep_alive_gets_no_mark_of_its_own() {
    use bramah_machine::keyspace::{Call, Operation};
    use bramah_machine::{BatchBuilder, Command, Identity, Request};
    let (folder, disk) = (tempfile::tempdir().unwrap(), GatedDisk::default());
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let with = |index, operation| {
        let command =
            Command::Keyspace(Box::new(Call { origin: Default::default(), token: None, operation }));
        let mut batch = BatchBuilder::new();
        batch.push_encoded(&Request { identity: Identity::Anonymous, command }.encode().unwrap()).unwrap();
        let payload = super::EntryPayload::Normal(super::EncodedBatch(batch.finish(1)));
        vec![super::Entry { log_id: log_id(1, index), payload }]
    };
    let kinds = || {
        let (bytes, mut at, mut kinds) = (
            std::fs::read(folder.path().join("log/segment-0000000000000001")).unwrap(),
            4_096,
            String::new(),
        );
        while bytes[at + 12] != 0 {
            kinds.push(if bytes[at + 12] == 6 { 'M' } else { 'e' });
            at += 56 + usize::from(bytes[at]).next_multiple_of(8);
        }
        kinds.trim_start_matches('M').to_owned()
    };
    block_on(async {
        let options = bramah_cell::log::LogOptions { mark_delay: std::time::Duration::ZERO, ..options() };
        let mut log = open(&shared, &folder.path().join("log"), &options).unwrap();
        super::append(&mut log, with(0, Operation::Revoke(1))).await.unwrap();
        disk.gate.wait_until(|_| kinds() == "eM");
        for index in 1..=5 {
            super::append(&mut log, with(index, Operation::Renew(1))).await.unwrap();
            std::thread::sleep(std::time::Duration::from_millis(2));
        }
        log.close().await;
    });
    assert_eq!(kinds(), "eMeeeeeM");
}
