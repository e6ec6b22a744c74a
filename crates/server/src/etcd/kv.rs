//! The service KV: reads, writes, transactions and compaction.

use std::sync::Arc;
use std::time::Duration;

use bramah_etcd::framing::{frame, put_prefix};
use bramah_etcd::pb::request_op::Request;
use bramah_etcd::pb::response_op::Response;
use bramah_etcd::{Code, Status, pb};
use bramah_machine::keyspace::{Applied, Found, Operation, Query, Step, Version};
use bytes::Bytes;
use futures_util::stream;
use prost::Message;
use prost::encoding::message;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep};

use super::caller::Caller;
use super::exchange::{Answer, CHUNK_BYTES};
use super::service::{Etcd, MAX_RESPONSE_BYTES};
use super::translate::{self, shown};

/// The number of the field `kvs` in the response to a read.
const KVS_FIELD: u32 = 2;

/// A longer reply to a write is encoded on another thread.
const SHORT_REPLY_BYTES: u64 = 2 << 20;

/// The size of the responses of a `RangeStream`.
const STREAMED_BYTES: u64 = 512 << 10;

/// How long a compaction may wait until its memory is free.
const SWEEP_LIMIT: Duration = Duration::from_secs(60);

impl Etcd {
    pub(super) async fn range(&self, caller: &Caller, request: pb::RangeRequest) -> Result<Answer, Status> {
        let (serializable, query) = (request.serializable, translate::query(request)?);
        let (versions, mut response) = self.find(caller, &query, serializable).await?;
        if let [] | [_] = versions[..] {
            response.kvs.extend(versions.iter().map(|version| shown(version, &query)));
            return Ok(Answer::of(&response));
        }
        let count = versions.len();
        let encode = move || encode_lazily(&response, versions, query);
        if count > 1_000 { Box::pin(self.long(encode)).await? } else { encode() }
    }

    pub(super) async fn range_stream(
        &self,
        caller: &Caller,
        request: pb::RangeRequest,
    ) -> Result<Answer, Status> {
        let (serializable, mut query) = (request.serializable, translate::query(request)?);
        if !query.is_in_key_order() && !query.limits_first {
            return Err(Status::of(Code::Unimplemented, "RangeStream does not support custom sort orders"));
        }
        if query.has_filter() {
            return Err(Status::of(Code::Unimplemented, "RangeStream does not support revision filters"));
        }
        query.sort_by = Default::default();
        let (versions, last) = self.find(caller, &query, serializable).await?;
        let (mut versions, mut last) = (versions.into_iter(), Some(last));
        let responses = std::iter::from_fn(move || {
            last.as_ref()?;
            let (mut kvs, mut bytes) = (Vec::new(), 0);
            while let Some(version) = (bytes < STREAMED_BYTES).then(|| versions.next()).flatten() {
                bytes += version.bytes();
                kvs.push(shown(&version, &query));
            }
            let response =
                pb::RangeResponse { kvs, ..last.take_if(|_| versions.len() == 0).unwrap_or_default() };
            Some(Ok(frame(&pb::RangeStreamResponse { range_response: Some(response) })))
        });
        Ok(Answer::Pieces(Box::pin(stream::iter(responses))))
    }

    /// The keys of a read, and its response without them.
    async fn find(
        &self,
        caller: &Caller,
        query: &Query,
        serializable: bool,
    ) -> Result<(Vec<Arc<Version>>, pb::RangeResponse), Status> {
        self.prepare_read(serializable).await?;
        let (Found { versions, more, count }, revision) = self.read(caller, query).await?;
        let header = Some(self.header(revision));
        Ok((versions, pb::RangeResponse { header, kvs: Vec::new(), more, count: count as i64 }))
    }

    /// A put or a deletion.
    pub(super) async fn step(&self, caller: &Caller, step: Step) -> Result<Answer, Status> {
        self.change_keys(caller, Operation::Step(step)).await
    }

    async fn change_keys(&self, caller: &Caller, operation: Operation) -> Result<Answer, Status> {
        self.write_delay.wait(&operation).await;
        self.answer(self.write(caller, operation).await?).await
    }

