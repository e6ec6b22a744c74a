//! A difference that is too large for one request arrives in pieces, which the state keeps until the step.
//!
//! From cell version 6 on, the state moves the end of a piece to the end of an item. The values of the step are then slices of the
//! pieces, so that it needs its size in memory only once.

use std::hash::Hasher;

use bytes::Bytes;
use twox_hash::XxHash3_64;

use super::item::{Difference, Item, malformed};
use crate::cells::mirrors::Upstream;
use crate::command::MAX_CONTENTS_BYTES;
use crate::keyspace::MAX_LARGE_CALL_BYTES;
use crate::results::outcome::Refusal;
use crate::results::rejection::Rejection;
use crate::state::State;

/// The size of a piece as the leader sends it.
pub(super) const PIECE_BYTES: usize = MAX_CONTENTS_BYTES;
/// The same with the beginning of the largest item in front.
pub(crate) const MAX_PIECE_BYTES: usize = PIECE_BYTES + MAX_LARGE_CALL_BYTES;

impl State {
    pub(super) fn stage(&mut self, id: u64, index: u32, mut bytes: Bytes) -> Result<(), Rejection> {
        self.check_step_size(0, u64::from(index) * PIECE_BYTES as u64)?;
        if bytes.len() != PIECE_BYTES {
            return Err(Rejection::MirrorOvertaken);
        }
        if let Some(before) = index.checked_sub(1) {
            let previous = self.piece(id, before).ok_or(Rejection::MirrorOvertaken)?;
            if self.rules.limits_steps_by_memory() {
                let (whole, begun) = previous.split_at(whole_bytes(&previous, before == 0)?);
                if begun.len() + bytes.len() > MAX_PIECE_BYTES {
                    return Err(Rejection::MirrorOvertaken);
                }
                bytes = [begun, &bytes].concat().into();
                self.save_piece(id, before, Bytes::copy_from_slice(whole));
            }
        }
        self.save_piece(id, index, bytes);
        Ok(())
    }

    /// The checksum reveals pieces of another attempt.
    pub(super) fn assemble(
        &self,
        id: u64,
        pieces: u32,
        rest: Bytes,
        checksum: u64,
    ) -> Result<Difference, Rejection> {
        let pieces: Option<Vec<_>> =
            (0..pieces).map(|index| self.piece(id, index)).chain([Some(rest)]).collect();
        let pieces = pieces.ok_or(Rejection::MirrorOvertaken)?;
        let mut hasher = XxHash3_64::new();
        pieces.iter().for_each(|piece| hasher.write(piece));
        if hasher.finish() != checksum {
            return Err(Rejection::MirrorOvertaken);
        }
        let bytes = pieces.iter().map(Bytes::len).sum::<usize>() - upstream_of(&pieces[0])?.1;
        self.check_step_size(0, bytes as u64)?;
        Ok(decode(&pieces)?)
    }
}

/// The first piece begins with all of the upstream. Returns that, and its length.
fn upstream_of(first: &[u8]) -> Result<(Upstream, usize), Refusal> {
    let (upstream, items) = postcard::take_from_bytes(first).map_err(|_| malformed())?;
    Ok((upstream, first.len() - items.len()))
}

/// Where the last whole item of a piece ends.
fn whole_bytes(piece: &[u8], is_first: bool) -> Result<usize, Refusal> {
    let mut left = &piece[if is_first { upstream_of(piece)?.1 } else { 0 }..];
    while let Ok((_, rest)) = postcard::take_from_bytes::<Item>(left) {
        left = rest;
    }
    Ok(piece.len() - left.len())
}

/// The values of the last piece are copied, because most steps have no other, and a small value would keep all of it.
pub(super) fn decode(pieces: &[Bytes]) -> Result<Difference, Refusal> {
    let (upstream, mut skipped) = upstream_of(pieces.first().ok_or_else(malformed)?)?;
    let mut difference = Difference::new(Vec::new(), upstream);
    let mut begun = Vec::new();
    for (index, piece) in pieces.iter().enumerate() {
        let piece = piece.slice(std::mem::take(&mut skipped)..);
        if begun.is_empty() && index + 1 < pieces.len() {
            begun = piece[difference.add_whole_items(&piece, Some(&piece))?..].to_vec();
        } else {
            begun.extend_from_slice(&piece);
            begun.drain(..difference.add_whole_items(&begun, None)?);
        }
    }
    if begun.is_empty() { Ok(difference) } else { Err(malformed()) }
}
