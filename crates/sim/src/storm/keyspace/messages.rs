//! Translates between the records of the checker and the messages of etcd.

use bramah_checkers::check::keyspace::{Reply, Request, Step, WatchOptions};
use bramah_etcd::keyspace::KeyRange;
use bramah_etcd::pb::compare::{CompareResult, CompareTarget, TargetUnion};
use bramah_etcd::pb::request_op::Request as Operation;
use bramah_etcd::pb::response_op::Response;
use bramah_etcd::pb::watch_create_request::FilterType;
use bramah_etcd::{Client, Status, methods, pb};

/// Sends a single step as a call of its own kind, and anything else as a transaction.
pub(super) async fn send(client: &Client, request: &Request) -> Result<Reply, Status> {
    let operation = match &request.then[..] {
        [step] if request.guard.is_none() => operation(step, request.serializable),
        _ => Operation::RequestTxn(txn(request)),
    };
    Ok(reply(match operation {
        Operation::RequestRange(range) => Response::ResponseRange(client.call(methods::RANGE, &range).await?),
        Operation::RequestPut(put) => Response::ResponsePut(client.call(methods::PUT, &put).await?),
        Operation::RequestDeleteRange(delete) => {
            Response::ResponseDeleteRange(client.call(methods::DELETE_RANGE, &delete).await?)
        }
        Operation::RequestTxn(txn) => Response::ResponseTxn(client.call(methods::TXN, &txn).await?),
    }))
}

fn txn(request: &Request) -> pb::TxnRequest {
    let compare = request.guard.clone().map(|(key, revision)| pb::Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Mod.into(),
        key,
        target_union: Some(TargetUnion::ModRevision(revision)),
        ..Default::default()
    });
    let wrap = |step| pb::RequestOp { request: Some(operation(step, request.serializable)) };
    pb::TxnRequest {
        compare: Vec::from_iter(compare),
        success: request.then.iter().map(wrap).collect(),
        failure: request.otherwise.iter().map(wrap).collect(),
    }
}

fn operation(step: &Step, serializable: bool) -> Operation {
    match step.clone() {
        Step::Read(KeyRange { start: key, end: range_end }, revision) => {
            Operation::RequestRange(pb::RangeRequest {
                key,
                range_end,
                revision,
                serializable,
                ..Default::default()
            })
        }
        Step::Put { key, value, lease } => Operation::RequestPut(pb::PutRequest {
            key,
            lease,
            prev_kv: value.is_some(),
            ignore_value: value.is_none(),
            value: value.unwrap_or_default(),
            ignore_lease: false,
        }),
        Step::Delete(KeyRange { start: key, end: range_end }) => {
            Operation::RequestDeleteRange(pb::DeleteRangeRequest { key, range_end, prev_kv: true })
        }
    }
}

fn reply(response: Response) -> Reply {
    let (header, succeeded, found) = match response {
        Response::ResponseRange(range) => (range.header, true, vec![range.kvs]),
        Response::ResponsePut(put) => (put.header, true, vec![Vec::from_iter(put.prev_kv)]),
        Response::ResponseDeleteRange(delete) => (delete.header, true, vec![delete.prev_kvs]),
        Response::ResponseTxn(txn) => {
            let steps = txn.responses.into_iter().filter_map(|step| step.response);
            (txn.header, txn.succeeded, steps.flat_map(|step| reply(step).found).collect())
        }
    };
    Reply { revision: header.unwrap_or_default().revision, succeeded, found }
}

pub(super) fn create_watch(id: i64, options: WatchOptions) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest {
        watch_id: id,
        key: options.range.start,
        range_end: options.range.end,
        start_revision: options.start,
        prev_kv: options.with_previous,
        filters: Vec::from_iter(options.without_puts.then_some(FilterType::Noput.into())),
        ..Default::default()
    }
}
