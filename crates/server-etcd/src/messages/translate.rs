//! Checks the requests of the service KV in the order in which etcd does, and translates them and their replies.

use std::sync::Arc;

use bramah_etcd::pb::compare::{CompareResult, CompareTarget, TargetUnion};
use bramah_etcd::pb::range_request::{SortOrder, SortTarget as Sorted};
use bramah_etcd::pb::request_op::Request;
use bramah_etcd::pb::response_op::Response;
use bramah_etcd::pb::{self};
use bramah_etcd::{Code, Status};
use bramah_machine::keyspace::{
    Applied, Branches, Compare, Delete, Error, Found, KeyRange, Put, Query, Read, Reply, SortTarget, Step,
    Target, Txn, Version,
};
use bramah_server_front::admission::{Charge, Share};
use bramah_server_front::etcd::REPLY_TOO_LARGE;
use bytes::Bytes;

/// Maximum number of comparisons and operations with all nested transactions, which would multiply `etcd.max_txn_ops`.
const MAX_IN_ALL: usize = 4_096;

/// Maximum size of the keys in the response to a transaction. Each key that a read only counts takes a little, too.
const MAX_REPLY_BYTES: u64 = 2 << 30;
const COUNTED_BYTES: u64 = 16;

/// A key counts as at least this, which limits a response to a million keys.
const KEY_BYTES: u64 = 2 << 10;

fn range(start: Bytes, end: Bytes) -> Result<KeyRange, Error> {
    if start.is_empty() { Err(Error::EmptyKey) } else { Ok(KeyRange { start, end }) }
}

pub(crate) fn query(request: pb::RangeRequest) -> Result<Query, Status> {
    let range = range(request.key, request.range_end)?;
    let order = SortOrder::try_from(request.sort_order).map_err(|_| Status::INVALID_SORT)?;
    let sort_by = match Sorted::try_from(request.sort_target).map_err(|_| Status::INVALID_SORT)? {
        Sorted::Key => SortTarget::Key,
        Sorted::Version => SortTarget::Puts,
        Sorted::Create => SortTarget::Created,
        Sorted::Mod => SortTarget::Modified,
        Sorted::Value => SortTarget::Value,
    };
    Ok(Query {
        range,
        revision: request.revision,
        limit: request.limit.try_into().unwrap_or(0),
        sort_by,
        descending: order == SortOrder::Descend,
        limits_first: order == SortOrder::None,
        keys_only: request.keys_only,
        count_only: request.count_only,
        modified: (request.min_mod_revision, request.max_mod_revision),
        created: (request.min_create_revision, request.max_create_revision),
    })
}

pub(crate) fn put(request: pb::PutRequest) -> Result<Step, Status> {
    match request {
        _ if request.key.is_empty() => Err(Error::EmptyKey.into()),
        _ if request.ignore_value && !request.value.is_empty() => Err(Status::VALUE_PROVIDED),
        _ if request.ignore_lease && request.lease != 0 => Err(Status::LEASE_PROVIDED),
        pb::PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease } => Ok(Step::Put(Put {
            key,
            value: (!ignore_value).then_some(value),
            lease: (!ignore_lease).then_some(lease),
            returns_previous: prev_kv,
        })),
    }
}

pub(crate) fn delete(request: pb::DeleteRangeRequest) -> Result<Step, Status> {
    Ok(Step::Delete(Delete {
        range: range(request.key, request.range_end)?,
        returns_previous: request.prev_kv,
    }))
}

/// `most` limits the comparisons, and the operations of each branch. A nested transaction gets what is left.
pub(crate) fn txn(request: pb::TxnRequest, most: usize) -> Result<Txn, Status> {
    let mut txn = Txn::default();
    add_branches(request, most, &mut txn)?;
    if txn.steps().count() + txn.0.iter().map(|branches| branches.compares.len()).sum::<usize>()
        > MAX_IN_ALL.max(3 * most)
    {
        return Err(Error::TooManyOperations.into());
    }
    txn.check_overlaps()?;
    Ok(txn)
}

/// Adds a transaction and those within it, and returns its index.
fn add_branches(request: pb::TxnRequest, most: usize, txn: &mut Txn) -> Result<u32, Status> {
    let pb::TxnRequest { compare: compares, success, failure } = request;
    let left = most
        .checked_sub(compares.len().max(success.len()).max(failure.len()))
        .ok_or(Error::TooManyOperations)?;
    let index = txn.0.len();
    let compares = compares.into_iter().map(compare).collect::<Result<_, _>>()?;
    txn.0.push(Branches::default());
    let mut steps = |operations: Vec<pb::RequestOp>| {
        let step = |operation: pb::RequestOp| match operation.request.ok_or(Error::KeyNotFound)? {
            Request::RequestRange(request) => query(request).map(Step::Read),
            Request::RequestPut(request) => put(request),
            Request::RequestDeleteRange(request) => delete(request),
            Request::RequestTxn(request) => add_branches(request, left, txn).map(Step::Nested),
        };
        operations.into_iter().map(step).collect::<Result<Vec<_>, Status>>()
    };
    let then = steps(success)?;
    let otherwise = steps(failure)?;
    txn.0[index] = Branches { compares, then, otherwise };
    Ok(index as u32)
}

