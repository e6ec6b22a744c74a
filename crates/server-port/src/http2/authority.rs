//! Lets gRPC clients through whose `:authority` is no host, as with etcd's Go client before 3.5.1.
//!
//! The HTTP/2 library resets such calls, and has no option against it. So the field is replaced before the library sees it.
//! A client sends the same authority with each call. If its first one is valid, the rest of its bytes pass unseen.

use bytes::{Buf, BufMut, BytesMut};

use super::HTTP2_BEGINNING;
use super::hpack::with_valid_authority;

pub(super) const FRAME_HEAD_BYTES: usize = 9;

/// No client may send a longer frame.
const MAX_FRAME_BYTES: usize = 16 << 10;

const HEADERS: u8 = 1;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;

/// Transforms the bytes of a connection.
#[derive(Default)]
pub(super) struct AuthorityFilter {
    /// The beginning of the preface or of a frame.
    partial: BytesMut,
    pub(super) output: BytesMut,
    has_preface: bool,
    has_replaced: bool,
    is_off: bool,
}

pub(super) fn payload_length(head: &[u8]) -> usize {
    u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize
}

impl AuthorityFilter {
    /// Whether the remaining bytes need no filter.
    pub(super) fn is_done(&self) -> bool {
        self.is_off && self.output.is_empty()
    }

    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.partial.extend_from_slice(bytes);
        if !self.has_preface {
            self.has_preface = self.partial.starts_with(HTTP2_BEGINNING);
            self.is_off = !self.has_preface && !HTTP2_BEGINNING.starts_with(&self.partial);
            if self.has_preface {
                self.pass(HTTP2_BEGINNING.len());
            }
        }
        while self.has_preface && !self.is_off && self.partial.len() >= FRAME_HEAD_BYTES {
            match payload_length(&self.partial) {
                length if length > MAX_FRAME_BYTES => self.is_off = true,
                length if self.partial.len() < FRAME_HEAD_BYTES + length => break,
                length if self.partial[3] == HEADERS => self.pass_headers(FRAME_HEAD_BYTES + length),
                length => self.pass(FRAME_HEAD_BYTES + length),
            }
        }
        if self.is_off {
            self.pass(self.partial.len());
        }
    }

    fn pass(&mut self, bytes: usize) {
        self.output.extend_from_slice(&self.partial[..bytes]);
        self.partial.advance(bytes);
    }

    fn pass_headers(&mut self, end: usize) {
        let flags = self.partial[4];
        let start =
            FRAME_HEAD_BYTES + usize::from(flags & PADDED != 0) + if flags & PRIORITY != 0 { 5 } else { 0 };
        let Some(block) = self.partial.get(start..end).and_then(with_valid_authority) else {
            self.is_off = !self.has_replaced;
            return self.pass(end);
        };
        self.has_replaced = true;
        self.output.put_uint((start - FRAME_HEAD_BYTES + block.len()) as u64, 3);
        self.output.extend_from_slice(&self.partial[3..start]);
        self.output.extend_from_slice(&block);
        self.partial.advance(end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filtered(input: &[u8], piece: usize) -> (Vec<u8>, bool) {
        let mut filter = AuthorityFilter::default();
        input.chunks(piece).for_each(|piece| filter.push(piece));
        (filter.output.to_vec(), filter.is_off)
    }

    #[test]
    fn only_a_client_with_an_invalid_authority_stays_filtered() {
        let frame =
            |kind, payload: &[u8]| [&[0, 0, payload.len() as u8, kind, 4, 0, 0, 0, 1], payload].concat();
        let client = |block: &[u8]| {
            [HTTP2_BEGINNING, &frame(4, b""), &frame(1, block), &frame(0, b"\x41\x01/"), &frame(1, block)]
                .concat()
        };
        for piece in [1, 7, 1_000] {
            assert_eq!(filtered(&client(b"\x83\x41\x82\xff\xaf"), piece), (client(b"\x83\x41\x01x"), false));
            for plain in [client(b"\x83\x41\x01a"), b"PUT / HTTP/1.1\r\n\r\n".to_vec()] {
                assert_eq!(filtered(&plain, piece), (plain, true));
            }
        }
    }
}
