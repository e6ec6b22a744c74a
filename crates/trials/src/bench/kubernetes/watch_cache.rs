//! An API server's cache of one kind: a thread that lists the objects, and then watches them.

use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bramah_etcd::methods::WATCH;
use bramah_etcd::pb::event::EventType;
use bramah_etcd::pb::watch_request::RequestUnion;
use bramah_etcd::pb::{Empty, Event, WatchCreateRequest, WatchRequest, WatchResponse};
use futures_util::FutureExt;
use prost::Message;
use xtask::processes::lock;

use super::client::{Client, is_compacted, revision_in};
use super::contents::{Contents, Version};
use super::model::{Kind, PROGRESS_INTERVAL};
use super::run::{PATIENCE, RETRY_PAUSE, Run};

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
    fn apply(&mut self, response: &WatchResponse) -> Result<Option<String>> {
        if response.canceled {
            self.is_compacted = response.compact_revision != 0;
            return Ok(Some(response.cancel_reason.clone()));
        }
        if response.events.is_empty() && !response.created {
            self.revision = self.revision.max(revision_in(response.header.as_ref()));
        }
        response.events.iter().try_for_each(|event| self.apply_event(event)).map(|()| None)
    }

    fn apply_event(&mut self, event: &Event) -> Result<()> {
        let new = Version::of(event.kv.as_ref());
        self.contents.remove(Version::of(event.prev_kv.as_ref()));
        ensure!(
            new.revision > self.revision,
            "a watch got revision {} after {}",
            new.revision,
            self.revision
        );
        if event.r#type() != EventType::Delete {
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
        let client = Client::open(address)?;
        let (mut requests, mut responses) =
            client.within(PATIENCE, client.etcd.open(WATCH)).context("no stream")??;
        let mut send = |request| requests.send(&WatchRequest { request_union: Some(request) });
        send(RequestUnion::CreateRequest(WatchCreateRequest {
            key: self.kind.prefix().into(),
            range_end: self.kind.end().into(),
            start_revision: lock(&self.view).revision as i64 + 1,
            progress_notify: true,
            prev_kv: true,
            ..WatchCreateRequest::default()
        }))?;
        let mut asked = self.run.now();
        while self.stays_at(address) && !self.starts.load(Relaxed) && !self.ends.load(Relaxed) {
            if self.run.now() > asked + PROGRESS_INTERVAL {
                asked = self.run.now();
                send(RequestUnion::ProgressRequest(Empty {}))?;
            }
            let mut next = client.within(RETRY_PAUSE, responses.next());
            let mut bytes = 0;
            while let Some(response) = next {
                let response = response?.context("the stream ended")?;
                bytes += response.encoded_len();
                self.received(&response)?;
                next = responses.next().now_or_never();
            }
            if bytes < BUSY_BYTES {
                thread::sleep(GATHER);
            }
        }
        Ok(())
    }

    fn received(&self, response: &WatchResponse) -> Result<()> {
        let mut view = lock(&self.view);
        let before = view.writes;
        let cancelled = self.run.end_on_error(view.apply(response)).context("the response is wrong")?;
        self.run.watch_events.fetch_add(view.writes - before, Relaxed);
        cancelled.map_or(Ok(()), |reason| bail!("cancelled {reason}"))
    }

    /// Waits until the cache has reached the last revision, and checks that it has seen every write.
    pub(super) fn verify(&self, revision: u64) -> Result<()> {
        let prefix = self.kind.prefix();
        let ledger = self.run.ledger();
        let view = self.run.retry(|| {
            let view = *lock(&self.view);
            ensure!(
                view.revision >= revision,
                "a watch of {prefix} is at revision {} of {revision}",
                view.revision
            );
            Ok(view)
        })?;
        let contents = ledger.contents[self.kind as usize];
        let writes = ledger.writes[self.kind as usize];
        ensure!(
            view.contents == contents && (view.writes == writes || view.relists > 0),
            "a watch of {prefix} has a gap: it has {view:?}, but {writes} writes made {contents:?}"
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use bramah_etcd::pb::{Header, KeyValue};

    use super::*;

    /// Applies the events of a key that is written at every revision.
    fn after(mut view: View, revisions: &[u64]) -> Result<View> {
        for &revision in revisions {
            let [kv, prev_kv] = [0, 1]
                .map(|age| Some(KeyValue { mod_revision: (revision - age) as i64, ..KeyValue::default() }));
            view.apply(&WatchResponse {
                events: vec![Event { kv, prev_kv, ..Event::default() }],
                ..WatchResponse::default()
            })?;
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
        for created in [false, true] {
            let (mut view, header) = (View::default(), Some(Header { revision: 5, ..Header::default() }));
            view.apply(&WatchResponse { header, created, ..WatchResponse::default() }).unwrap();
            assert_eq!(after(view, &[5]).is_ok(), created);
        }
    }
}