/// As in etcd, a value of another kind than the target counts as zero, and an unknown target as equal.
fn compare(compare: pb::Compare) -> Result<Compare, Error> {
    let mut holds_if = match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => [false, true, false],
        Ok(CompareResult::Greater) => [false, false, true],
        Ok(CompareResult::Less) => [true, false, false],
        Ok(CompareResult::NotEqual) => [true, false, true],
        Err(_) => [true; 3],
    };
    let target = match (CompareTarget::try_from(compare.target), compare.target_union) {
        (Ok(CompareTarget::Version), Some(TargetUnion::Version(puts))) => Target::Puts(puts),
        (Ok(CompareTarget::Create), Some(TargetUnion::CreateRevision(created))) => Target::Created(created),
        (Ok(CompareTarget::Mod), Some(TargetUnion::ModRevision(revision))) => Target::Revision(revision),
        (Ok(CompareTarget::Value), Some(TargetUnion::Value(value))) => Target::Value(value),
        (Ok(CompareTarget::Lease), Some(TargetUnion::Lease(lease))) => Target::Lease(lease),
        (Ok(CompareTarget::Version), _) => Target::Puts(0),
        (Ok(CompareTarget::Create), _) => Target::Created(0),
        (Ok(CompareTarget::Mod), _) => Target::Revision(0),
        (Ok(CompareTarget::Value), _) => Target::Value(Bytes::new()),
        (Ok(CompareTarget::Lease), _) => Target::Lease(0),
        (Err(_), _) => {
            holds_if = [holds_if[1]; 3];
            Target::Puts(0)
        }
    };
    Ok(Compare { range: range(compare.key, compare.range_end)?, target, holds_if })
}

/// A key as a read shows it. etcd 3.7 loses the lease together with the value, but clients of earlier versions rely on it.
pub(crate) fn shown(version: &Version, query: &Query) -> pb::KeyValue {
    let shown = pb::KeyValue::from(version);
    if query.keys_only { pb::KeyValue { value: Bytes::new(), ..shown } } else { shown }
}

/// The response to a put, a deletion or a transaction. A long one is charged to `memory` while it is built.
pub(crate) fn response(
    applied: Applied,
    header: pb::Header,
    memory: Option<&Share>,
) -> Result<Response, Status> {
    response_within(
        &mut Room { bytes: MAX_REPLY_BYTES, charge: memory.map(Share::empty_charge) },
        applied,
        header,
    )
}

/// What the rest of a response may take.
struct Room {
    bytes: u64,
    charge: Option<Charge>,
}

impl Room {
    fn take(&mut self, versions: &[Arc<Version>], counted: u64) -> Result<(), Status> {
        let bytes: u64 = versions.iter().map(|version| version.bytes().max(KEY_BYTES)).sum();
        self.bytes = self.bytes.checked_sub(bytes + counted * COUNTED_BYTES).ok_or(REPLY_TOO_LARGE)?;
        let grow = |charge: &mut Charge| charge.grow(versions.len() * size_of::<pb::KeyValue>());
        self.charge.as_mut().map_or(Ok(()), grow).map_err(|_| REPLY_TOO_LARGE)
    }
}

/// Responses within a transaction have only a revision in their header.
fn response_within(
    room: &mut Room,
    Applied { revision, reply }: Applied,
    header: pb::Header,
) -> Result<Response, Status> {
    let header = Some(pb::Header { revision, ..header });
    Ok(match reply {
        Reply::Read(read) => {
            let Read { query, reading } = *read;
            let Found { versions, more, count } = reading.finish(&query);
            room.take(&versions, count)?;
            let kvs = versions.iter().map(|version| shown(version, &query)).collect();
            Response::ResponseRange(pb::RangeResponse { header, kvs, more, count: count as i64 })
        }
        Reply::Put(previous) => {
            Response::ResponsePut(pb::PutResponse { header, prev_kv: previous.as_deref().map(Into::into) })
        }
        Reply::Deleted(count, previous) => {
            room.take(&previous, 0)?;
            let prev_kvs = previous.iter().map(|version| (&**version).into()).collect();
            Response::ResponseDeleteRange(pb::DeleteRangeResponse { header, deleted: count as i64, prev_kvs })
        }
        Reply::Txn(succeeded, steps) => {
            let responses = steps.into_iter().map(|step| {
                let revision = if matches!(step.reply, Reply::Txn(..)) { 0 } else { step.revision };
                let response = response_within(room, Applied { revision, ..step }, pb::Header::default())?;
                Ok(pb::ResponseOp { response: Some(response) })
            });
            let responses = responses.collect::<Result<_, Status>>()?;
            Response::ResponseTxn(pb::TxnResponse { header, succeeded, responses })
        }
        Reply::Done | Reply::Lease(_) => {
            return Err(Status::of(Code::Internal, "the response belongs to a different request"));
        }
    })
}
