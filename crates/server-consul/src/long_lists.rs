//! Lists that may be longer than the memory for clients. They are written in pieces, from one view of the state.

use std::cell::Cell;
use std::hash::Hasher;
use std::sync::Arc;

use bramah_consul::answer::{Answer, JSON, LongBody, Pieces};
use bramah_consul::problem::{Result, unavailable};
use bramah_server_front::admission::Revocable;
use bytes::Bytes;
use serde::Serialize;
use twox_hash::XxHash3_64;

use crate::blocking::Scene;

/// A list up to this size is written once, and equal queries share it.
const KEPT_BYTES: usize = 8 << 20;
/// A piece ends after this many bytes, or rows. Rows that the caller may not read add no bytes.
const PIECE_BYTES: usize = 64 << 10;
const PIECE_ROWS: usize = 512;

/// Goes through the rows after [`List::after`] until [`List::is_full_after`] says to stop, and returns whether it has.
pub(crate) type Continue = fn(Scene<'_>, &mut List) -> bool;

#[derive(Default)]
pub(crate) struct List {
    /// The name of the last row in the previous piece.
    pub(crate) after: Option<Arc<str>>,
    piece: Vec<u8>,
    rows: usize,
    has_items: bool,
    is_complete: bool,
}

impl List {
    pub(crate) fn push(&mut self, item: impl Serialize) {
        self.piece.push(if std::mem::replace(&mut self.has_items, true) { b',' } else { b'[' });
        serde_json::to_writer(&mut self.piece, &item).expect("all keys are texts");
    }

    pub(crate) fn is_full_after(&mut self, row: &Arc<str>) -> bool {
        self.rows += 1;
        let is_full = self.piece.len() >= PIECE_BYTES || self.rows >= PIECE_ROWS;
        if is_full {
            self.after = Some(Arc::clone(row));
        }
        is_full
    }

    fn next_piece(&mut self, scene: Scene<'_>, write: Continue) -> Option<Vec<u8>> {
        if self.is_complete {
            return None;
        }
        self.rows = 0;
        self.is_complete = !write(scene, self);
        if self.is_complete {
            self.piece.extend(if self.has_items { &b"]"[..] } else { b"[]" });
        }
        Some(std::mem::take(&mut self.piece))
    }
}

impl Scene<'_> {
    /// A list that is too long to keep is written twice: now for its length and its digest, and again while it is sent.
    pub(crate) fn long_list(self, write: Continue) -> Answer {
        let mut list = List::default();
        let mut body = list.next_piece(self, write).unwrap_or_default();
        let is_one_piece = list.is_complete && body.len() <= PIECE_BYTES;
        while body.len() <= KEPT_BYTES
            && let Some(piece) = list.next_piece(self, write)
        {
            body.extend(piece);
        }
        if is_one_piece || (list.is_complete && self.call.check_room(body.len() as u64).is_ok()) {
            return Answer { media_type: Some(JSON), body: body.into(), ..Answer::default() };
        }
        let mut length = 0;
        let mut digest = XxHash3_64::new();
        for piece in std::iter::once(body).chain(std::iter::from_fn(|| list.next_piece(self, write))) {
            length += piece.len();
            digest.write(&piece);
        }
        // A replica that runs short of memory takes the view back, and so breaks the response off.
        let view = (Arc::clone(self.call), self.rights.state.clone(), self.catalog.clone());
        let view = Arc::new(Revocable::new(view, self.call.consul.front.cell.view_permit()));
        let pieces = move || -> Pieces {
            let view = Arc::clone(&view);
            let mut list = List::default();
            Box::new(std::iter::from_fn(move || {
                let piece = view.with(|(call, state, catalog)| -> Result<_> {
                    Ok(list.next_piece(call.scene(state, catalog, &Cell::default())?, write).map(Bytes::from))
                });
                piece.unwrap_or_else(|revoked| Err(unavailable(revoked))).transpose()
            }))
        };
        let long_body = Some(LongBody { length, digest: digest.finish(), pieces: Arc::new(pieces) });
        Answer { media_type: Some(JSON), long_body, ..Answer::default() }
    }
}
