//! Fuzz test: snapshot files of arbitrary bytes, on disk and while they are received, once with the checksums
//! as they are and once with correct ones.

use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use bramah_fuzz::{fuzz, within_bytes};
use bramah_machine::NEWEST_VERSION;

use super::format::{CHUNK_HEAD_BYTES, END_BYTES, HEAD_BYTES, encode_chunk_head, encode_end};
use super::{Meta, SnapshotFile, SnapshotStore};
use crate::events::Bounds;
use crate::raft::StateMachineAdapter;
use crate::storage::disk::simulated::{Inline, NoFaults, SimulatedDisk};
use crate::storage::disk::{Access, Disk};
use crate::storage::head::{self, u32_at};
use crate::storage::log::Identity;

const IDENTITY: Identity = Identity { cell_id: 0x00c0_ffee_0000_0001, replica: 2 };
const FOLDER: &str = "/snapshots";
/// Memory for the largest meta data, chunk and record, and for what serde reserves for a list.
const MOST_BYTES: usize = 8 << 20;

/// Guarantee G-5: a file is accepted as a whole or refused.
#[test]
fn files() {
    fuzz!("snapshot", |bytes| {
        for bytes in [bytes.to_vec(), repaired(bytes.to_vec())] {
            within_bytes(MOST_BYTES + 256 * bytes.len(), || {
                open(&bytes);
                receive(&bytes);
            });
        }
    });
}

/// The same file with correct checksums wherever there could be one.
fn repaired(mut bytes: Vec<u8>) -> Vec<u8> {
    if bytes.len() < HEAD_BYTES + END_BYTES {
        return bytes;
    }
    let meta_bytes = u32_at(&bytes, 24) as usize;
    let end = bytes.len() - END_BYTES;
    let Some(head) = bytes[..end].get_mut(..HEAD_BYTES.saturating_add(meta_bytes)) else { return bytes };
    let checksum = head::checksum(head);
    head[12..16].copy_from_slice(&checksum.to_le_bytes());
    let mut at = head.len();
    let mut chunks = 0;
    let mut body_bytes = 0;
    while at + CHUNK_HEAD_BYTES < end {
        let data = at + CHUNK_HEAD_BYTES;
        let length = (u32_at(&bytes, at) as usize).min(end - data);
        let head = encode_chunk_head(chunks, &bytes[data..data + length]);
        bytes[at..data].copy_from_slice(&head);
        (at, chunks, body_bytes) = (data + length, chunks + 1, body_bytes + length as u64);
    }
    let last = encode_end(body_bytes, chunks, crc32c::crc32c(&bytes[..at]));
    bytes.truncate(at);
    bytes.extend_from_slice(&last);
    bytes
}

fn disk() -> SimulatedDisk {
    let disk = SimulatedDisk::new(Arc::new(NoFaults), Arc::new(Inline::default()));
    disk.create_directory(Path::new(FOLDER)).expect("a folder");
    disk
}

fn store(disk: &SimulatedDisk) -> std::io::Result<SnapshotStore> {
    SnapshotStore::open(disk.shared(), Path::new(FOLDER), IDENTITY)
}

fn open(bytes: &[u8]) {
    let disk = disk();
    let file = disk.open(&Path::new(FOLDER).join("snapshot-5-2"), Access::Create).expect("a file");
    file.write_all_at(bytes, 0).expect("a write");
    let Ok(snapshots) = store(&disk) else { return };
    let file = snapshots.newest().expect("it was opened");
    check_body(&file);
    if let Ok(machine) =
        StateMachineAdapter::open(disk.shared(), snapshots, Bounds::default(), NEWEST_VERSION)
    {
        assert!(file.verify().is_ok(), "a state was read from a damaged file");
        machine.machine().read(|state| assert_eq!(state.check_invariants(), Ok(())));
    }
}

/// The body can be read if and only if the file is intact.
fn check_body(file: &SnapshotFile) {
    let mut body = Vec::new();
    let read = file.body().and_then(|mut reader| reader.read_to_end(&mut body));
    assert_eq!(read.is_ok(), file.verify().is_ok());
    if read.is_ok() {
        assert_eq!(body.len() as u64, file.body_bytes());
    }
}

/// Receives the file in two pieces, with an interruption in between.
fn receive(bytes: &[u8]) {
    let snapshots = store(&disk()).expect("an empty folder");
    let checksum = bytes.len().checked_sub(16).map_or(0, |at| u32_at(bytes, at));
    let meta = meta_of(bytes).unwrap_or_default();
    let begin = || snapshots.receive(meta.clone(), bytes.len() as u64, checksum).expect("it begins");
    begin().append(&bytes[..bytes.len() / 2]).expect("the first half");
    let mut receiving = begin();
    let here = receiving.offset() as usize;
    assert!(here <= bytes.len() / 2);
    receiving.append(&bytes[here..]).expect("the rest");
    let Ok(file) = receiving.finish() else { return };
    assert!(file.verify().is_ok());
    snapshots.adopt(&file).expect("there is no other");
    let newest = snapshots.newest().expect("it was adopted");
    assert_eq!(newest.read_at(0, bytes.len() + 1).expect("its bytes"), bytes);
}

fn meta_of(bytes: &[u8]) -> Option<Meta> {
    let length = u32_at(bytes.get(..HEAD_BYTES)?, 24) as usize;
    postcard::from_bytes(bytes.get(HEAD_BYTES..HEAD_BYTES.checked_add(length)?)?).ok()
}

/// Without intact snapshots, the test would only cover refusals. Correcting the checksums must not change an
/// intact file.
#[test]
fn the_corpus_has_snapshots_that_are_whole() {
    let whole: [&[u8]; 3] = [
        include_bytes!("../../../__fuzz__/snapshot/corpus/plain"),
        include_bytes!("../../../__fuzz__/snapshot/corpus/in-chunks"),
        include_bytes!("../../../__fuzz__/snapshot/corpus/with-removed"),
    ];
    for bytes in whole {
        assert_eq!(repaired(bytes.to_vec()), bytes);
        let disk = disk();
        let file = disk.open(&Path::new(FOLDER).join("snapshot-5-2"), Access::Create).expect("a file");
        file.write_all_at(bytes, 0).expect("a write");
        let machine = StateMachineAdapter::open(
            disk.shared(),
            store(&disk).expect("it is whole"),
            Bounds::default(),
            NEWEST_VERSION,
        )
        .expect("a state");
        machine.machine().read(|state| assert!(state.node_count() > 2));
    }
}
