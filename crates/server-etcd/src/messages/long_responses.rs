//! Encodes the keys of a long response only as its client takes them, so that it needs little memory.

use std::collections::VecDeque;

use bramah_cell::ViewPermit;
use bramah_etcd::framing::put_prefix;
use bramah_etcd::pb::response_op::Response;
use bramah_etcd::{Status, pb};
use bramah_machine::keyspace::Error;
use bramah_server_front::admission::Share;
use bramah_server_front::etcd::REPLY_TOO_LARGE;
use bytes::Bytes;
use futures_util::stream;
use prost::Message;
use prost::encoding::{encoded_len_varint, key_len, message};

use crate::messages::exchange::{Answer, CHUNK_BYTES};
use crate::messages::pieces::Pieces;

/// Maximum size of a response in gRPC.
const MAX_RESPONSE_BYTES: usize = i32::MAX as usize;

/// The numbers of the fields with keys, and of that with the responses within a transaction.
pub(crate) const KVS_FIELD: u32 = 2;
const PREV_KV_FIELD: u32 = 2;
const PREV_KVS_FIELD: u32 = 3;
const RESPONSES_FIELD: u32 = 3;

enum Part {
    Encoded(Vec<u8>),
    Head { field: u32, length: usize },
    Keys(u32, Box<dyn Iterator<Item = Result<pb::KeyValue, Error>> + Send>),
}

/// A response that is not encoded yet.
pub(crate) struct LongResponse {
    parts: VecDeque<Part>,
    length: usize,
    /// The memory that the parts keep.
    bytes: usize,
}

impl LongResponse {
    /// A response whose `keys` follow its other fields. They take `length` bytes there.
    pub(crate) fn new(
        others: &impl Message,
        field: u32,
        keys: impl Iterator<Item = Result<pb::KeyValue, Error>> + Send + 'static,
        length: usize,
    ) -> Self {
        let parts = [Part::Encoded(others.encode_to_vec()), Part::Keys(field, Box::new(keys))];
        Self { bytes: 2 * size_of_val(&parts), parts: parts.into(), length: others.encoded_len() + length }
    }

    fn with_keys(field: u32, keys: Vec<pb::KeyValue>, others: &impl Message) -> Self {
        let length = message::encoded_len_repeated(field, &keys);
        let bytes = size_of_val(&keys[..]);
        let response = Self::new(others, field, keys.into_iter().map(Ok), length);
        Self { bytes: response.bytes + bytes, ..response }
    }

    /// The response to a write or a transaction, and the number of its field within a transaction.
    pub(crate) fn of(response: Response) -> (Self, u32) {
        use std::mem::take;
        match response {
            Response::ResponseRange(mut range) => {
                (Self::with_keys(KVS_FIELD, take(&mut range.kvs), &range), 1)
            }
            Response::ResponsePut(mut put) => {
                (Self::with_keys(PREV_KV_FIELD, Vec::from_iter(put.prev_kv.take()), &put), 2)
            }
            Response::ResponseDeleteRange(mut deleted) => {
                (Self::with_keys(PREV_KVS_FIELD, take(&mut deleted.prev_kvs), &deleted), 3)
            }
            Response::ResponseTxn(mut txn) => {
                let responses =
                    take(&mut txn.responses).into_iter().filter_map(|operation| operation.response);
                let mut whole = Self::with_keys(RESPONSES_FIELD, Vec::new(), &txn);
                for (inner, field) in responses.map(Self::of) {
                    let inner = inner.within(field).within(RESPONSES_FIELD);
                    whole.parts.extend(inner.parts);
                    whole.length += inner.length;
                    whole.bytes += inner.bytes;
                }
                (whole, 4)
            }
        }
    }

    fn within(mut self, field: u32) -> Self {
        self.parts.push_front(Part::Head { field, length: self.length });
        self.length += key_len(field) + encoded_len_varint(self.length as u64);
        self
    }

