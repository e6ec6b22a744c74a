//! A record of a segment: a header of 56 bytes, then the payload, padded to 8 bytes.
//!
//! `docs/formats.md` shows the layout. The checksum starts from the writer's identity (cell, replica,
//! segment), so that leftovers from an earlier use of a recycled file are never taken for records of this
//! one.

use bramah_machine::planted::{self, Bug};
use bytes::Bytes;
use openraft::EntryPayload;
use openraft::type_config::alias::{CommittedLeaderIdOf, EntryOf, LogIdOf};

use super::{Identity, LogError};
use crate::consensus::{EncodedBatch, TypeConfig};
use crate::storage::head::{u32_at, u64_at};

pub(crate) type Entry = EntryOf<TypeConfig>;
pub(crate) type LogId = LogIdOf<TypeConfig>;

/// The size of a record's header.
pub(super) const HEADER_BYTES: usize = 56;
/// Records begin at multiples of this.
pub(super) const ALIGNMENT: usize = 8;
/// The offset in a header of the lower half of the segment's number.
pub(super) const SEGMENT_FIELD: usize = 8;
/// The longest payload. Without a limit, a damaged length could request any amount of memory.
pub(super) const MAX_PAYLOAD_BYTES: usize = 256 << 20;

/// Longer records are not checked for a single inverted bit: for `n` bits, a torn record looks like one by
/// chance in `n` of 2^32 cases.
const MAX_MENDABLE_BYTES: usize = 64 << 10;

/// The offset of the checksum in a header.
const CHECKSUM_FIELD: usize = 4;
/// The unit that a disk writes completely or not at all.
const SECTOR_BYTES: usize = 512;

/// The polynomial of CRC-32C with its bits reversed.
const POLYNOMIAL: u32 = 0x82F6_3B78;

/// No index, sequence number or generation reaches this while a cell exists, so adding to one can't overflow.
pub(super) const MAX_COUNT: u64 = u64::MAX / 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Kind {
    /// An entry without contents, which a new leader writes first.
    Blank = 1,
    /// An entry with a batch, stored as it was received.
    Normal = 2,
    /// An entry with a new membership, encoded with postcard.
    Membership = 3,
    /// The entries from `index` on were removed.
    Truncate = 4,
    /// The entries up to the log id were removed.
    Purge = 5,
    /// Records that the segment is on disk up to `durable`. Its log id is that of the last entry, or zeros.
    Mark = 6,
    /// The last record of a segment.
    Seal = 7,
}

impl Kind {
    fn from_byte(byte: u8) -> Option<Self> {
        [Kind::Blank, Kind::Normal, Kind::Membership, Kind::Truncate, Kind::Purge, Kind::Mark, Kind::Seal]
            .into_iter()
            .find(|kind| *kind as u8 == byte)
    }

    pub(super) fn is_entry(self) -> bool {
        matches!(self, Kind::Blank | Kind::Normal | Kind::Membership)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    /// The size of the payload without padding.
    pub(super) length: u32,
    pub(super) kind: Kind,
    pub(super) log_id: LogId,
    /// The newest index that was known to be committed when the record was written, plus one. 0 means none.
    pub(super) committed: u64,
    /// The segment had been synced up to this offset before the record was written.
    pub(super) durable: u32,
}

pub(super) fn leader_id(term: u64, node_id: u64) -> CommittedLeaderIdOf<TypeConfig> {
    CommittedLeaderIdOf::<TypeConfig> { term, node_id }
}

/// For records that have an index but belong to no leader.
pub(super) fn index_only(index: u64) -> LogId {
    LogId { leader_id: leader_id(0, 0), index }
}

/// The writer of a segment. Every checksum in the segment starts from it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seed {
    checksum: u32,
    segment: u32,
}

impl Seed {
    pub(super) fn new(identity: Identity, sequence: u64) -> Self {
        let checksum = crc32c::crc32c(&identity.cell_id.to_le_bytes());
        let checksum = crc32c::crc32c_append(checksum, &identity.replica.to_le_bytes());
        let checksum = crc32c::crc32c_append(checksum, &sequence.to_le_bytes());
        Self { checksum, segment: sequence as u32 }
    }

