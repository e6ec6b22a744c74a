//! The watches of a client. Each starts again on each new connection. This module does no I/O and has no clock.
//!
//! The cell sends events in the order of their revisions, and says up to which revision they are complete. A watch
//! that starts again asks for the events after the newest complete revision, and skips those of the next revision
//! that it already has. So no event comes twice and none is missed. Events that the cell no longer has are reported
//! as a gap (guarantee E-3).
//!
//! The cell replays past events faster than an application reads them. A watch whose inbox fills up with them therefore
//! pauses, and starts again when the reader has caught up.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use bramah_wire::limits::MAX_WATCHES_PER_SESSION;
use bramah_wire::v1;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::time::Instant;

use super::calls::is_transient;
use super::inbox::Inbox;
use super::watch_events::{Event, GapReason};
use crate::error::Error;

/// The most watches in one message, and the most bytes of their paths.
const MOST_PER_MESSAGE: usize = 500;
const MOST_BYTES_PER_MESSAGE: usize = 1 << 20;
/// How long the client waits before it tries again to start a watch.
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// A paused watch gets a new number from here on, so that it takes nothing that was sent for the old one.
const RENUMBERED: u64 = 1 << 48;

/// What the application wants to watch.
#[derive(Clone, Debug, Default)]
pub(crate) struct Interest {
    pub(crate) path: String,
    pub(crate) subtree: bool,
    pub(crate) kinds: Vec<i32>,
    /// The revision after which the events begin; none: now.
    pub(crate) after: Option<u64>,
}

struct Watch {
    /// The number by which the application ends it.
    first_number: u64,
    /// Up to this revision, a full inbox pauses the watch instead of causing a gap.
    replays_until: u64,
    is_paused: bool,
    /// Once the watch has started, `after` is the revision after which it first started.
    interest: Interest,
    inbox: Arc<Inbox>,
    /// The reader has all events up to this revision.
    complete: u64,
    /// The revision of the newest event that the reader has, and how many events of that revision it has.
    newest: (u64, usize),
    /// How many events of that revision come again on this connection, and are to be skipped.
    to_skip: usize,
    /// The watch has started on this connection, when `Watches::confirmations` had this value.
    begun: Option<u64>,
}

impl Watch {
    /// The revision after which the watch starts again. Events come in order, so the reader has all events before the
    /// revision of the newest one.
    fn after(&self) -> Option<u64> {
        self.interest.after.map(|_| self.complete.max(self.newest.0.saturating_sub(1)))
    }

    fn as_request(&mut self, number: u64) -> v1::Watch {
        let after_revision = self.after();
        self.to_skip =
            if after_revision.is_some_and(|after| self.newest.0 > after) { self.newest.1 } else { 0 };
        let Interest { path, subtree, kinds, .. } = self.interest.clone();
        v1::Watch { number, path, subtree, kinds, after_revision }
    }

    /// Returns `false` if the watch has to pause instead.
    fn take(&mut self, event: &Arc<Event>) -> bool {
        let revision = event.revision;
        if revision <= self.complete || revision < self.newest.0 {
            return true;
        }
        if revision <= self.replays_until && self.inbox.is_full() {
            return false;
        }
        if revision > self.newest.0 {
            self.newest = (revision, 0);
            self.to_skip = 0;
        }
        if self.to_skip > 0 {
            self.to_skip -= 1;
            return true;
        }
        self.newest.1 += 1;
        self.inbox.push(event.clone());
        true
    }

    fn gap(&mut self, revision: u64, reason: GapReason) {
        let went_back = matches!(reason, GapReason::WentBack | GapReason::NewHistory);
        self.complete = if went_back { revision } else { self.complete.max(revision) };
        (self.newest, self.to_skip) = ((0, 0), 0);
        self.inbox.gap(revision, reason);
    }
}

/// All watches of a client.
#[derive(Default)]
pub(crate) struct Watches {
    table: HashMap<u64, Watch>,
    to_begin: BTreeSet<u64>,
    to_end: VecDeque<u64>,
    /// All events up to this revision have arrived on the current connection.
    complete: u64,
    /// The highest revision that the cell has reported on any connection, and a timeline that contains it.
    newest_revision: (u64, u64),
    /// The timeline that the cell has reported last on this connection.
    timeline: u64,
    /// How often the cell has confirmed such a revision.
    confirmations: u64,
    /// The watches that could not start, and when to try them again.
    to_retry: Option<(Instant, Vec<u64>)>,
    /// The present numbers of the watches that have paused, by their first numbers.
    renumbered: HashMap<u64, u64>,
    pauses: u64,
    /// Each yields the number of a paused watch when its reader has caught up.
    draining: FuturesUnordered<BoxFuture<'static, u64>>,
}

