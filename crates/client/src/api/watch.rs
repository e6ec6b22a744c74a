//! Watches, which report what happens to nodes (guarantees E-1 to E-4).

mod parts;

use std::future::IntoFuture;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::Stream;
use futures_util::future::BoxFuture;

use self::parts::{Merger, Part};
use super::client::Client;
use crate::error::Error;
use crate::session::inbox::{Inbox, WatchCheckpoint};
use crate::session::watch_events::{EventKind, GapReason, WatchEvent};
use crate::session::watches::Interest;

/// How many events can wait for the reader by default.
const BUFFER: usize = 1024;

/// A request for a watch, created by [`Client::watch`]. Await it to start the watch.
#[derive(Clone, Debug)]
#[must_use = "the watch starts when this is awaited"]
pub struct WatchRequest {
    client: Client,
    interest: Interest,
    buffer: usize,
}

impl WatchRequest {
    /// Also watches all nodes below this one.
    pub fn subtree(mut self) -> Self {
        self.interest.subtree = true;
        self
    }

    /// Reports only events of these kinds. Default: all node changes, but no lock events.
    pub fn kinds(mut self, kinds: impl IntoIterator<Item = EventKind>) -> Self {
        self.interest.kinds = kinds.into_iter().map(EventKind::wire).collect();
        self
    }

    /// Reports all events after this revision. Default: all events from now on. Each cell has its own revisions, so a
    /// watch that spans several cells begins with a gap instead.
    pub fn after_revision(mut self, revision: u64) -> Self {
        self.interest.after = Some(revision);
        self
    }

    /// Sets how many events are buffered for the reader. Default: 1,024. If more new events arrive, the watch reports a
    /// gap. A watch that replays past events waits for its reader instead, for as long as the cell keeps them.
    pub fn buffer(mut self, events: usize) -> Self {
        self.buffer = events.max(1);
        self
    }

    async fn begin(self) -> Result<Watch, Error> {
        let until = self.client.until();
        if !self.client.cells.has_others() {
            match Part::begin(self.client.clone(), self.interest.clone(), self.buffer, self.client.deadline())
                .await
            {
                Ok(part) => {
                    let inbox = part.inbox.clone();
                    let begun_at = part.begun_at;
                    return Ok(Watch {
                        source: Source::Local { request: self, _part: part },
                        inbox,
                        begun_at,
                    });
                }
                Err(error) if error.wrong_cell().is_none() => return Err(error),
                Err(_) => {}
            }
        }
        let parts = Box::pin(self.begin_parts(until)).await?;
        let inbox = Arc::new(Inbox::new(self.buffer));
        let begun_at = parts[0].begun_at;
        if parts.len() > 1 && self.interest.after.is_some() {
            inbox.gap(begun_at, GapReason::MountChanged);
        }
        Ok(Watch { source: Source::Merged { _task: self.merge(parts, inbox.clone()) }, inbox, begun_at })
    }
}

/// What fills the inbox of a watch.
#[derive(Debug)]
enum Source {
    /// The session itself, for as long as no other cell is involved.
    Local {
        request: WatchRequest,
        _part: Part,
    },
    Merged {
        _task: Merger,
    },
}

impl IntoFuture for WatchRequest {
    type Output = Result<Watch, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.begin())
    }
}

/// Reports the events of a node or a subtree. Events are delivered in order and without duplicates, even
/// across lost connections, leader changes and expired sessions. A session with a watch is never ended as
/// idle. Dropping the watch cancels it.
///
/// The events of different cells have no common order. A change of the mounts is reported as a gap.
///
/// It is a [`Stream`] that ends only with an error, and then returns this error each time.
#[derive(Debug)]
pub struct Watch {
    source: Source,
    inbox: Arc<Inbox>,
    begun_at: u64,
}

impl Watch {
    /// The watch reports all events after this revision. A read that begins now shows all changes before it.
    #[must_use]
    pub fn begun_at(&self) -> u64 {
        self.begun_at
    }

    /// Waits for the next event. Cancel-safe.
    ///
    /// # Errors
    /// The error that ended the watch: [`Error::PermissionDenied`], [`Error::TooMany`] or [`Error::Closed`].
    pub async fn next(&mut self) -> Result<WatchEvent, Error> {
        let next = std::future::poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await;
        next.unwrap_or_else(|| Err(Error::closed(false)))
    }

    /// The reason of the last [`WatchEvent::Gap`] that this watch has returned; `None` if there was none.
    #[must_use]
    pub fn gap_reason(&self) -> Option<GapReason> {
        self.inbox.gap_reason()
    }

    /// How often the connection was lost or left. The watch goes on, but its events come later.
    pub(crate) fn interruptions(&self) -> u64 {
        self.inbox.interruptions()
    }

    /// Whether [`Watch::next`] returns at once.
    pub(crate) fn is_ready(&self) -> bool {
        self.inbox.is_ready()
    }

    /// Waits until [`Watch::next`] returns at once, or the watch was interrupted again, and takes no event.
    /// Cancel-safe.
    pub(crate) async fn ready(&mut self, interruptions: u64) {
        std::future::poll_fn(|context| self.inbox.poll_ready(context, interruptions)).await;
    }

    /// The watch at the moment at which it had this number of interruptions.
    pub(crate) fn checkpoint(&self, interruptions: u64) -> WatchCheckpoint {
        self.inbox.checkpoint(interruptions)
    }
}

impl Stream for Watch {
    type Item = Result<WatchEvent, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        match (self.inbox.poll(context), &self.source) {
            (Poll::Ready(Some(Err(error))), Source::Local { request, .. })
                if error.wrong_cell().is_some() =>
            {
                self.inbox.reopen();
                self.source = Source::Merged { _task: request.clone().merge(Vec::new(), self.inbox.clone()) };
                self.inbox.poll(context)
            }
            (polled, _) => polled,
        }
    }
}

impl Client {
    /// Watches the node at `path`. The node need not exist.
    ///
    /// ```no_run
    /// # async fn example(client: bramah_client::Client) -> Result<(), bramah_client::Error> {
    /// use bramah_client::WatchEvent;
    ///
    /// let mut watch = client.watch("/shop").subtree().await?;
    /// loop {
    ///     match watch.next().await? {
    ///         WatchEvent::Happened(event) => println!("{}: {:?}", event.path, event.change),
    ///         WatchEvent::Gap { resume } => println!("read /shop again: events up to revision {resume} are missing"),
    ///         _ => {}
    ///     }
    /// }
    /// # }
    /// ```
    pub fn watch(&self, path: impl Into<String>) -> WatchRequest {
        let interest = Interest { path: path.into(), ..Interest::default() };
        WatchRequest { client: self.clone(), interest, buffer: BUFFER }
    }
}
