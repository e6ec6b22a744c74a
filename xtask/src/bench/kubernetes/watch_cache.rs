//! An API server's cache of one kind: a thread that lists the objects, and then watches them.

use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use super::client::{Client, is_compacted};
use super::contents::{Contents, Version};
use super::grpc::{Connection, Reply};
use super::model::{Kind, PROGRESS_INTERVAL};
use super::protobuf::{self, Message, find};
use super::run::{RETRY_PAUSE, Run};
use crate::processes::lock;

const WATCH: &str = "/etcdserverpb.Watch/Watch";

/// After a read of less than [`BUSY_BYTES`], events gather in the socket for this long, which saves wake-ups.
const GATHER: Duration = Duration::from_millis(10);
const BUSY_BYTES: usize = 32 << 10;

/// What a cache holds.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct View {
    pub(super) revision: u64,
    contents: Contents,
    /// The writes of this kind up to the revision.
    writes: u64,
    is_compacted: bool,
    /// How often the history was gone, so that the cache had to list again.
    pub(super) relists: u64,
}

impl View {
    /// Applies a `WatchResponse`, and returns the reason if it cancels the watch.
    fn apply(&mut self, mut response: &[u8]) -> Result<Option<String>> {
        let (whole, mut header, mut is_progress) = (response, &[][..], true);
        while let Some(field) = protobuf::next(&mut response)? {
            match field.id {
                1 => header = field.bytes,
                3 => is_progress &= field.number == 0,
                4 if field.number != 0 => {
                    self.is_compacted = find(whole, &[5])?.number != 0;
                    return Ok(Some(find(whole, &[6])?.bytes.escape_ascii().to_string()));
                }
                11 => {
                    is_progress = false;
                    self.apply_event(field.bytes)?;
                }
                _ => {}
            }
        }
        if is_progress {
            self.revision = self.revision.max(find(header, &[3])?.number);
        }
        Ok(None)
    }

    fn apply_event(&mut self, mut event: &[u8]) -> Result<()> {
        let (mut deletes, mut new) = (false, Version::default());
        while let Some(field) = protobuf::next(&mut event)? {
            match field.id {
                1 => deletes = field.number == 1,
                2 => new = Version::read(field.bytes)?,
                3 => self.contents.remove(Version::read(field.bytes)?),
                _ => {}
            }
        }
        ensure!(
            new.revision > self.revision,
            "a watch got revision {} after {}",
            new.revision,
            self.revision
        );
        if !deletes {
            self.contents.add(new);
        }
        self.revision = new.revision;
        self.writes += 1;
        Ok(())
    }
}

pub(super) struct WatchCache<'a> {
    run: &'a Run,
    pub(super) api_server: usize,
    kind: Kind,
    pub(super) view: Mutex<View>,
    /// Set to restart the cache, and cleared when it has listed its objects.
    pub(super) starts: AtomicBool,
    pub(super) ends: AtomicBool,
}

impl<'a> WatchCache<'a> {
    /// `revision` is that of the last write, and no other is under way.
    pub(super) fn new(run: &'a Run, api_server: usize, kind: Kind, revision: u64) -> Self {
        let ledger = run.ledger();
        let view = View {
            revision,
            contents: ledger.contents[kind as usize],
            writes: ledger.writes[kind as usize],
            ..View::default()
        };
        WatchCache { run, api_server, kind, view: view.into(), starts: true.into(), ends: false.into() }
    }

    pub(super) fn follow(&self) -> Result<()> {
        while !self.ends.load(Relaxed) {
            self.run.check()?;
            if self.starts.load(Relaxed) || lock(&self.view).is_compacted {
                self.list()?;
                continue;
            }
            let address = self.run.retry(|| self.run.address(self.api_server))?;
            if let Err(error) = self.watch(address)
                && self.stays_at(address)
            {
                self.run.count_error(format!("watch: {error:#}"));
                thread::sleep(RETRY_PAUSE);
            }
        }
        Ok(())
    }

    /// Lists at the revision that the watch has reached, so that the list and the watch check each other.
    fn list(&self) -> Result<()> {
        let mut view = *lock(&self.view);
        if view.is_compacted {
            self.run
                .count_error(format!("{} is listed again, because its history is gone", self.kind.prefix()));
            view.revision = self.run.call(self.api_server, "read", Client::revision)?;
            view.relists += 1;
        }
        let listed = self.list_at(view, self.run.plan.range_stream)?;
        *lock(&self.view) =
            View { contents: listed.unwrap_or_default(), is_compacted: listed.is_none(), ..view };
        self.starts.fetch_and(listed.is_none(), Relaxed);
        Ok(())
    }

