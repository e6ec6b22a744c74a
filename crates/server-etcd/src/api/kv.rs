//! The service KV: reads, writes, transactions and compaction.

use std::sync::Arc;
use std::time::Duration;

use bramah_cell::Cell;
use bramah_cell::internal::until_state;
use bramah_etcd::framing::frame;
use bramah_etcd::pb::request_op::Request;
use bramah_etcd::pb::response_op::Response;
use bramah_etcd::{Code, Status, pb};
use bramah_machine::internal::moving::InCharge;
use bramah_machine::keyspace::{Applied, Found, Operation, Query, Step, Version};
use bramah_server_front::admission::Share;
use prost::encoding::message;
use tokio::time::timeout;

use crate::messages::exchange::{Answer, CHUNK_BYTES};
use crate::messages::listed::Listed;
use crate::messages::long_responses::{KVS_FIELD, LongResponse};
use crate::messages::translate::{self, shown};
use crate::service::Handler;

/// A longer reply to a write is prepared on another thread.
const SHORT_REPLY_BYTES: u64 = 2 << 20;

/// The size of the responses of a `RangeStream`.
const STREAMED_BYTES: u64 = 512 << 10;

/// How long a compaction may wait until its memory is free.
const SWEEP_LIMIT: Duration = Duration::from_secs(60);

impl Handler {
    pub(crate) async fn range(&self, request: pb::RangeRequest) -> Result<Answer, Status> {
        let serializable = request.serializable;
        let query = translate::query(request)?;
        let is_at_etcd = self.etcd.in_charge() == InCharge::Etcd;
        if is_at_etcd && let Some(response) = Box::pin(self.range_at_etcd(&query)).await? {
            let memory = &self.caller.memory;
            let permit = self.cell().view_permit();
            return LongResponse::of(Response::ResponseRange(response)).0.into_answer(memory, permit);
        }
        // The copy of etcd may lack a write that was just acknowledged here.
        self.find(query, serializable && !is_at_etcd, whole_range).await
    }

    pub(crate) async fn range_stream(&self, request: pb::RangeRequest) -> Result<Answer, Status> {
        let serializable = request.serializable;
        let query = translate::query(request)?;
        if !query.is_in_key_order() && !query.limits_first {
            return Err(Status::of(Code::Unimplemented, "RangeStream does not support custom sort orders"));
        }
        if query.has_filter() {
            return Err(Status::of(Code::Unimplemented, "RangeStream does not support revision filters"));
        }
        self.find(query, serializable, streamed_range).await
    }

    async fn find(
        &self,
        query: Query,
        serializable: bool,
        answer: fn(RangeResult, Cell, &Share) -> Result<Answer, Status>,
    ) -> Result<Answer, Status> {
        self.etcd.prepare_read(serializable).await?;
        if serializable {
            self.permit(|access| access.permit_read(&query.range)).await?;
        }
        let header = self.etcd.header(0);
        let memory = self.caller.memory.clone();
        let cell = self.cell().clone();
        let finish = move |Found { versions, more, count }, revision, query| {
            let header = Some(pb::Header { revision, ..header });
            let rest = pb::RangeResponse { header, kvs: Vec::new(), more, count: count as i64 };
            answer(RangeResult { query, versions, revision, rest }, cell, &memory)
        };
        self.read_into(query, finish).await
    }

    /// A put or a deletion.
    pub(crate) async fn step(&self, step: Step) -> Result<Answer, Status> {
        self.change_keys(Operation::Step(step)).await
    }

    async fn change_keys(&self, operation: Operation) -> Result<Answer, Status> {
        self.etcd.write_delay.wait(&operation).await;
        self.answer(self.write(operation).await?).await
    }

