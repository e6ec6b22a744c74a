//! Encoded responses that share large values with the keyspace, so that a thousand readers of one value need no copies.

use std::collections::VecDeque;

use bramah_etcd::pb;
use bytes::Bytes;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, message};

use crate::messages::exchange::CHUNK_BYTES;

/// A longer value is not copied.
pub(crate) const COPIED_BYTES: usize = 16 << 10;

const VALUE_FIELD: u32 = 5;

/// Bytes that wait to be sent.
#[derive(Default)]
pub(crate) struct Pieces {
    closed: VecDeque<Bytes>,
    /// How many bytes of these were copied.
    copied: usize,
    /// The end, to which more can be appended.
    pub(crate) open: Vec<u8>,
}

impl Pieces {
    /// Whether there is enough to send.
    pub(crate) fn is_full(&self) -> bool {
        !self.closed.is_empty() || self.open.len() >= CHUNK_BYTES
    }

    /// At least the memory that only these pieces keep.
    pub(crate) fn own_bytes(&self) -> usize {
        self.copied + self.open.len()
    }

    /// Appends the tag and the length of a field whose contents follow.
    pub(crate) fn put_head(&mut self, field: u32, length: usize) {
        encode_key(field, WireType::LengthDelimited, &mut self.open);
        encode_varint(length as u64, &mut self.open);
    }

    /// Appends a field with a key and its value.
    pub(crate) fn put_key(&mut self, field: u32, mut key: pb::KeyValue) {
        if key.value.len() <= COPIED_BYTES {
            return message::encode(field, &key, &mut self.open);
        }
        self.put_head(field, key.encoded_len());
        let value = std::mem::take(&mut key.value);
        key.encode_raw(&mut self.open);
        self.put_head(VALUE_FIELD, value.len());
        self.copied += self.open.len();
        self.closed.extend([std::mem::take(&mut self.open).into(), value]);
    }

    /// The next bytes, or `None` if nothing waits.
    pub(crate) fn pop(&mut self) -> Option<Bytes> {
        match self.closed.front_mut() {
            Some(first) if first.len() > CHUNK_BYTES => Some(first.split_to(CHUNK_BYTES)),
            Some(_) => self.closed.pop_front(),
            None => {
                self.copied = 0;
                (!self.open.is_empty()).then(|| std::mem::take(&mut self.open).into())
            }
        }
    }
}
