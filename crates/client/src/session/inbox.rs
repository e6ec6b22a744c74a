//! The queue of events between the session's task and the reader of a watch.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;

use super::watch_events::{Event, GapReason, WatchEvent};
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
    waiting: VecDeque<Entry>,
    /// The gap that follows the waiting events, for lack of room.
    lagged: Option<(u64, GapReason)>,
    /// The reason of the last gap that the reader took.
    gap_reason: Option<GapReason>,
    /// Who waits for room, and until at most how many events wait.
    writer: Option<(Waker, usize)>,
    begun: Option<u64>,
    ended: Option<Error>,
    reader: Option<Waker>,
}

#[derive(Debug)]
enum Entry {
    Event(Arc<Event>),
    Gap(u64, GapReason),
}

impl Inner {
    fn lag(&mut self, resume: u64, reason: GapReason) {
        self.lagged = Some((resume, self.lagged.map_or(reason, |(_, earlier)| earlier.merge(reason))));
    }

    fn has_at_most(&self, events: usize) -> bool {
        (self.waiting.len() <= events && self.lagged.is_none()) || self.ended.is_some()
    }

    fn wake_writer(&mut self) {
        if self.writer.as_ref().is_some_and(|(_, events)| self.has_at_most(*events))
            && let Some((writer, _)) = self.writer.take()
        {
            writer.wake();
        }
    }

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
            None if inner.waiting.len() < self.limit => inner.waiting.push_back(Entry::Event(event)),
            _ => inner.lag(event.revision, GapReason::Overflow),
        });
    }

    pub(crate) fn gap(&self, resume: u64, reason: GapReason) {
        self.change(|inner| match inner.lagged {
            None if inner.waiting.len() < self.limit => inner.waiting.push_back(Entry::Gap(resume, reason)),
            _ => inner.lag(resume, reason),
        });
    }

    /// Whether one more event would cause a gap.
    pub(crate) fn is_full(&self) -> bool {
        let inner = self.inner.lock();
        inner.waiting.len() >= self.limit && inner.lagged.is_none()
    }

    /// Ready when there is room for an event, or the watch has ended.
    pub(crate) fn poll_room(&self, context: &mut Context<'_>) -> Poll<()> {
        self.poll_at_most(context, self.limit - 1)
    }

    /// Ready when the reader has taken everything, or the watch has ended.
    pub(crate) fn poll_drained(&self, context: &mut Context<'_>) -> Poll<()> {
        self.poll_at_most(context, 0)
    }

    fn poll_at_most(&self, context: &mut Context<'_>, events: usize) -> Poll<()> {
        let mut inner = self.inner.lock();
        if inner.has_at_most(events) {
            return Poll::Ready(());
        }
        inner.writer = Some((context.waker().clone(), events));
        Poll::Pending
    }

    pub(crate) fn gap_reason(&self) -> Option<GapReason> {
        self.inner.lock().gap_reason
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
        self.change(|inner| {
            inner.ended = Some(error);
            inner.wake_writer();
        });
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
        let next = inner.waiting.pop_front();
        if let Some(entry) = next.or_else(|| inner.lagged.take().map(|(resume, why)| Entry::Gap(resume, why)))
        {
            inner.wake_writer();
            return Poll::Ready(Some(Ok(match entry {
                Entry::Event(event) => WatchEvent::Happened(event),
                Entry::Gap(resume, reason) => {
                    inner.gap_reason = Some(reason);
                    WatchEvent::Gap { resume }
                }
            })));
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
