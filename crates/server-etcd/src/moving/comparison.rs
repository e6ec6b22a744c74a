//! Compares the keyspace with etcd. Everybody may read the findings, so they name no keys.

use std::sync::Arc;
use std::time::Duration;

use bramah_etcd::methods::{HASH_KV, RANGE};
use bramah_etcd::moving::Upstream;
use bramah_etcd::{Status, hash_kv, pb};
use bramah_machine::internal::moving::{MoveCause, MoveStep, oldest_kept};
use bramah_machine::keyspace::{Error, KeyRange, Query, Store};
use bramah_server_front::LOOK_EVERY;
use bramah_server_front::etcd::CALL_LIMIT;
use bytes::Bytes;
use tokio::time::{sleep, timeout};

use super::messages;
use crate::linked::Connections;
use crate::messages::translate::shown;
use crate::service::Etcd;

/// etcd reads its whole database for a hash.
const COMPARE_EVERY: Duration = Duration::from_secs(300);
const HASHING_LIMIT: Duration = Duration::from_secs(120);

/// How many keys a sampled read has at most.
const SAMPLED_KEYS: usize = 256;

/// A page of keys ends with the one that exceeds this.
const PAGE_BYTES: u64 = 1 << 20;

impl Etcd {
    /// Runs for as long as it is polled.
    pub(super) async fn compare_regularly(&self) {
        loop {
            let compared = async { self.compare(&*self.connections().await?).await };
            sleep(if compared.await.is_ok() { COMPARE_EVERY } else { CALL_LIMIT }).await;
        }
    }

    /// Compares both sides at the newest revision that both have, and records the result.
    pub(super) async fn compare(&self, etcd: &Connections) -> Result<(), Status> {
        let theirs = self.revision_of_etcd(etcd).await?;
        let store = self.linked_keyspace()?.1.store().clone();
        let revision = Some(theirs.min(store.revision()))
            .filter(|it| *it >= oldest_kept(&store))
            .ok_or(Error::Compacted)?;
        let hashed = etcd.inside.call_within((HASH_KV, &pb::HashKvRequest { revision }), HASHING_LIMIT).await;
        // Hashes also differ if the compactions do, and after `--bump-revision`. The keys decide then.
        let mut is_equal = false;
        if let Some(theirs) = hashed.ok().filter(|it| it.compact_revision.max(0) == store.compacted().max(0))
        {
            let store = store.clone();
            is_equal = self.long(move || hash_kv(&store, revision)).await? == theirs.hash;
        }
        match is_equal || has_same_keys(&etcd.inside, &store, revision).await? {
            true => self.note(MoveStep::Compared { revision, difference: String::new() }).await,
            false => Err(self.differ(MoveCause::DifferentKeys(revision)).await),
        }
    }

    /// Checks later that the copy would have answered a read as etcd has.
    pub(super) fn sample(self: &Arc<Self>, query: &Query, response: &pb::RangeResponse) {
        // etcd's versions count differently with a filter, and sort equal values in any order.
        let is_comparable =
            response.kvs.len() <= SAMPLED_KEYS && query.is_in_key_order() && !query.has_filter();
        let Some(turn) = Arc::clone(&self.linked.sampling).try_acquire_owned().ok().filter(|_| is_comparable)
        else {
            return;
        };
        let revision = if query.revision > 0 { query.revision } else { messages::revision(response.header) };
        let etcd = Arc::clone(self);
        let query = Query { revision, ..query.clone() };
        let theirs = response.clone();
        tokio::spawn(async move {
            if etcd.answers_the_same(query, theirs).await == Ok(false) {
                etcd.differ(MoveCause::DifferentRead(revision)).await;
            }
            sleep(LOOK_EVERY).await;
            drop(turn);
        });
    }

    async fn answers_the_same(&self, query: Query, theirs: pb::RangeResponse) -> Result<bool, Status> {
        timeout(CALL_LIMIT, self.until_revision(query.revision)).await.map_err(|_| Status::TIMED_OUT)?;
        let reading = self.linked_keyspace()?.1.store().begin_read(&query)?;
        self.long(move || {
            let found = reading.finish(&query);
            // etcd 3.7 leaves the lease out if it sends no values.
            let plain =
                |kv: pb::KeyValue| pb::KeyValue { lease: if query.keys_only { 0 } else { kv.lease }, ..kv };
            let ours = found.versions.iter().map(|version| plain(shown(version, &query)));
            ours.eq(theirs.kvs.into_iter().map(plain))
                && (theirs.more || found.count == theirs.count.unsigned_abs())
        })
        .await
    }
}

/// The store says where each page ends, because etcd counts all keys of a range, whatever the limit.
async fn has_same_keys(etcd: &Upstream, store: &Store, revision: i64) -> Result<bool, Status> {
    let mut rest = KeyRange { start: Bytes::from_static(&[0]), end: Bytes::from_static(&[0]) };
    loop {
        let mut ours = Vec::new();
        let mut bytes = 0;
        let mut next = None;
        for version in store.scan(&rest, revision).flatten() {
            if bytes > PAGE_BYTES {
                next = Some(version.key.clone());
                break;
            }
            bytes += version.bytes();
            ours.push(pb::KeyValue::from(&**version));
        }
        let range_end = next.clone().unwrap_or(rest.end.clone());
        let limit = ours.len() as i64 + 1;
        let page = pb::RangeRequest { key: rest.start, range_end, revision, limit, ..Default::default() };
        let is_equal = etcd.call_within((RANGE, &page), CALL_LIMIT).await?.kvs == ours;
        match next.filter(|_| is_equal) {
            Some(next) => rest.start = next,
            None => return Ok(is_equal),
        }
    }
}

/// Whether etcd has made a revision as the store has. This looks at one key, and only if neither side has compacted it.
pub(super) async fn has_same_revision(etcd: &Upstream, store: &Store, revision: i64) -> Result<bool, Status> {
    let first =
        (revision >= oldest_kept(store)).then(|| store.events_from(revision, |_| false).next()).flatten();
    let Some(key) = first.filter(|it| it.version.revision == revision).map(|it| it.version.key.clone())
    else {
        return Ok(true);
    };
    let ours = store
        .scan(&KeyRange::key(key.clone()), revision)
        .flatten()
        .next()
        .map(|it| pb::KeyValue::from(&**it));
    match etcd.call(RANGE, &pb::RangeRequest { key, revision, ..Default::default() }).await {
        Err(status) if status == Error::Compacted.into() => Ok(true),
        theirs => Ok(theirs?.kvs.first() == ours.as_ref()),
    }
}
