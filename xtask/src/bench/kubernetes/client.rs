//! Calls of etcd's protocol that wait for their response. The field numbers are in `crates/etcd/proto/etcd.proto`.

use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};

use super::contents::{Contents, Version};
use super::grpc::{Connection, Reply};
use super::model::{Kind, PAGE_KEYS};
use super::protobuf::{self, Message, find};

const RANGE: &str = "/etcdserverpb.KV/Range";
const RANGE_STREAM: &str = "/etcdserverpb.KV/RangeStream";
const COMPACT: &str = "/etcdserverpb.KV/Compact";
const GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";

const ANSWER_WITHIN: Duration = Duration::from_secs(300);

/// Longer than any run, so that the writer knows which events exist.
const EVENT_TTL_SECONDS: u64 = 3 * 3_600;

/// Where each response has these fields of its header.
pub(super) const REVISION: &[u64] = &[1, 3];
pub(super) const TERM: &[u64] = &[1, 4];

pub(super) fn is_compacted(error: &anyhow::Error) -> bool {
    error.to_string().contains("has been compacted")
}

pub(super) struct Client(Connection);

impl Client {
    pub(super) fn open(address: &str) -> Result<Self> {
        Connection::open(address, Some(Duration::from_secs(1))).map(Client)
    }

    /// Reads a key, and returns the revision of the store.
    pub(super) fn get(&mut self, key: &[u8]) -> Result<u64> {
        self.number(RANGE, |range| range.bytes(1, key), REVISION)
    }

    pub(super) fn revision(&mut self) -> Result<u64> {
        self.get(b"/registry/health")
    }

    /// Reads up to `limit` objects, and returns how many there are from this key on.
    pub(super) fn page(&mut self, kind: Kind, from: &[u8], limit: u64) -> Result<u64> {
        self.number(RANGE, |range| range.bytes(1, from).bytes(2, &kind.end()).number(3, limit), &[4])
    }

    pub(super) fn count(&mut self, kind: Kind) -> Result<u64> {
        self.number(
            RANGE,
            |range| range.bytes(1, kind.prefix().as_bytes()).bytes(2, &kind.end()).number(9, 1),
            &[4],
        )
    }

    /// Reads all keys without their values, in one response.
    pub(super) fn list_keys(&mut self, kind: Kind) -> Result<()> {
        self.call(
            RANGE,
            |range| range.bytes(1, kind.prefix().as_bytes()).bytes(2, &kind.end()).number(8, 1),
            |_| Ok(()),
        )
    }

    /// Reads all objects at a revision, as a stream or in pages.
    pub(super) fn list(&mut self, kind: Kind, revision: u64, as_stream: bool) -> Result<Contents> {
        let (path, limit) = if as_stream { (RANGE_STREAM, 0) } else { (RANGE, PAGE_KEYS) };
        let (mut contents, mut next) = (Contents::default(), Some(kind.prefix().as_bytes().to_vec()));
        while let Some(from) = next.take() {
            let read = |message: &[u8]| {
                let mut page = if as_stream { find(message, &[1])?.bytes } else { message };
                let (mut last, mut has_more) = (Version::default(), false);
                while let Some(field) = protobuf::next(&mut page)? {
                    if field.id == 2 {
                        last = Version::read(field.bytes)?;
                        contents.add(last);
                    }
                    has_more |= field.id == 3 && field.number != 0;
                }
                next = (has_more && !as_stream).then(|| [last.key, &[0]].concat());
                ensure!(next.as_ref().is_none_or(|next| *next > from), "a list makes no progress");
                Ok(())
            };
            self.call(
                path,
                |range| range.bytes(1, &from).bytes(2, &kind.end()).number(3, limit).number(4, revision),
                read,
            )?;
        }
        Ok(contents)
    }

    pub(super) fn compact(&mut self, revision: u64) -> Result<()> {
        self.call(COMPACT, |compaction| compaction.number(1, revision), |_| Ok(()))
    }

    pub(super) fn grant_event_lease(&mut self) -> Result<u64> {
        self.number(GRANT, |grant| grant.number(1, EVENT_TTL_SECONDS), &[2])
    }

    fn number(
        &mut self,
        path: &'static str,
        request: impl FnOnce(Message<'_>) -> Message<'_>,
        field: &[u64],
    ) -> Result<u64> {
        let mut number = 0;
        self.call(path, request, |message| find(message, field).map(|found| number = found.number))?;
        Ok(number)
    }

    fn call(
        &mut self,
        path: &'static str,
        request: impl FnOnce(Message<'_>) -> Message<'_>,
        mut read: impl FnMut(&[u8]) -> Result<()>,
    ) -> Result<()> {
        let (ours, began, mut finished) = (self.0.begin(path), Instant::now(), false);
        self.0.send(ours, request(Message(&mut Vec::new())).0, true)?;
        while !finished {
            ensure!(began.elapsed() < ANSWER_WITHIN, "no answer to {path} within {ANSWER_WITHIN:?}");
            self.0.flush()?;
            self.0.receive(|stream, reply| {
                match reply {
                    _ if stream != ours || finished => {}
                    Reply::Message(message) => read(message)?,
                    Reply::Finished => finished = true,
                    Reply::Failed(error) => bail!("{error}"),
                }
                Ok(())
            })?;
        }
        Ok(())
    }
}