    pub(super) fn segment(self) -> u32 {
        self.segment
    }

    fn checksum(self, header: &[u8], payload: &[u8]) -> u32 {
        let checksum = crc32c::crc32c_append(self.checksum, &header[..4]);
        let checksum = crc32c::crc32c_append(checksum, &header[8..HEADER_BYTES]);
        crc32c::crc32c_append(checksum, payload)
    }
}

/// How many bytes a record with a payload of this length takes.
pub(super) fn record_bytes(payload: usize) -> usize {
    HEADER_BYTES + payload.next_multiple_of(ALIGNMENT)
}

/// Appends a record. `header.length` is set to the payload's length.
pub(super) fn encode(buffer: &mut Vec<u8>, seed: Seed, header: Header, payload: &[u8]) {
    let mut bytes = [0_u8; HEADER_BYTES];
    bytes[..4].copy_from_slice(&(payload.len() as u32).to_le_bytes());
    bytes[SEGMENT_FIELD..12].copy_from_slice(&seed.segment.to_le_bytes());
    bytes[12] = header.kind as u8;
    bytes[16..24].copy_from_slice(&header.log_id.index.to_le_bytes());
    bytes[24..32].copy_from_slice(&header.log_id.leader_id.term.to_le_bytes());
    bytes[32..40].copy_from_slice(&header.log_id.leader_id.node_id.to_le_bytes());
    bytes[40..48].copy_from_slice(&header.committed.to_le_bytes());
    bytes[48..52].copy_from_slice(&header.durable.to_le_bytes());
    let checksum = seed.checksum(&bytes, payload);
    bytes[4..8].copy_from_slice(&checksum.to_le_bytes());
    buffer.extend_from_slice(&bytes);
    buffer.extend_from_slice(payload);
    buffer.resize(buffer.len().next_multiple_of(ALIGNMENT), 0);
}

/// Reads a header if the bytes look like one of this segment. [`verify`] decides whether it is one.
pub(super) fn parse(seed: Seed, bytes: &[u8; HEADER_BYTES]) -> Option<Header> {
    let length = u32_at(bytes, 0);
    let index = u64_at(bytes, 16);
    let committed = u64_at(bytes, 40);
    if u32_at(bytes, SEGMENT_FIELD) != seed.segment || length as usize > MAX_PAYLOAD_BYTES {
        return None;
    }
    if index.max(committed) > MAX_COUNT {
        return None;
    }
    let log_id = LogId { leader_id: leader_id(u64_at(bytes, 24), u64_at(bytes, 32)), index };
    Some(Header { length, kind: Kind::from_byte(bytes[12])?, log_id, committed, durable: u32_at(bytes, 48) })
}

/// Whether a record is complete and belongs to this segment.
pub(super) fn verify(seed: Seed, header: &[u8; HEADER_BYTES], payload: &[u8]) -> bool {
    u32_at(header, CHECKSUM_FIELD) == seed.checksum(header, payload) || planted::is(Bug::ChecksumIgnored)
}