    /// Compares the cache with a list in pages, while its watch continues.
    pub(super) fn check(&self) -> Result<()> {
        let view = *lock(&self.view);
        if self.list_at(view, false)?.is_none() {
            self.run.count_error("cache check: its revision was compacted".to_owned());
        }
        Ok(())
    }

    /// Returns `None` if the revision was compacted.
    fn list_at(&self, view: View, as_stream: bool) -> Result<Option<Contents>> {
        let listed = self.run.call(self.api_server, "list", |client| {
            match client.list(self.kind, view.revision, as_stream) {
                Err(error) if is_compacted(&error) => Ok(None),
                listed => listed.map(Some),
            }
        })?;
        let agrees = view.is_compacted || listed.is_none_or(|listed| listed == view.contents);
        ensure!(agrees, "a list of {} has {listed:?}, but the cache has {view:?}", self.kind.prefix());
        Ok(listed)
    }

    fn stays_at(&self, address: &str) -> bool {
        self.run.check().is_ok() && self.run.address(self.api_server).is_ok_and(|best| best == address)
    }

    fn watch(&self, address: &str) -> Result<()> {
        let mut connection = Connection::open(address, Some(RETRY_PAUSE))?;
        let (stream, from) = (connection.begin(WATCH), lock(&self.view).revision + 1);
        let (mut create, mut progress) = (Vec::new(), Vec::new());
        Message(&mut create).nested(1, |watch| {
            watch
                .bytes(1, self.kind.prefix().as_bytes())
                .bytes(2, &self.kind.end())
                .number(3, from)
                .number(4, 1)
                .number(6, 1)
        });
        Message(&mut progress).bytes(3, &[]);
        connection.send(stream, &create, false)?;
        let mut asked = self.run.now();
        while self.stays_at(address) && !self.starts.load(Relaxed) && !self.ends.load(Relaxed) {
            if self.run.now() > asked + PROGRESS_INTERVAL {
                asked = self.run.now();
                connection.send(stream, &progress, false)?;
            }
            connection.flush()?;
            if connection.receive(|_, reply| self.received(&reply))? < BUSY_BYTES {
                thread::sleep(GATHER);
            }
        }
        Ok(())
    }

    fn received(&self, reply: &Reply<'_>) -> Result<()> {
        let response = match reply {
            Reply::Message(response) => response,
            Reply::Finished => bail!("the stream ended"),
            Reply::Failed(error) => bail!("{error}"),
        };
        let mut view = lock(&self.view);
        let before = view.writes;
        let cancelled = self.run.end_on_error(view.apply(response)).context("the response is wrong")?;
        self.run.watch_events.fetch_add(view.writes - before, Relaxed);
        cancelled.map_or(Ok(()), |reason| bail!("cancelled {reason}"))
    }

    /// Waits until the cache has reached the last revision, and checks that it has seen every write.
    pub(super) fn verify(&self, revision: u64) -> Result<()> {
        let (prefix, ledger) = (self.kind.prefix(), self.run.ledger());
        let view = self.run.retry(|| {
            let view = *lock(&self.view);
            ensure!(
                view.revision >= revision,
                "a watch of {prefix} is at revision {} of {revision}",
                view.revision
            );
            Ok(view)
        })?;
        let (contents, writes) = (ledger.contents[self.kind as usize], ledger.writes[self.kind as usize]);
        ensure!(
            view.contents == contents && (view.writes == writes || view.relists > 0),
            "a watch of {prefix} has a gap: it has {view:?}, but {writes} writes made {contents:?}"
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies the events of a key that is written at every revision.
    fn after(mut view: View, revisions: &[u64]) -> Result<View> {
        for &revision in revisions {
            let mut response = Vec::new();
            Message(&mut response).nested(11, |event| {
                event.nested(2, |new| new.number(3, revision)).nested(3, |old| old.number(3, revision - 1))
            });
            view.apply(&response)?;
        }
        Ok(view)
    }

    #[test]
    fn a_missing_or_repeated_event_is_noticed() {
        let mut listed = Contents::default();
        listed.add(Version { revision: 3, ..Version::default() });
        assert_eq!(after(View::default(), &[1, 2, 3]).unwrap().contents, listed);
        assert_ne!(after(View::default(), &[1, 3]).unwrap().contents, listed);
        assert!(after(View::default(), &[1, 2, 2]).is_err());
    }

    #[test]
    fn only_a_progress_notification_rules_out_earlier_events() {
        for created in [0, 1] {
            let mut view = View::default();
            view.apply(Message(&mut Vec::new()).nested(1, |header| header.number(3, 5)).number(3, created).0)
                .unwrap();
            assert_eq!(after(view, &[5]).is_ok(), created == 1);
        }
    }
}
