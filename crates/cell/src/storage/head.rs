//! How all binary files begin: a magic number, the format version, a checksum, and then the fields of the format.

const CHECKSUM: std::ops::Range<usize> = 12..16;

pub(crate) fn encode(magic: &[u8; 8], version: u32, fields: &[&[u8]]) -> Vec<u8> {
    let mut head = [&magic[..], &version.to_le_bytes(), &[0; 4], &fields.concat()].concat();
    let checksum = checksum(&head);
    head[CHECKSUM].copy_from_slice(&checksum.to_le_bytes());
    head
}

/// Covers everything but the checksum itself.
pub(crate) fn checksum(head: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&head[..CHECKSUM.start]), &head[CHECKSUM.end..])
}

/// The format version, or `None` if the head does not match its checksum.
pub(crate) fn checked_version(head: &[u8]) -> Option<u32> {
    (u32_at(head, CHECKSUM.start) == checksum(head)).then(|| u32_at(head, 8))
}

pub(crate) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

pub(crate) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from(u32_at(bytes, at)) | u64::from(u32_at(bytes, at + 4)) << 32
}
