//! A connection to a replica, for a thread of the generator. It makes progress only while that thread calls it.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bramah_etcd::methods::{COMPACT, LEASE_GRANT, RANGE, RANGE_STREAM, Typed};
use bramah_etcd::pb::{CompactionRequest, Header, LeaseGrantRequest, RangeRequest, RangeResponse};
use bytes::Bytes;
use prost::Message;
use tokio::runtime::{Builder, Runtime};
use tokio::task::yield_now;
use tokio::time::timeout;

use super::contents::{Contents, Version};
use super::model::{Kind, PAGE_KEYS};

const CONNECT_WITHIN: Duration = Duration::from_secs(1);
const ANSWER_WITHIN: Duration = Duration::from_secs(300);

/// Longer than any run, so that the writer knows which events exist.
const EVENT_TTL_SECONDS: i64 = 3 * 3_600;

pub(super) fn is_compacted(error: &anyhow::Error) -> bool {
    error.to_string().contains("has been compacted")
}

pub(super) fn revision_in(header: Option<&Header>) -> u64 {
    header.map_or(0, |header| header.revision as u64)
}

pub(super) struct Client {
    pub(super) etcd: bramah_etcd::Client,
    /// It runs the connection, and the calls that do not wait for their response.
    pub(super) runtime: Runtime,
}

impl Client {
    pub(super) fn open(address: &str) -> Result<Self> {
        // All ready tasks run between two looks at the socket.
        let runtime = Builder::new_current_thread().enable_all().event_interval(u32::MAX).build()?;
        let connecting =
            async { timeout(CONNECT_WITHIN, bramah_etcd::Client::connect_in_plain_text(address)).await };
        let etcd = runtime.block_on(connecting).context("cannot connect")?.context("cannot connect")?;
        Ok(Client { etcd, runtime })
    }

    /// Sends what is waiting, and passes on what has arrived. It does not block.
    pub(super) fn exchange(&self) {
        // The first round ends with a look at the socket, and the second one runs the tasks that this has woken.
        self.runtime.block_on(async {
            yield_now().await;
            yield_now().await;
        });
    }

    /// Runs the connection until `work` is done. Returns `None` if that takes longer than `limit`.
    pub(super) fn within<T>(&self, limit: Duration, work: impl Future<Output = T>) -> Option<T> {
        self.runtime.block_on(async { timeout(limit, work).await.ok() })
    }

    /// Reads a key, and returns the revision of the store.
    pub(super) fn get(&mut self, key: &[u8]) -> Result<u64> {
        let request = RangeRequest { key: Bytes::copy_from_slice(key), ..RangeRequest::default() };
        Ok(revision_in(self.call(RANGE, &request)?.header.as_ref()))
    }

    pub(super) fn revision(&mut self) -> Result<u64> {
        self.get(b"/registry/health")
    }

    /// Reads up to `limit` objects, and returns how many there are from this key on.
    pub(super) fn page(&mut self, kind: Kind, from: &[u8], limit: u64) -> Result<u64> {
        let request = RangeRequest { key: Bytes::copy_from_slice(from), limit: limit as i64, ..all_of(kind) };
        Ok(self.call(RANGE, &request)?.count as u64)
    }

    pub(super) fn count(&mut self, kind: Kind) -> Result<u64> {
        Ok(self.call(RANGE, &RangeRequest { count_only: true, ..all_of(kind) })?.count as u64)
    }

    /// Reads all keys without their values, in one response.
    pub(super) fn list_keys(&mut self, kind: Kind) -> Result<()> {
        self.call(RANGE, &RangeRequest { keys_only: true, ..all_of(kind) }).map(drop)
    }

    /// Reads all objects at a revision, as a stream or in pages.
    pub(super) fn list(&mut self, kind: Kind, revision: u64, as_stream: bool) -> Result<Contents> {
        let mut request = RangeRequest { revision: revision as i64, ..all_of(kind) };
        let mut contents = Contents::default();
        let mut add =
            |page: &RangeResponse| page.kvs.iter().for_each(|it| contents.add(Version::of(Some(it))));
        if as_stream {
            let reading = async {
                let mut pages = self.etcd.download(RANGE_STREAM, &request).await?;
                while let Some(page) = pages.next().await? {
                    page.range_response.iter().for_each(&mut add);
                }
                anyhow::Ok(())
            };
            self.within(ANSWER_WITHIN, reading).context("a list does not end")??;
            return Ok(contents);
        }
        request.limit = PAGE_KEYS as i64;
        loop {
            let page = self.call(RANGE, &request)?;
            add(&page);
            if !page.more {
                return Ok(contents);
            }
            let next = Bytes::from([Version::of(page.kvs.last()).key, &[0]].concat());
            ensure!(next > request.key, "a list makes no progress");
            request.key = next;
        }
    }

    pub(super) fn compact(&mut self, revision: u64) -> Result<()> {
        self.call(COMPACT, &CompactionRequest { revision: revision as i64, physical: false }).map(drop)
    }

    pub(super) fn grant_event_lease(&mut self) -> Result<u64> {
        Ok(self.call(LEASE_GRANT, &LeaseGrantRequest { ttl: EVENT_TTL_SECONDS, id: 0 })?.id as u64)
    }

    fn call<Q: Message, R: Message + Default>(&self, method: Typed<Q, R>, request: &Q) -> Result<R> {
        let answer = self.within(ANSWER_WITHIN, self.etcd.call(method, request));
        Ok(answer.with_context(|| format!("no answer to {} within {ANSWER_WITHIN:?}", method.0.path()))??)
    }
}

fn all_of(kind: Kind) -> RangeRequest {
    RangeRequest { key: kind.prefix().into(), range_end: kind.end().into(), ..RangeRequest::default() }
}
