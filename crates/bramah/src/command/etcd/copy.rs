//! `bramah cp --keys`.

use bramah_etcd::keyspace::KeyRange;
use bramah_etcd::methods::{PUT, RANGE, TXN};
use bramah_etcd::pb::compare::{CompareTarget, TargetUnion};
use bramah_etcd::pb::request_op::Request;
use bramah_etcd::{Status, escape, pb};
use bytes::Bytes;
use futures_util::{StreamExt, stream};

use super::connection::Connection;
use crate::cli::{CpArgs, Shared};
use crate::command::progress::{Copied, Tally};
use crate::output::Failure;

/// How many keys are read and written at once.
const AT_ONCE: usize = 64;

pub(in crate::command) async fn copy_keys(
    from: &Shared,
    to: &Shared,
    args: &CpArgs,
    tally: &mut Tally,
) -> Result<(), Failure> {
    let from = Connection::to_cell(from).await?.signed_in(&args.user).await?;
    let to = Connection::to_cell(to).await?.signed_in(&args.user).await?;
    let [source, target] =
        [&args.source, &args.target].map(|text| Bytes::from(escape::parse(text.as_bytes())));
    let KeyRange { start, end } =
        if args.recursive { KeyRange::prefix(source.clone()) } else { KeyRange::key(source.clone()) };
    let key = if start.is_empty() { vec![0].into() } else { start };
    let mut request = pb::RangeRequest { key, range_end: end, limit: AT_ONCE as i64, ..Default::default() };
    loop {
        let page = from.call(RANGE, &request).await.map_err(|status| from.failure(&status))?;
        let Some(last) = page.kvs.last() else {
            let nothing = || Failure::refused(format!("no key matches {}", escape::key(&source)));
            return Err(Failure { code: "not_found".into(), ..nothing() });
        };
        // At one revision, the copies are not found again if they have the prefix too.
        if request.revision == 0 {
            request.revision = page.header.as_ref().map_or(0, |header| header.revision);
            tally.bar.set_length(page.count.unsigned_abs());
        }
        request.key = [&last.key[..], &[0]].concat().into();
        let copy = async |original: pb::KeyValue| {
            let key = [&target[..], &original.key[source.len()..]].concat().into();
            let put = pb::PutRequest { key, value: original.value, ..Default::default() };
            match original.lease {
                0 if args.no_clobber => create(&to, put).await,
                0 => overwrite(&to, put).await,
                _ => Ok(Copied::Skipped),
            }
        };
        let mut copies = stream::iter(page.kvs).map(copy).buffer_unordered(AT_ONCE);
        while let Some(copied) = copies.next().await {
            tally.add(copied.map_err(|status| to.failure(&status))?);
        }
        if !page.more {
            return Ok(());
        }
    }
}

async fn create(to: &Connection, put: pb::PutRequest) -> Result<Copied, Status> {
    let is_absent = pb::Compare {
        target: CompareTarget::Create.into(),
        key: put.key.clone(),
        target_union: Some(TargetUnion::CreateRevision(0)),
        ..Default::default()
    };
    let success = vec![pb::RequestOp { request: Some(Request::RequestPut(put)) }];
    let done = to.call(TXN, &pb::TxnRequest { compare: vec![is_absent], success, failure: vec![] }).await?;
    Ok(if done.succeeded { Copied::Written } else { Copied::Unchanged })
}

async fn overwrite(to: &Connection, put: pb::PutRequest) -> Result<Copied, Status> {
    let present = to.call(RANGE, &pb::RangeRequest { key: put.key.clone(), ..Default::default() }).await?;
    if present.kvs.first().is_some_and(|present| present.value == put.value) {
        return Ok(Copied::Unchanged);
    }
    to.call(PUT, &put).await.map(|_| Copied::Written)
}
