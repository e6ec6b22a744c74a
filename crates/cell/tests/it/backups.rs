//! Backups that replicas make, and cells that begin with them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bramah_cell::backup::Backup;
use bramah_cell::recovery::{RecoveryError, Restored, restore};
use bramah_cell::{FolderError, ReplicaId, is_announcement};
use tokio::time::Instant;

use crate::trio::{LIMIT, Trio, add, hits, small};

/// The bytes of a backup that this replica makes now.
async fn backup(trio: &Trio, id: ReplicaId) -> Vec<u8> {
    let cell = trio.cell(id).clone();
    cell.read_barrier(Instant::now() + LIMIT).await.expect("a majority runs");
    let write = move || {
        let mut bytes = Vec::new();
        cell.backup().write(&mut bytes).map(|()| bytes)
    };
    tokio::task::spawn_blocking(write).await.expect("it does not panic").expect("a Vec takes all")
}

fn restored(trio: &Trio) -> Restored {
    Restored { cell: "test".to_owned(), replica: 1, member: trio.member(1) }
}

/// Guarantee B-5: every replica makes backups while others write, each of one moment, and a new cell continues from it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cell_begins_with_a_backup() {
    let trio = Trio::start(small()).await;
    add(trio.cell(1), "first", 40).await.expect("it is added");
    let (writer, stop) = (trio.cell(2).clone(), Arc::new(AtomicBool::new(false)));
    let stopped = Arc::clone(&stop);
    let writing = tokio::spawn(async move {
        let mut written = 0;
        while !stopped.load(Ordering::Relaxed) {
            add(&writer, &format!("more {written}"), 1).await.expect("it is added");
            written += 1;
        }
        written
    });
    let mut backups = Vec::new();
    for id in trio.running() {
        let before = hits(trio.cell(id)).await;
        let bytes = backup(&trio, id).await;
        backups.push((before, bytes, hits(trio.cell(id)).await));
    }
    stop.store(true, Ordering::Relaxed);
    let written: i64 = writing.await.expect("all writes succeed");
    let last = trio.cell(1).status();
    assert_eq!(hits(trio.cell(3)).await, 40 + written);

    for (before, bytes, after) in backups {
        let read = Backup::read(&*bytes).expect("it is whole");
        let (header, mut new) = (read.header().clone(), Trio::of_none(small()));
        assert_eq!((header.cell.as_str(), header.cell_id), ("test", last.cell_id));
        let owner = restore(read, restored(&new), &new.data(1)).await.expect("an empty folder");
        assert_ne!(owner.cell_id, last.cell_id, "it could take part in the old cell");
        new.start_replica(1).await.expect("the folder is complete");
        new.leader().await;
        let value = hits(new.cell(1)).await;
        assert!((before..=after).contains(&value), "{value} is not from {before} to {after}");
        add(new.cell(1), "new", 1).await.expect("it takes writes");
        let status = new.cell(1).status();
        assert!(status.revision > last.revision + 1_000_000_000, "{status:?}");
        // After a stall the leader opens a session of its own.
        assert!(new.cell(1).read(|state| state.sessions().all(|(_, session)| is_announcement(session))));
        assert_eq!(status.members.len(), 1);
    }
}

/// A folder that is in use, or contains anything else, is refused, and stays as it is.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_an_empty_folder_is_filled() {
    let mut trio = Trio::start(small()).await;
    add(trio.cell(1), "first", 7).await.expect("it is added");
    let read = Backup::read(&*backup(&trio, 1).await).expect("it is whole");
    trio.kill(1).await;
    let refused = restore(read.clone(), restored(&trio), &trio.data(1)).await.expect_err("it is not empty");
    let is_named = matches!(&refused, RecoveryError::Folder(FolderError::NotEmpty { .. }));
    assert!(is_named && refused.to_string().contains("Nothing was changed"), "{refused}");
    trio.start_replica(1).await.expect("nothing was changed");
    trio.leader().await;
    assert_eq!(hits(trio.cell(1)).await, 7);
    // A file in the place of the folder.
    let file = trio.folder.path().join("file");
    std::fs::write(&file, "letter").expect("a small file");
    restore(read, restored(&trio), &file).await.expect_err("it is a file");
    assert_eq!(std::fs::read(&file).expect("it is there"), b"letter");
}
