//! Finds the protections and limits of an etcd that the cell lacks. Neither tells its settings, so this tries them, with
//! calls that only read.

use bramah_etcd::keyspace::Error;
use bramah_etcd::methods::{RANGE, STATUS, TXN};
use bramah_etcd::pb;
use bramah_server::EtcdOptions;

use super::source;
use super::status::newest;
use crate::cli::{ClientTls, EtcdAccess, EtcdUrl, Shared};
use crate::command::helpers::connect::tls_settings;
use crate::command::helpers::etcd_connection::Connection;
use crate::numbers::bytes;
use crate::output::Failure;

/// The highest limits that a cell can have.
pub(super) const MAX_REQUEST_BYTES: usize = 10 << 20;
const MAX_TXN_OPS: usize = 65_536;

/// gRPC accepts this much more than the largest request.
const OVERHEAD_BYTES: usize = 512 << 10;

/// A sentence for each loss, with the setting that prevents it.
/// The probes have connections of their own, because a request that is too large may leave one unusable.
pub(super) async fn of_limits(
    shared: &Shared,
    args: &EtcdAccess,
    url: &EtcdUrl,
) -> Result<Vec<String>, Failure> {
    let etcd = &source::connect(shared, args, url).await?;
    let cell = &Connection::to_cell(shared).await?;
    let mut losses = Vec::new();
    let own_quota = match quota(cell).await {
        // A discarded keyspace refuses that call.
        None => newest(shared).await.ok().and_then(|status| status.keyspace?.quota_bytes.try_into().ok()),
        known => known,
    };
    if let Some((theirs, ours)) = more(quota(etcd).await, own_quota) {
        let shown = bytes(theirs as u64);
        let ours = bytes(ours as u64);
        losses.push(format!(
            "etcd may hold {shown}, and the cell {ours}: give the replicas more memory or, if / has a quota, run `bramah quota set / --bytes {theirs}`"
        ));
    }
    match (txn_limit(etcd).await, txn_limit(cell).await) {
        (Some(theirs), Some(ours)) if theirs > ours => losses.push(format!(
            "etcd accepts {theirs} operations in a transaction, and the cell {ours}: set `etcd.max_txn_ops` to {theirs}"
        )),
        (Some(theirs), None) if theirs > EtcdOptions::default().max_txn_ops => losses.push(format!(
            "etcd accepts {theirs} operations in a transaction, and the cell does not tell its limit now: check `etcd.max_txn_ops`"
        )),
        _ => {}
    }
    if let Some((theirs, ours)) = more(request_limit(etcd).await, request_limit(cell).await) {
        let setting = theirs.min(MAX_REQUEST_BYTES);
        let theirs = if theirs > MAX_REQUEST_BYTES {
            "more than 10 MiB, the maximum for a cell".to_owned()
        } else {
            bytes(theirs as u64)
        };
        let ours = bytes(ours as u64);
        losses.push(format!("etcd accepts requests of {theirs}, and the cell of {ours}: set `etcd.max_request_bytes` to {setting}"));
    }
    Ok(losses)
}

/// The same for protections, which the import itself may bring along.
pub(super) async fn of_protections(shared: &Shared, args: &EtcdAccess, url: &EtcdUrl) -> Vec<String> {
    let mut losses = Vec::new();
    let has_tls = tls_settings(&shared.tls).is_some();
    if source::has_tls(args, url) && !has_tls {
        losses.push("etcd uses TLS, but the cell uses plain text: set `tls.cert` and `tls.ca`".to_owned());
    }
    let anonymous = ClientTls { cert_file: None, cert_key_file: None, https: has_tls, ..shared.tls.clone() };
    if args.from_cert_file.is_some()
        && let Ok(cell) = Connection::open("the cell", &shared.addresses, &anonymous, shared.timeout).await
        && cell.call(RANGE, &read(1)).await.is_ok()
    {
        losses.push(
            "a caller without a certificate can read and change all keys of the cell: set `require_identity`"
                .to_owned(),
        );
    }
    if has_older_auth(shared, args, url).await == Some(true) {
        losses.push(
            "under Auth, this version of etcd may allow more than the cell, where compactions need the role root, listing leases needs the right to read their keys, and members, alarms and the status need a user: check your clients and jobs"
                .to_owned(),
        );
    }
    losses
}

/// The cell has the rules of etcd 3.7.
async fn has_older_auth(shared: &Shared, args: &EtcdAccess, url: &EtcdUrl) -> Option<bool> {
    newest(shared).await.ok()?.keyspace.filter(|it| it.auth_enabled)?;
    let version =
        source::connect(shared, args, url).await.ok()?.call(STATUS, &pb::Empty {}).await.ok()?.version;
    Some(["3.4.", "3.5.", "3.6."].iter().any(|older| version.starts_with(older)))
}

fn more<T: PartialOrd>(theirs: Option<T>, ours: Option<T>) -> Option<(T, T)> {
    theirs.zip(ours).filter(|(theirs, ours)| theirs > ours)
}

fn read(key_bytes: usize) -> pb::RangeRequest {
    pb::RangeRequest {
        key: vec![b'k'; key_bytes].into(),
        count_only: true,
        serializable: true,
        ..Default::default()
    }
}

/// etcd tells it from version 3.6 on.
async fn quota(server: &Connection) -> Option<i64> {
    Some(server.call(STATUS, &pb::Empty {}).await.ok()?.db_size_quota)
}

/// gRPC names its limit when it refuses a message: `larger than max (A vs. B)`.
async fn request_limit(server: &Connection) -> Option<usize> {
    let Err(refusal) = server.call(RANGE, &read(MAX_REQUEST_BYTES + OVERHEAD_BYTES)).await else {
        return Some(MAX_REQUEST_BYTES + 1);
    };
    let limit: usize = refusal.message.split_once(" vs. ")?.1.trim_end_matches(')').parse().ok()?;
    limit.checked_sub(OVERHEAD_BYTES)
}

async fn txn_limit(server: &Connection) -> Option<usize> {
    let mut accepted = 0;
    let mut refused = MAX_TXN_OPS + 1;
    while refused - accepted > 1 {
        let count = usize::midpoint(accepted, refused);
        let compare = vec![pb::Compare { key: "k".into(), ..Default::default() }; count];
        match server.call(TXN, &pb::TxnRequest { compare, ..Default::default() }).await {
            Ok(_) => accepted = count,
            Err(status) if status == Error::TooManyOperations.into() => refused = count,
            Err(_) => return None,
        }
    }
    Some(accepted)
}
