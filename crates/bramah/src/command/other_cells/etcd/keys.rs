//! `bramah etcd ls` and `bramah etcd get`.

use std::ffi::OsStr;
use std::io::IsTerminal;
use std::os::unix::ffi::OsStrExt;

use base64::prelude::{BASE64_STANDARD, Engine};
use bramah_etcd::keyspace::KeyRange;
use bramah_etcd::methods::{RANGE, RANGE_STREAM};
use bramah_etcd::{Status, escape, pb};
use bytes::Bytes;
use serde_json::{Value, json};

use crate::cli::{EtcdUser, Shared};
use crate::command::helpers::etcd_connection::{Connection, is_denied, within};
use crate::command::helpers::table;
use crate::output::{Failure, Printer};

pub(in crate::command) async fn ls(
    shared: &Shared,
    user: &EtcdUser,
    prefix: &OsStr,
    long: bool,
    limit: Option<u64>,
) -> Result<(), Failure> {
    let cell = Connection::to_cell(shared).await?.signed_in(user).await?;
    let KeyRange { start, end } = KeyRange::prefix(escape::parse(prefix.as_bytes()).into());
    let request = pb::RangeRequest {
        key: if start.is_empty() { vec![0].into() } else { start },
        range_end: end,
        limit: limit.map_or(0, |limit| limit.try_into().unwrap_or(i64::MAX)),
        // Without the values, the leases are missing as well.
        keys_only: !long && !shared.is_json(),
        ..Default::default()
    };
    let found = read_all(&cell, &request).await.map_err(|status| refused(&cell, &status))?;
    let printer = Printer { json: shared.is_json() };
    if printer.json {
        let keys: Vec<_> = found.kvs.iter().map(as_json).collect();
        let revision = found.header.unwrap_or_default().revision;
        return printer.answer(
            "",
            json!({ "revision": revision, "count": found.count, "more": found.more, "keys": keys }),
        );
    }
    if !long || found.kvs.is_empty() {
        let lines: Vec<_> = found.kvs.iter().map(|key| escape::key(&key.key)).collect();
        return printer.answer(lines.join("\n"), Value::Null);
    }
    let mut table = table::new(["KEY", "CREATED", "MODIFIED", "VERSION", "LEASE"]);
    for key in &found.kvs {
        let numbers = [key.create_revision, key.mod_revision, key.version].map(|number| number.to_string());
        let lease = lease_of(key).unwrap_or_else(|| "-".to_owned());
        table.add_row([escape::key(&key.key)].into_iter().chain(numbers).chain([lease]).collect::<Vec<_>>());
    }
    printer.answer(table.trim_fmt(), Value::Null)
}

/// Reads a range of any size at one revision, and keeps no values.
async fn read_all(cell: &Connection, request: &pb::RangeRequest) -> Result<pb::RangeResponse, Status> {
    let mut parts = within(cell.limit, cell.client.download(RANGE_STREAM, request)).await?;
    let mut all = pb::RangeResponse::default();
    while let Some(part) = within(cell.limit, parts.next()).await? {
        let mut part = part.range_response.unwrap_or_default();
        // A key that is not copied would keep its whole response in memory.
        let without_value =
            |key: pb::KeyValue| pb::KeyValue { key: key.key.to_vec().into(), value: Bytes::new(), ..key };
        all.kvs.extend(part.kvs.drain(..).map(without_value));
        all = pb::RangeResponse { kvs: all.kvs, ..part };
    }
    Ok(all)
}

pub(in crate::command) async fn get(
    shared: &Shared,
    user: &EtcdUser,
    key: &OsStr,
    revision: Option<i64>,
) -> Result<(), Failure> {
    let cell = Connection::to_cell(shared).await?.signed_in(user).await?;
    let key = escape::parse(key.as_bytes()).into();
    let request = pb::RangeRequest { key, revision: revision.unwrap_or(0), ..Default::default() };
    let found = cell.call(RANGE, &request).await.map_err(|status| refused(&cell, &status))?;
    let Some(key) = found.kvs.first() else {
        let failure = Failure::refused(format!("the key {} does not exist", escape::key(&request.key)));
        return Err(Failure { code: "not_found".into(), ..failure });
    };
    let printer = Printer { json: shared.is_json() };
    if printer.json {
        let mut value = as_json(key);
        value["value"] = json!(str::from_utf8(&key.value).ok());
        value["value_base64"] = BASE64_STANDARD.encode(&key.value).into();
        value["revision"] = found.header.unwrap_or_default().revision.into();
        // JSON escapes only the control characters of ASCII.
        let safe = value
            .to_string()
            .chars()
            .map(|char| match char.is_control() {
                true => format!("\\u{:04x}", u32::from(char)),
                false => char.to_string(),
            })
            .collect::<String>();
        printer.bytes(format!("{safe}\n").as_bytes())
    } else if std::io::stdout().is_terminal() {
        printer.answer(escape::value(key.value.strip_suffix(b"\n").unwrap_or(&key.value)), Value::Null)
    } else {
        printer.bytes(&key.value)
    }
}

fn as_json(key: &pb::KeyValue) -> Value {
    json!({
        "key": escape::key(&key.key),
        "key_base64": BASE64_STANDARD.encode(&key.key),
        "create_revision": key.create_revision,
        "mod_revision": key.mod_revision,
        "version": key.version,
        "lease": lease_of(key),
    })
}

/// In hexadecimal, as `etcdctl lease` takes it.
fn lease_of(key: &pb::KeyValue) -> Option<String> {
    (key.lease != 0).then(|| format!("{:016x}", key.lease))
}

fn refused(cell: &Connection, status: &Status) -> Failure {
    let failure = cell.failure(status);
    match is_denied(status) {
        true => {
            failure.with_next("authenticate with --user and --password-file, --token-file or --cert-file")
        }
        false => failure,
    }
}