    pub(crate) async fn txn(&self, request: pb::TxnRequest) -> Result<Answer, Status> {
        let serializable = request.success.iter().chain(&request.failure).all(|operation| {
            matches!(
                operation.request,
                Some(Request::RequestRange(pb::RangeRequest { serializable: true, .. }))
            )
        });
        // etcd reads a transaction with no operations locally, too, although its comparisons may then be stale.
        let serializable = serializable && !(request.success.is_empty() && request.failure.is_empty());
        let txn = translate::txn(request, self.etcd.options.max_txn_ops)?;
        if !txn.steps().all(|step| matches!(step, Step::Read(_))) {
            return self.change_keys(Operation::Txn(txn)).await;
        }
        self.etcd.prepare_read(serializable).await?;
        if serializable {
            self.permit(|access| txn.permit(&access)).await?;
        }
        let keyspace = self.look(|keyspace, access| txn.permit(&access).map(|()| keyspace.clone()))?;
        let is_long = txn.compares_ranges();
        let read = move || keyspace.read_txn(txn);
        self.answer(if is_long { Box::pin(self.etcd.long(read)).await? } else { read() }?).await
    }

    async fn answer(&self, applied: Applied) -> Result<Answer, Status> {
        let header = self.etcd.header(0);
        if !applied.reply.is_long(CHUNK_BYTES as u64) {
            return Ok(match translate::response(applied, header, None)? {
                Response::ResponseRange(response) => Answer::of(&response),
                Response::ResponsePut(response) => Answer::of(&response),
                Response::ResponseDeleteRange(response) => Answer::of(&response),
                Response::ResponseTxn(response) => Answer::of(&response),
            });
        }
        let is_slow = applied.reply.is_long(SHORT_REPLY_BYTES);
        let memory = self.caller.memory.clone();
        let permit = self.cell().view_permit();
        let prepare = move || {
            LongResponse::of(translate::response(applied, header, Some(&memory))?)
                .0
                .into_answer(&memory, permit)
        };
        match is_slow {
            // A write was done by now, which only this error allows for.
            true => Box::pin(self.etcd.long(prepare)).await.map_err(|_| Status::TIMED_OUT)?,
            false => prepare(),
        }
    }

    pub(crate) async fn compact(&self, request: pb::CompactionRequest) -> Result<pb::Done, Status> {
        let response = self.write_plain(Operation::Compact(request.revision)).await?;
        if request.physical {
            let swept = until_state(self.cell(), |state| !state.keyspace().store().needs_sweeping());
            timeout(SWEEP_LIMIT, swept).await.map_err(|_| Status::TIMED_OUT)?;
        }
        Ok(response)
    }
}

/// The keys of a read, and its response without them.
struct RangeResult {
    query: Query,
    versions: Vec<Arc<Version>>,
    revision: i64,
    rest: pb::RangeResponse,
}

fn whole_range(result: RangeResult, cell: Cell, memory: &Share) -> Result<Answer, Status> {
    let RangeResult { query, versions, revision, mut rest } = result;
    if versions.len() <= 1 && versions.iter().all(|version| version.value.len() <= CHUNK_BYTES) {
        rest.kvs.extend(versions.iter().map(|version| shown(version, &query)));
        return Ok(Answer::of(&rest));
    }
    let length =
        versions.iter().map(|version| message::encoded_len(KVS_FIELD, &shown(version, &query))).sum();
    let permit = cell.view_permit();
    let versions = Listed::new(versions, &query, revision, cell, memory)?;
    let keys = versions.map(move |version| version.map(|version| shown(&version, &query)));
    LongResponse::new(&rest, KVS_FIELD, keys, length).into_answer(memory, permit)
}

fn streamed_range(result: RangeResult, cell: Cell, memory: &Share) -> Result<Answer, Status> {
    let RangeResult { query, versions, revision, rest } = result;
    let permit = cell.view_permit();
    let mut versions = Listed::new(versions, &query, revision, cell, memory)?;
    let mut last = Some(rest);
    let responses = std::iter::from_fn(move || {
        let mut rest = last.take()?;
        let mut kvs = Vec::new();
        let mut bytes = 0;
        while let Some(version) = (bytes < STREAMED_BYTES).then(|| versions.next()).flatten() {
            let version = match version {
                Ok(version) => version,
                Err(error) => return Some(Err(error.into())),
            };
            bytes += version.bytes();
            kvs.push(shown(&version, &query));
        }
        last = (!versions.is_finished()).then(|| std::mem::take(&mut rest));
        let response = pb::RangeResponse { kvs, ..rest };
        Some(Ok(frame(&pb::RangeStreamResponse { range_response: Some(response) })))
    });
    Ok(Answer::of_view(responses, permit))
}
