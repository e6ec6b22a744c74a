//! Fuzz test: backups and archive segments of arbitrary bytes, once with the checksums as they are and once with correct ones.

use bramah_fuzz::{fuzz, within_bytes};

use super::{Backup, Segment};
use crate::storage::snapshots::format::{CHUNK_HEAD_BYTES, END_BYTES, encode_chunk_head, encode_end};

/// Memory for the largest text, chunk and record, and for what serde reserves for a list.
const MOST_BYTES: usize = 8 << 20;

/// Guarantee B-5: a file is accepted as a whole or refused.
#[test]
fn files() {
    fuzz!("backup", |bytes| {
        for bytes in [bytes.to_vec(), repaired(bytes.to_vec())] {
            within_bytes(MOST_BYTES + 256 * bytes.len(), || {
                let is_whole = Backup::verify(&*bytes).is_ok();
                let Ok(read) = Backup::read(&*bytes) else { return };
                assert!(is_whole);
                let header = read.header().clone();
                let mut again = Vec::new();
                read.write(&mut again).expect("a Vec takes all");
                assert_eq!(Backup::read(&*again).expect("it was written now").header(), &header);
            });
        }
    });
}

#[test]
fn segments() {
    fuzz!("segment", |bytes| {
        for bytes in [bytes.to_vec(), repaired(bytes.to_vec())] {
            within_bytes(MOST_BYTES + 256 * bytes.len(), || {
                let Ok(read) = Segment::decode(&bytes) else { return };
                assert!(read.first() <= read.last());
                let _ = read.time_ms();
                let again = read.encode().expect("a Vec takes all");
                assert_eq!(Segment::decode(&again).expect("it was written now"), read);
            });
        }
    });
}

/// The same file with correct checksums wherever there could be one.
fn repaired(mut bytes: Vec<u8>) -> Vec<u8> {
    const START: usize = 24;
    if bytes.len() < START + END_BYTES {
        return bytes;
    }
    let u32_at = |bytes: &[u8], at: usize| {
        u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes")) as usize
    };
    let end = bytes.len() - END_BYTES;
    let text = u32_at(&bytes, 16);
    let Some(head) = bytes[..end].get(..START.saturating_add(text)) else { return bytes };
    let checksum = crc32c::crc32c_append(crc32c::crc32c(&head[..12]), &head[16..]);
    let mut at = head.len();
    let mut chunks = 0;
    let mut body_bytes = 0;
    bytes[12..16].copy_from_slice(&checksum.to_le_bytes());
    while at + CHUNK_HEAD_BYTES < end {
        let data = at + CHUNK_HEAD_BYTES;
        let length = u32_at(&bytes, at).clamp(1, end - data);
        let head = encode_chunk_head(chunks, &bytes[data..data + length]);
        bytes[at..data].copy_from_slice(&head);
        (at, chunks, body_bytes) = (data + length, chunks + 1, body_bytes + length as u64);
    }
    let last = encode_end(body_bytes, chunks, crc32c::crc32c(&bytes[..at]));
    bytes.truncate(at);
    bytes.extend_from_slice(&last);
    bytes
}