impl Watches {
    pub(crate) fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    pub(crate) fn begin(&mut self, number: u64, interest: Interest, inbox: Arc<Inbox>) {
        if self.table.len() >= MAX_WATCHES_PER_SESSION {
            let message = format!(
                "this client has {MAX_WATCHES_PER_SESSION} watches, which is the maximum: end some, or use another client"
            );
            return inbox.end(Error::TooMany { message });
        }
        let complete = interest.after.unwrap_or(0);
        let replays_until = if interest.after.is_some() { u64::MAX } else { 0 };
        let watch = Watch {
            first_number: number,
            replays_until,
            is_paused: false,
            interest,
            inbox,
            complete,
            newest: (0, 0),
            to_skip: 0,
            begun: None,
        };
        self.table.insert(number, watch);
        self.to_begin.insert(number);
    }

    pub(crate) fn end(&mut self, number: u64) {
        let number = self.renumbered.remove(&number).unwrap_or(number);
        match self.table.remove(&number) {
            // This also ends the wait for its reader.
            Some(watch) if watch.is_paused => watch.inbox.end(Error::closed(false)),
            Some(_) if !self.to_begin.remove(&number) => self.to_end.push_back(number),
            _ => {}
        }
    }

    fn pause(&mut self, number: u64) {
        let Some(mut watch) = self.table.remove(&number) else { return };
        self.to_end.push_back(number);
        self.pauses += 1;
        let number = RENUMBERED + self.pauses;
        let inbox = watch.inbox.clone();
        (watch.is_paused, watch.begun, watch.replays_until) = (true, None, u64::MAX);
        inbox.interrupted();
        self.renumbered.insert(watch.first_number, number);
        self.table.insert(number, watch);
        self.draining.push(Box::pin(poll_fn(move |context| inbox.poll_drained(context).map(|()| number))));
    }

    /// Waits until a paused watch can [resume](Watches::resume), and returns its number. Cancel-safe.
    pub(crate) async fn drained(&mut self) -> u64 {
        match self.draining.next().await {
            Some(number) => number,
            None => std::future::pending().await,
        }
    }

    pub(crate) fn resume(&mut self, number: u64) {
        if let Some(watch) = self.table.get_mut(&number) {
            watch.is_paused = false;
            self.to_begin.insert(number);
        }
    }

    /// To be called for a new connection, on which the cell replays the events up to its present revision.
    pub(crate) fn connected(&mut self, revision: Option<u64>) {
        for watch in self.table.values_mut() {
            watch.replays_until = watch.replays_until.max(revision.unwrap_or(0));
        }
    }

    /// To be called when the connection is lost: the next one has no watches yet.
    pub(crate) fn connection_lost(&mut self) {
        self.note_complete();
        self.complete = 0;
        for watch in self.table.values_mut() {
            watch.begun = None;
            watch.inbox.interrupted();
        }
        self.to_begin =
            self.table.iter().filter(|(_, watch)| !watch.is_paused).map(|(number, _)| *number).collect();
        self.to_end.clear();
        self.to_retry = None;
    }

    /// Also returns its timeline.
    pub(crate) fn newest_revision(&self) -> (u64, u64) {
        self.newest_revision
    }

    /// To be called before the revisions in that timeline are taken.
    pub(crate) fn set_timeline(&mut self, timeline: u64) {
        self.timeline = timeline;
    }

    fn note_revision(&mut self, revision: u64) {
        if revision > self.newest_revision.0 {
            self.newest_revision = (revision, self.timeline);
        }
    }

    /// To be called after [`Watches::connection_lost`] if the cell no longer has the changes that it reported. Each watch
    /// that has a position gets a gap, and continues from `revision`.
    pub(crate) fn rewind(&mut self, revision: u64, reason: GapReason) {
        self.newest_revision = (revision, self.timeline);
        for watch in self.table.values_mut().filter(|watch| watch.interest.after.is_some()) {
            watch.gap(revision, reason);
        }
    }

    /// Notes for each watch up to which revision the cell has sent all events.
    fn note_complete(&mut self) {
        for watch in self.table.values_mut() {
            // A revision confirmed before the watch started does not count for it.
            if watch.begun.is_some_and(|when| self.confirmations > when) {
                watch.complete = watch.complete.max(self.complete);
            }
        }
    }

    pub(crate) fn has_unsent(&self) -> bool {
        !self.to_begin.is_empty() || !self.to_end.is_empty()
    }

    /// What to send now: watches to start, and the numbers of watches to end.
    pub(crate) fn next_batch(&mut self) -> (Vec<v1::Watch>, Vec<u64>) {
        let mut begin = Vec::new();
        let mut bytes = 0;
        while let Some(number) = self.to_begin.pop_first() {
            let Some(watch) = self.table.get_mut(&number) else { continue };
            bytes += watch.interest.path.len();
            begin.push(watch.as_request(number));
            if begin.len() >= MOST_PER_MESSAGE || bytes >= MOST_BYTES_PER_MESSAGE {
                break;
            }
        }
        let ends = self.to_end.len().min(MOST_PER_MESSAGE);
        (begin, self.to_end.drain(..ends).collect())
    }