    pub(super) async fn txn(&self, caller: &Caller, request: pb::TxnRequest) -> Result<Answer, Status> {
        let serializable = request.success.iter().chain(&request.failure).all(|operation| {
            matches!(
                operation.request,
                Some(Request::RequestRange(pb::RangeRequest { serializable: true, .. }))
            )
        });
        // etcd reads a transaction with no operations locally, too, although its comparisons may then be stale.
        let serializable = serializable && !(request.success.is_empty() && request.failure.is_empty());
        let txn = translate::txn(request)?;
        if !txn.steps().all(|step| matches!(step, Step::Read(_))) {
            return self.change_keys(caller, Operation::Txn(txn)).await;
        }
        self.prepare_read(serializable).await?;
        let keyspace =
            self.look(caller, |keyspace, access| txn.permit(&access).map(|()| keyspace.clone()))?;
        let is_long = txn.compares_ranges();
        let read = move || keyspace.read_txn(txn);
        self.answer(if is_long { Box::pin(self.long(read)).await? } else { read() }?).await
    }

    async fn answer(&self, applied: Applied) -> Result<Answer, Status> {
        let (is_long, header) = (applied.reply.is_long(SHORT_REPLY_BYTES), self.header(0));
        let memory = is_long.then(|| Arc::clone(&self.unsent));
        let encode = move || match translate::response(applied, header)? {
            Response::ResponseRange(response) => bounded(&response, memory),
            Response::ResponsePut(response) => bounded(&response, memory),
            Response::ResponseDeleteRange(response) => bounded(&response, memory),
            Response::ResponseTxn(response) => bounded(&response, memory),
        };
        match is_long {
            // A write was done by now, which only this error allows for.
            true => Box::pin(self.long(encode)).await.map_err(|_| Status::TIMED_OUT)?,
            false => encode(),
        }
    }

    pub(super) async fn compact(
        &self,
        caller: &Caller,
        request: pb::CompactionRequest,
    ) -> Result<pb::Done, Status> {
        let response = self.write_plain(caller, Operation::Compact(request.revision)).await?;
        let deadline = Instant::now() + SWEEP_LIMIT;
        while request.physical && self.front.cell.read(|state| state.keyspace().store().needs_sweeping()) {
            if Instant::now() > deadline {
                return Err(Status::TIMED_OUT);
            }
            sleep(Duration::from_millis(20)).await;
        }
        Ok(response)
    }
}

fn check_length(length: usize) -> Result<(), Status> {
    if length > MAX_RESPONSE_BYTES { Err(translate::REPLY_TOO_LARGE) } else { Ok(()) }
}

/// Encodes a response, which takes its length from `memory` until it is sent.
fn bounded(response: &impl Message, memory: Option<Arc<Semaphore>>) -> Result<Answer, Status> {
    struct Counted {
        bytes: Bytes,
        _taken: OwnedSemaphorePermit,
    }
    impl AsRef<[u8]> for Counted {
        fn as_ref(&self) -> &[u8] {
            &self.bytes
        }
    }
    let Some(memory) = memory else { return Ok(Answer::of(response)) };
    let length = u32::try_from(response.encoded_len()).unwrap_or(u32::MAX);
    let taken = memory.try_acquire_many_owned(length).map_err(|_| translate::REPLY_TOO_LARGE)?;
    Ok(Answer::One(Bytes::from_owner(Counted { bytes: frame(response), _taken: taken })))
}

/// Encodes the keys of a response only as its client takes them, so that a large one needs little memory.
fn encode_lazily(
    response: &pb::RangeResponse,
    versions: Vec<Arc<Version>>,
    query: Query,
) -> Result<Answer, Status> {
    let lengths = versions.iter().map(|version| message::encoded_len(KVS_FIELD, &shown(version, &query)));
    let length = response.encoded_len() + lengths.sum::<usize>();
    check_length(length)?;
    let (mut piece, mut versions) = (Vec::with_capacity(length.min(CHUNK_BYTES) + 8), versions.into_iter());
    put_prefix(length, &mut piece);
    response.encode_raw(&mut piece);
    let pieces = std::iter::from_fn(move || {
        while let Some(version) = (piece.len() < CHUNK_BYTES).then(|| versions.next()).flatten() {
            message::encode(KVS_FIELD, &shown(&version, &query), &mut piece);
        }
        (!piece.is_empty()).then(|| Ok(Bytes::from(std::mem::take(&mut piece))))
    });
    Ok(Answer::Pieces(Box::pin(stream::iter(pieces))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_responses_share_their_memory_until_they_are_sent() {
        let (memory, response) = (Arc::new(Semaphore::new(150)), pb::Name { name: "n".repeat(100) });
        let encode = || bounded(&response, Some(Arc::clone(&memory)));
        let first = encode();
        assert_eq!((first.is_ok(), encode().err()), (true, Some(translate::REPLY_TOO_LARGE)));
        drop(first);
        assert!(encode().is_ok());
    }
}