/// Whether inverting one bit would make a record valid that is not. `payload` returns that many bytes after
/// the header, if there are so many.
///
/// Two other cases look the same and are not inverted bits: a sector that was never written, in which the
/// record would have had only one bit set, and the end of a record whose write was interrupted. `offset` is
/// where the record begins.
pub(super) fn is_one_bit_off(
    seed: Seed,
    offset: u64,
    header: &[u8; HEADER_BYTES],
    mut payload: impl FnMut(usize) -> Result<Option<Vec<u8>>, LogError>,
) -> Result<bool, LogError> {
    let mut read = |header: &Header| match header.length as usize {
        length if length > MAX_MENDABLE_BYTES => Ok(None),
        length => payload(length),
    };
    let as_it_is = parse(seed, header);
    if let Some(found) = &as_it_is
        && let Some(payload) = read(found)?
    {
        let off = u32_at(header, CHECKSUM_FIELD) ^ seed.checksum(header, &payload);
        let turned = match off.is_power_of_two() {
            true => Some(CHECKSUM_FIELD + off.trailing_zeros() as usize / 8),
            // The checksum covers the record without the checksum itself.
            false => turned_byte(off, HEADER_BYTES - 4 + payload.len())
                .map(|byte| if byte < CHECKSUM_FIELD { byte } else { byte + 4 }),
        };
        if let Some(byte) = turned {
            return Ok(!is_empty_around(offset, &[header, &payload[..]].concat(), byte));
        }
    }
    // The bit may be part of the record's length, or of what marks it as a header.
    for bit in 0..HEADER_BYTES * 8 {
        let mut other = *header;
        other[bit / 8] ^= 1 << (bit % 8);
        let parsed =
            parse(seed, &other).filter(|parsed| as_it_is.is_none_or(|was| was.length != parsed.length));
        if let Some(parsed) = parsed
            && let Some(payload) = read(&parsed)?
            && verify(seed, &other, &payload)
        {
            return Ok(!is_empty_around(offset, &[header, &payload[..]].concat(), bit / 8));
        }
    }
    Ok(false)
}

/// Returns which of the last `bytes` that the checksum covers has a single inverted bit, if the CRC-32C
/// differs by `off`. A CRC is linear, so an inverted bit changes it by a value that depends only on the bit's
/// distance from the end.
fn turned_byte(off: u32, bytes: usize) -> Option<usize> {
    let step = |sum: u32| (sum >> 1) ^ if sum & 1 == 1 { POLYNOMIAL } else { 0 };
    let mut sums = std::iter::successors(Some(POLYNOMIAL), |sum| Some(step(*sum))).take(bytes * 8);
    sums.position(|sum| sum == off).map(|from_end| bytes - 1 - from_end / 8)
}

/// Whether the part of the record in the same sector as its byte `byte` is all zeros, or everything from that
/// byte on is.
fn is_empty_around(offset: u64, record: &[u8], byte: usize) -> bool {
    let sector = (offset as usize + byte) / SECTOR_BYTES * SECTOR_BYTES;
    let begin = sector.saturating_sub(offset as usize);
    let end = (sector + SECTOR_BYTES).saturating_sub(offset as usize).min(record.len());
    let is_empty = |bytes: &[u8]| bytes.iter().all(|byte| *byte == 0);
    is_empty(&record[begin..end]) || is_empty(&record[byte..])
}

/// An entry's payload as it is stored. A batch is not copied.
pub(super) fn encode_payload(entry: &Entry) -> Result<(Kind, Bytes), postcard::Error> {
    Ok(match &entry.payload {
        EntryPayload::Blank => (Kind::Blank, Bytes::new()),
        EntryPayload::Normal(batch) => (Kind::Normal, batch.0.clone()),
        EntryPayload::Membership(membership) => (Kind::Membership, postcard::to_stdvec(membership)?.into()),
    })
}

/// The entry in a record that was verified.
pub(super) fn decode_entry(header: &Header, payload: Bytes) -> Result<Entry, String> {
    let payload = match header.kind {
        Kind::Blank => EntryPayload::Blank,
        Kind::Normal => EntryPayload::Normal(EncodedBatch(payload)),
        Kind::Membership => EntryPayload::Membership(
            postcard::from_bytes(&payload)
                .map_err(|error| format!("a membership entry that cannot be decoded: {error}"))?,
        ),
        other => return Err(format!("a record of kind {other:?} where an entry was expected")),
    };
    Ok(Entry { log_id: header.log_id, payload })
}

/// Roughly how much space an entry takes on disk and in memory. The same entry always has the same weight.
pub(crate) fn weight(entry: &Entry) -> u64 {
    let payload = match &entry.payload {
        EntryPayload::Blank => 0,
        EntryPayload::Normal(batch) => batch.0.len(),
        EntryPayload::Membership(_) => 128,
    };
    record_bytes(payload) as u64
}