    /// Takes the part of a message that concerns watches.
    pub(crate) fn replied(
        &mut self,
        events: Vec<v1::Event>,
        states: Vec<v1::WatchState>,
        revision: u64,
        now: Instant,
    ) {
        let newest = events.last().map_or(revision, |event| event.revision.max(revision));
        self.note_revision(newest);
        // First the watches that start or have a gap: events of the same message may belong to them.
        states.into_iter().for_each(|state| self.take_state(state, now));
        for mut event in events {
            let numbers = std::mem::take(&mut event.watches);
            let Some(event) = Event::of(event) else { continue };
            let event = Arc::new(event);
            for number in numbers {
                if self.table.get_mut(&number).is_some_and(|watch| !watch.take(&event)) {
                    self.pause(number);
                }
            }
        }
        if revision == 0 {
            return;
        }
        if revision < self.complete {
            // The revision goes back when a watch starts in the past. For the other watches the earlier one still
            // holds.
            self.note_complete();
        }
        self.complete = revision;
        self.confirmations += 1;
    }

    fn take_state(&mut self, state: v1::WatchState, now: Instant) {
        let Some(watch) = self.table.get_mut(&state.number) else { return };
        if let Some(failure) = state.failure {
            watch.begun = None;
            if is_transient(failure.code()) {
                let at = now + RETRY_AFTER;
                return self.to_retry.get_or_insert_with(|| (at, Vec::new())).1.push(state.number);
            }
            watch.inbox.end(Error::from_failure(failure, false));
            self.table.remove(&state.number);
            return;
        }
        watch.begun.get_or_insert(self.confirmations);
        // Otherwise the state only repeats the request.
        let is_news = state.gap || watch.interest.after.is_none();
        if state.gap {
            watch.gap(state.revision, if state.went_back { GapReason::WentBack } else { GapReason::TooOld });
        } else if watch.interest.after.is_none() {
            // The watch starts here, and on a later connection it continues from here.
            watch.complete = state.revision;
        }
        watch.interest.after.get_or_insert(state.revision);
        watch.inbox.begun(state.revision);
        if is_news {
            self.note_revision(state.revision);
        }
    }

    /// Tries again to start the watches that could not start.
    pub(crate) fn tick(&mut self, now: Instant) {
        if let Some((_, numbers)) = self.to_retry.take_if(|(at, _)| now >= *at) {
            self.to_begin.extend(numbers.into_iter().filter(|number| self.table.contains_key(number)));
        }
    }

    pub(crate) fn next_due(&self) -> Option<Instant> {
        self.to_retry.as_ref().map(|(at, _)| *at)
    }

    /// Ends all watches with this error.
    pub(crate) fn fail_all(&mut self, error: &Error) {
        self.table.drain().for_each(|(_, watch)| watch.inbox.end(error.clone()));
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn begun(number: u64, revision: u64) -> v1::WatchState {
        v1::WatchState { number, revision, ..Default::default() }
    }

    fn resumes_after(watches: &mut Watches) -> Vec<(u64, Option<u64>)> {
        let (batch, _) = watches.next_batch();
        batch.into_iter().map(|watch| (watch.number, watch.after_revision)).collect()
    }

    /// Guarantee E-3: a watch that starts in the past lowers the confirmed revision to its own start. So it misses
    /// nothing when the connection breaks before all its events have arrived.
    #[test]
    fn a_watch_that_begins_in_the_past_misses_nothing() {
        let (mut watches, now) = (Watches::default(), Instant::now());
        let inbox = || Arc::new(Inbox::new(10));
        watches.begin(1, Interest { path: "/a".into(), ..Interest::default() }, inbox());
        assert_eq!(resumes_after(&mut watches), [(1, None)]);
        watches.replied(Vec::new(), vec![begun(1, 900)], 0, now);
        watches.replied(Vec::new(), Vec::new(), 1000, now);
        watches.begin(2, Interest { path: "/b".into(), after: Some(500), ..Interest::default() }, inbox());
        assert_eq!(resumes_after(&mut watches), [(2, Some(500))]);
        watches.replied(Vec::new(), vec![begun(2, 500)], 0, now);
        let event =
            v1::Event { revision: 600, path: "/b".into(), kind: 2, watches: vec![2], ..Default::default() };
        watches.replied(vec![event], Vec::new(), 600, now);
        watches.connection_lost();
        assert_eq!(resumes_after(&mut watches), [(1, Some(1000)), (2, Some(600))]);
    }
}
