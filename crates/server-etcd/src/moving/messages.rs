//! Turns operations back into requests of etcd, and its responses into replies.

use std::sync::Arc;

use bramah_etcd::pb;
use bramah_etcd::pb::compare::{CompareResult, CompareTarget, TargetUnion};
use bramah_etcd::pb::range_request::{SortOrder, SortTarget as Sorted};
use bramah_etcd::pb::request_op::Request;
use bramah_etcd::pb::response_op::Response;
use bramah_machine::keyspace::{
    Applied, Compare, Found, Query, Read, Reading, Reply, SortTarget, Step, Target, Txn, Version,
};

pub(super) fn range(query: &Query) -> pb::RangeRequest {
    let order = match (query.descending, query.limits_first) {
        (true, _) => SortOrder::Descend,
        (false, true) => SortOrder::None,
        (false, false) => SortOrder::Ascend,
    };
    let target = match query.sort_by {
        SortTarget::Key => Sorted::Key,
        SortTarget::Puts => Sorted::Version,
        SortTarget::Created => Sorted::Create,
        SortTarget::Modified => Sorted::Mod,
        SortTarget::Value => Sorted::Value,
    };
    pb::RangeRequest {
        key: query.range.start.clone(),
        range_end: query.range.end.clone(),
        limit: query.limit.try_into().unwrap_or(0),
        revision: query.revision,
        sort_order: order.into(),
        sort_target: target.into(),
        serializable: false,
        keys_only: query.keys_only,
        count_only: query.count_only,
        min_mod_revision: query.modified.0,
        max_mod_revision: query.modified.1,
        min_create_revision: query.created.0,
        max_create_revision: query.created.1,
    }
}

/// The transaction with this index, and those within it.
pub(super) fn txn(all: &Txn, index: u32) -> pb::TxnRequest {
    let branches = &all.0[index as usize];
    let operations = |steps: &[Step]| {
        steps.iter().map(|step| pb::RequestOp { request: Some(request(all, step)) }).collect()
    };
    pb::TxnRequest {
        compare: branches.compares.iter().map(compare).collect(),
        success: operations(&branches.then),
        failure: operations(&branches.otherwise),
    }
}

fn request(all: &Txn, step: &Step) -> Request {
    match step {
        Step::Read(query) => Request::RequestRange(range(query)),
        Step::Put(put) => Request::RequestPut(pb::PutRequest {
            key: put.key.clone(),
            value: put.value.clone().unwrap_or_default(),
            lease: put.lease.unwrap_or(0),
            prev_kv: put.returns_previous,
            ignore_value: put.value.is_none(),
            ignore_lease: put.lease.is_none(),
        }),
        Step::Delete(delete) => Request::RequestDeleteRange(pb::DeleteRangeRequest {
            key: delete.range.start.clone(),
            range_end: delete.range.end.clone(),
            prev_kv: delete.returns_previous,
        }),
        Step::Nested(index) => Request::RequestTxn(txn(all, *index)),
    }
}

fn compare(Compare { range, target, holds_if }: &Compare) -> pb::Compare {
    // No key has this version, which serves for a condition that always or never holds.
    let below_all = Target::Puts(-1);
    let (result, target) = match holds_if {
        [false, true, false] => (CompareResult::Equal, target),
        [false, false, true] => (CompareResult::Greater, target),
        [true, false, false] => (CompareResult::Less, target),
        [true, false, true] => (CompareResult::NotEqual, target),
        [true, true, true] => (CompareResult::Greater, &below_all),
        _ => (CompareResult::Less, &below_all),
    };
    let (target, value) = match target {
        Target::Puts(puts) => (CompareTarget::Version, TargetUnion::Version(*puts)),
        Target::Created(revision) => (CompareTarget::Create, TargetUnion::CreateRevision(*revision)),
        Target::Revision(revision) => (CompareTarget::Mod, TargetUnion::ModRevision(*revision)),
        Target::Value(value) => (CompareTarget::Value, TargetUnion::Value(value.clone())),
        Target::Lease(lease) => (CompareTarget::Lease, TargetUnion::Lease(*lease)),
    };
    let key = range.start.clone();
    let range_end = range.end.clone();
    pb::Compare { result: result.into(), target: target.into(), key, range_end, target_union: Some(value) }
}

pub(super) fn revision(header: Option<pb::Header>) -> i64 {
    header.map_or(0, |header| header.revision)
}

fn version(kv: pb::KeyValue) -> Arc<Version> {
    let pb::KeyValue { key, create_revision: created, mod_revision: revision, version: puts, value, lease } =
        kv;
    Arc::new(Version { key, value, revision, index: 0, created, puts, lease })
}

/// The reply in the response to the transaction with this index.
pub(super) fn applied(all: &Txn, index: u32, response: pb::TxnResponse) -> Applied {
    let branches = &all.0[index as usize];
    let steps = if response.succeeded { &branches.then } else { &branches.otherwise };
    let replies = steps.iter().zip(response.responses).filter_map(|(step, response)| {
        let (header, reply) = match (step, response.response?) {
            (Step::Read(query), Response::ResponseRange(it)) => {
                let found = Found {
                    versions: it.kvs.into_iter().map(version).collect(),
                    more: it.more,
                    count: it.count.unsigned_abs(),
                };
                (
                    it.header,
                    Reply::Read(Box::new(Read { query: query.clone(), reading: Reading::Done(found) })),
                )
            }
            (_, Response::ResponsePut(it)) => (it.header, Reply::Put(it.prev_kv.map(version))),
            (_, Response::ResponseDeleteRange(it)) => (
                it.header,
                Reply::Deleted(it.deleted.unsigned_abs(), it.prev_kvs.into_iter().map(version).collect()),
            ),
            (Step::Nested(index), Response::ResponseTxn(it)) => return Some(applied(all, *index, it)),
            _ => return None,
        };
        Some(Applied { revision: revision(header), reply })
    });
    Applied { revision: revision(response.header), reply: Reply::Txn(response.succeeded, replies.collect()) }
}
