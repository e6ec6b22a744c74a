//! Reads the present keys of a server that makes no snapshots, such as kine.

use std::collections::BTreeSet;

use bramah_etcd::keyspace::{Record, Totals, Version};
use bramah_etcd::methods::{LEASE_TIME_TO_LIVE, RANGE};
use bramah_etcd::pb;
use bytes::Bytes;

use super::source::{is_unsupported, refused};
use crate::command::helpers::etcd_connection::Connection;
use crate::output::Failure;

const PAGE_KEYS: i64 = 500;

/// Ways to ask for all keys. kine lists nothing for the first at a revision, and its older versions only what is below a slash.
const RANGES: [[&[u8]; 2]; 3] = [[&[0], &[0]], [&[1], "\u{10ffff}".as_bytes()], [b"/", b"0"]];

/// A row in which kine notes its compactions.
const KINE_RECORD: &str = "compact_rev_key";

/// The keys at one revision and their leases, without any history. They are in memory, because an import takes them by revision.
pub(super) async fn read(etcd: &Connection) -> Result<(Vec<Record>, Totals), Failure> {
    let [key, range_end] = RANGES[0].map(Bytes::from_static);
    let counted = etcd
        .call(RANGE, &pb::RangeRequest { key, range_end, count_only: true, ..Default::default() })
        .await
        .map_err(|status| refused(etcd, &status))?;
    let revision = counted.header.unwrap_or_default().revision;
    let mut keys = Vec::new();
    for range in RANGES {
        if keys.is_empty() || (keys.len() as i64) < counted.count {
            keys = read_range(etcd, range, revision).await?;
        }
    }
    if (keys.len() as i64) < counted.count {
        return Err(Failure::refused(format!(
            "the source counts {} keys, but lists only {}",
            counted.count,
            keys.len()
        )));
    }
    keys.retain(|kv| kv.key != KINE_RECORD);
    keys.sort_by_key(|kv| kv.mod_revision);
    let mut leases = Vec::new();
    for id in keys.iter().map(|kv| kv.lease).filter(|id| *id != 0).collect::<BTreeSet<i64>>() {
        leases.push(Record::Lease { id, ttl: ttl_of(etcd, id).await? });
    }
    let mut records = Vec::new();
    let mut last = (0, 0);
    for pb::KeyValue { key, value, mod_revision, create_revision, version, lease } in keys {
        last = (mod_revision, if last.0 == mod_revision { last.1 + 1 } else { 0 });
        // kine counts no versions.
        let created = if create_revision > 0 { create_revision } else { mod_revision };
        let puts = version.max(1);
        records.push(Record::Version(Version {
            key,
            value,
            revision: mod_revision,
            index: last.1,
            created,
            puts,
            lease,
        }));
    }
    records.extend(leases);
    Ok((records, Totals { revision, compacted: revision, auth_is_enabled: false, auth_revision: 1 }))
}

async fn read_range(
    etcd: &Connection,
    [start, end]: [&'static [u8]; 2],
    revision: i64,
) -> Result<Vec<pb::KeyValue>, Failure> {
    let mut request = pb::RangeRequest {
        key: Bytes::from_static(start),
        range_end: Bytes::from_static(end),
        revision,
        limit: PAGE_KEYS,
        ..Default::default()
    };
    let mut keys = Vec::<pb::KeyValue>::new();
    loop {
        let page = etcd.call(RANGE, &request).await.map_err(|status| refused(etcd, &status))?;
        let before = keys.len();
        // Some versions of kine begin a page with the last key of the one before.
        let last = keys.last().map(|kv| kv.key.clone());
        keys.extend(page.kvs.into_iter().filter(|kv| last.as_ref() != Some(&kv.key)));
        match keys.last() {
            Some(last) if page.more && keys.len() > before => {
                request.key = [&last.key[..], &[0]].concat().into()
            }
            _ => return Ok(keys),
        }
    }
}

/// The id of a lease of kine is its time to live.
async fn ttl_of(etcd: &Connection, id: i64) -> Result<i64, Failure> {
    match etcd.call(LEASE_TIME_TO_LIVE, &pb::LeaseTimeToLiveRequest { id, keys: false }).await {
        Err(status) if is_unsupported(&status) => Ok(id),
        lease => Ok(lease.map_err(|status| refused(etcd, &status))?.granted_ttl),
    }
}