    pub(crate) fn into_answer(self, memory: &Share, permit: ViewPermit) -> Result<Answer, Status> {
        let Self { mut parts, length, bytes } = self;
        let charge =
            memory.take(bytes).ok().filter(|_| length <= MAX_RESPONSE_BYTES).ok_or(REPLY_TOO_LARGE)?;
        let mut pieces = Pieces::default();
        put_prefix(length, &mut pieces.open);
        // The port takes the first piece at once, and the others only while the connection has room.
        let first = (length > CHUNK_BYTES).then(|| pieces.pop()).flatten();
        let mut last_bytes = 0;
        let rest = std::iter::from_fn(move || {
            let _until_the_end = &charge;
            if last_bytes > CHUNK_BYTES && !pieces.is_full() {
                // Growing in steps would copy each byte once more.
                pieces.open.reserve(last_bytes + last_bytes / 8);
            }
            let piece = next_piece(&mut parts, &mut pieces).transpose()?;
            Some(piece.inspect(|piece| last_bytes = piece.len()))
        });
        Ok(match first {
            Some(first) => Answer::of_view(std::iter::once(Ok(first)).chain(rest), permit),
            None => Answer::Pieces(Box::pin(stream::iter(rest))),
        })
    }
}

fn next_piece(parts: &mut VecDeque<Part>, pieces: &mut Pieces) -> Result<Option<Bytes>, Status> {
    while let Some(part) = parts.front_mut().filter(|_| !pieces.is_full()) {
        match part {
            Part::Encoded(bytes) => pieces.open.append(bytes),
            Part::Head { field, length } => pieces.put_head(*field, *length),
            Part::Keys(field, keys) => {
                if let Some(key) = keys.next() {
                    pieces.put_key(*field, key?);
                    continue;
                }
            }
        }
        parts.pop_front();
    }
    Ok(pieces.pop())
}

#[cfg(test)]
mod tests {
    use bramah_etcd::framing::{Deframer, decode};
    use bramah_server_front::admission::Budget;
    use futures_util::TryStreamExt;

    use super::*;

    #[tokio::test]
    async fn a_transaction_is_the_same_in_pieces_and_needs_little_memory() {
        let key = |bytes| pb::KeyValue {
            key: "k".into(),
            value: vec![7; bytes].into(),
            lease: 5,
            ..Default::default()
        };
        let txn = |responses: Vec<Response>| pb::TxnResponse {
            succeeded: true,
            responses: responses.into_iter().map(|it| pb::ResponseOp { response: Some(it) }).collect(),
            ..Default::default()
        };
        let range = pb::RangeResponse {
            kvs: [0, 1 << 20, 9, 20_000].map(key).into(),
            count: 4,
            ..Default::default()
        };
        let deleted = pb::DeleteRangeResponse { deleted: 99, prev_kvs: vec![key(1_000); 99], header: None };
        let put = pb::PutResponse { header: None, prev_kv: Some(key(70_000)) };
        let inner =
            txn(vec![Response::ResponseDeleteRange(deleted), Response::ResponsePut(Default::default())]);
        let whole = txn(vec![
            Response::ResponseRange(range),
            Response::ResponseTxn(inner),
            Response::ResponsePut(put),
        ]);

        let (response, _) = LongResponse::of(Response::ResponseTxn(whole.clone()));
        let Ok(Answer::Pieces(pieces)) =
            response.into_answer(&Budget::new(64 << 10).share(), ViewPermit::default())
        else {
            panic!()
        };
        let mut deframer = Deframer::new(usize::MAX);
        for piece in pieces.try_collect::<Vec<_>>().await.unwrap() {
            assert!(piece.len() < 2 * CHUNK_BYTES);
            deframer.push(piece);
        }
        assert_eq!(decode(deframer.pop().unwrap().unwrap()), Ok(whole));
        assert_eq!(deframer.buffered(), 0);
    }
}
