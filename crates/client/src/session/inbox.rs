//! The queue of events between the session's task and the reader of a watch.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;

use super::watch_events::{Event, WatchEvent};
use crate::error::Error;

/// The events that wait for the reader of a watch. Their number is limited, so a reader that does not read disturbs
/// nobody else (guarantee E-4).
#[derive(Debug)]
pub(crate) struct Inbox {
    limit: usize,
    inner: Mutex<Inner>,
    /// How often the connection was lost or left.
    interruptions: AtomicU64,
}

#[derive(Debug, Default)]
struct Inner {
    waiting: VecDeque<WatchEvent>,
    /// Events up to this revision were dropped after those that wait.
    lagged: Option<u64>,
    begun: Option<u64>,
    ended: Option<Error>,
    reader: Option<Waker>,
}

impl Inner {
    /// Whether [`Inbox::poll`] is ready.
    fn is_ready(&self) -> bool {
        !self.waiting.is_empty() || self.lagged.is_some() || self.ended.is_some()
    }
}

impl Inbox {
    pub(crate) fn new(limit: usize) -> Self {
        Self { limit, inner: Mutex::default(), interruptions: AtomicU64::new(0) }
    }

    fn change(&self, change: impl FnOnce(&mut Inner)) {
        let mut inner = self.inner.lock();
        change(&mut inner);
        let reader = inner.reader.take();
        drop(inner);
        if let Some(reader) = reader {
            reader.wake();
        }
    }

    pub(crate) fn push(&self, event: Arc<Event>) {
        self.change(|inner| match inner.lagged {
            None if inner.waiting.len() < self.limit => inner.waiting.push_back(WatchEvent::Happened(event)),
            _ => inner.lagged = Some(event.revision),
        });
    }

    pub(crate) fn gap(&self, resume: u64) {
        self.change(|inner| match inner.lagged {
            None if inner.waiting.len() < self.limit => inner.waiting.push_back(WatchEvent::Gap { resume }),
            _ => inner.lagged = Some(resume),
        });
    }

    pub(crate) fn begun(&self, revision: u64) {
        self.change(|inner| {
            inner.begun.get_or_insert(revision);
        });
    }

    pub(crate) fn interrupted(&self) {
        self.interruptions.fetch_add(1, Ordering::Release);
        self.change(|_| ());
    }

    pub(crate) fn end(&self, error: Error) {
        self.change(|inner| inner.ended = Some(error));
    }

    /// The watch goes on in other cells, although its first cell has ended it.
    pub(crate) fn reopen(&self) {
        self.inner.lock().ended = None;
        self.interrupted();
    }

    /// How many events wait.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.inner.lock().waiting.len()
    }

    pub(crate) fn poll_begun(&self, context: &mut Context<'_>) -> Poll<Result<u64, Error>> {
        let mut inner = self.inner.lock();
        if let Some(revision) = inner.begun {
            return Poll::Ready(Ok(revision));
        }
        if let Some(error) = &inner.ended {
            return Poll::Ready(Err(error.clone()));
        }
        inner.reader = Some(context.waker().clone());
        Poll::Pending
    }

    pub(crate) fn poll(&self, context: &mut Context<'_>) -> Poll<Option<Result<WatchEvent, Error>>> {
        let mut inner = self.inner.lock();
        if let Some(event) = inner.waiting.pop_front() {
            return Poll::Ready(Some(Ok(event)));
        }
        if let Some(resume) = inner.lagged.take() {
            return Poll::Ready(Some(Ok(WatchEvent::Gap { resume })));
        }
        if let Some(error) = &inner.ended {
            return Poll::Ready(Some(Err(error.clone())));
        }
        inner.reader = Some(context.waker().clone());
        Poll::Pending
    }

    /// How often the connection was lost or left.
    pub(crate) fn interruptions(&self) -> u64 {
        self.interruptions.load(Ordering::Acquire)
    }

    /// Whether [`Inbox::poll`] is ready.
    pub(crate) fn is_ready(&self) -> bool {
        self.inner.lock().is_ready()
    }

    /// Ready when [`Inbox::poll`] is, or when the watch was interrupted again. `interruptions`: how often it was
    /// before.
    pub(crate) fn poll_ready(&self, context: &mut Context<'_>, interruptions: u64) -> Poll<()> {
        let mut inner = self.inner.lock();
        if inner.is_ready() {
            return Poll::Ready(());
        }
        inner.reader = Some(context.waker().clone());
        // `interrupted` counts first, and then wakes the reader. So no interruption is missed.
        match self.interruptions() == interruptions {
            true => Poll::Pending,
            false => Poll::Ready(()),
        }
    }

    pub(crate) fn checkpoint(self: &Arc<Self>, interruptions: u64) -> WatchCheckpoint {
        WatchCheckpoint { inbox: self.clone(), interruptions }
    }
}

/// A moment in the life of a watch, to find out later whether there was an interruption since.
#[derive(Debug)]
pub(crate) struct WatchCheckpoint {
    inbox: Arc<Inbox>,
    interruptions: u64,
}

impl WatchCheckpoint {
    /// How often the watch had been interrupted.
    pub(crate) fn interruptions(&self) -> u64 {
        self.interruptions
    }

    /// Whether the watch was not interrupted since, and no event waits for its reader.
    pub(crate) fn is_current(&self) -> bool {
        let inner = self.inbox.inner.lock();
        let is_empty = inner.waiting.is_empty() && inner.lagged.is_none();
        is_empty && self.inbox.interruptions() == self.interruptions
    }
}
