//! The loop of the session's task.
//!
//! Each turn waits for one event (a reply, calls to send, a connection, a time) and then does everything that is due.
//! So each action has a single place in the code.

use std::task::Poll;

use bramah_wire::limits::MAX_CALLS_PER_MESSAGE;
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use futures_util::future::BoxFuture;
use prost::Message;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;
use tokio::time::Instant;
use tonic::Status;

use super::state::{Attempt, RevisionRead, Session};
use crate::error::Error;
use crate::session::calls::{Answer, is_transient};
use crate::session::leader_lookup::Successor;
use crate::session::link::{self, Link, OpenError, OpenReply};
use crate::session::lock_state::Ended;
use crate::session::queue::TaskRequest;

/// The most bytes of calls in one message, unless it has only one. A keep-alive cannot overtake a message on a slow link.
const BATCH_BYTES: usize = 256 << 10;

enum Event {
    Reply(Result<Option<v1::SessionReply>, Status>),
    Attempted(Box<Attempt>, Result<(Link, OpenReply), OpenError>),
    LookedUp(Option<Successor>),
    Surveyed,
    RevisionRead(Answer),
    Confirmed,
    /// The reader of the paused watch with this number has caught up.
    Drained(u64),
    Calls,
    Room,
    Time,
}

impl Session {
    pub(crate) async fn run(mut self) {
        self.turn(Instant::now());
        while !self.end.is_finished() {
            let event = self.next_event().await;
            if matches!(event, Event::Calls) {
                // Other callers that are ready can add their calls first, so that one message takes them all.
                tokio::task::yield_now().await;
            }
            let now = Instant::now();
            self.handle(event, now);
            self.turn(now);
        }
        self.confirm_last().await;
    }

    async fn next_event(&mut self) -> Event {
        let blocked = self.link.as_ref().filter(|_| self.blocked).map(|link| link.requests.clone());
        tokio::select! {
            biased;
            reply = next_reply(&mut self.link) => Event::Reply(reply),
            event = next_attempt(&mut self.attempt, &mut self.hedged) => event,
            found = result_of(&mut self.lookup) => Event::LookedUp(found),
            () = result_of(&mut self.survey) => Event::Surveyed,
            answer = next_revision(&mut self.revision_read) => Event::RevisionRead(answer),
            () = confirmed(&mut self.confirmation), if !self.settings.confirms_on_close => Event::Confirmed,
            number = self.watches.drained() => Event::Drained(number),
            () = room(blocked) => Event::Room,
            () = self.queue.woken() => Event::Calls,
            () = self.timer.fired() => Event::Time,
        }
    }

    fn handle(&mut self, event: Event, now: Instant) {
        match event {
            Event::Reply(Ok(Some(reply))) => self.replied(reply, now),
            Event::Reply(Ok(None)) => self.stream_ended("the replica ended the stream".into(), now),
            Event::Reply(Err(status)) => self.stream_ended(link::describe(&status), now),
            Event::Attempted(attempt, result) => self.attempted(&attempt, result, now),
            Event::LookedUp(found) => self.looked_up(found, now),
            Event::RevisionRead(answer) => {
                if self.revision_was_read(answer, now) {
                    self.drop_link();
                }
            }
            Event::Surveyed => self.survey = None,
            Event::Confirmed => self.confirmation = None,
            Event::Drained(number) => self.watches.resume(number),
            Event::Calls | Event::Room | Event::Time => {}
        }
    }

    /// Does everything that is due, whatever the event was.
    fn turn(&mut self, now: Instant) {
        self.take_calls(now);
        let addresses = &self.addresses;
        self.calls.tick(now, || addresses.errors());
        self.watches.tick(now);
        self.check_link(now);
        self.check_refusal(now);
        self.check_lease(now);
        self.check_opening(now);
        self.check_end(now);
        self.make_own_calls(now);
        self.cache.tick(self.leader.get().filter(|_| self.link.is_some()), now);
        self.flush(now);
        self.note_waiting(now);
        self.connect(now);
        self.check_leader(now);
        self.queue.release(self.calls.take_released());
        self.timer.arm(self.next_due(), now);
    }

    fn take_calls(&mut self, now: Instant) {
        if self.drain_queue(now) && self.end.closing_since().is_none() {
            self.begin_close(now);
        }
        if !self.is_idle() {
            self.end.busy(now);
        }
    }

    /// Takes over what waits in the queue, and says whether the client is closing.
    fn drain_queue(&mut self, now: Instant) -> bool {
        let closing = self.queue.drain(&mut self.drained);
        self.placement.count_writes(self.drained.calls.iter().filter(|call| call.has_effect).count(), now);
        for call in self.drained.calls.drain(..) {
            self.calls.submit(call);
        }
        for request in std::mem::take(&mut self.drained.requests) {
            self.perform(request);
        }
        closing
    }

    fn perform(&mut self, request: TaskRequest) {
        match request {
            TaskRequest::Watch { number, interest, inbox } => self.watches.begin(number, interest, inbox),
            TaskRequest::Unwatch { number } => self.watches.end(number),
            TaskRequest::CloseHandle { session, handle, closed } if session == self.identity.id() => {
                self.own_calls.close(handle, closed);
            }
            // The handle belongs to an earlier session, so it is closed already.
            TaskRequest::CloseHandle { .. } => {}
            TaskRequest::Call(call) => self.own_calls.follow_up([call]),
            TaskRequest::Cache(command) => {
                self.cache.perform(command, !self.lease.is_in_jeopardy() && !self.end.is_ending());
            }
        }
    }

    /// Makes the task's own calls while there are free places. They go before those of waiting callers.
    fn make_own_calls(&mut self, now: Instant) {
        if self.link.is_some() && self.own_calls.must_verify(now) {
            self.own_calls.follow_up(self.handles.verify());
        }
        self.own_calls.follow_up(self.calls.take_follow_ups());
        for handle in self.calls.take_unclaimed_handles() {
            self.own_calls.close(handle, None);
        }
        self.own_calls.retry(self.calls.take_due_retries(now));
        let mut places = self.calls.take_released();
        while !self.own_calls.is_empty() {
            if places > 0 {
                places -= 1;
            } else if !self.queue.try_place() {
                break;
            }
            if let Some(call) = self.own_calls.next(self.identity.id(), now) {
                self.calls.submit(call);
            }
        }
        self.queue.release(places);
    }

    // Messages from the replica.

    fn replied(&mut self, reply: v1::SessionReply, now: Instant) {
        self.lease.heard(now);
        if !reply.answers.is_empty() {
            self.doubt.answered(now);
        }
        self.link.iter_mut().for_each(|link| link.awaits_watch = false);
        self.reconnect.replied();
        if let Some(leader) = reply.leader {
            self.learn_leader(leader, now);
        }
        self.learn_members(&reply.members);
        reply.cache.into_iter().for_each(|reply| self.cache.replied(reply, now));
        if reply.watches.iter().any(|state| state.number == 0) {
            self.view.lock().has_map = true;
        }
        self.calls.answered(reply.answers, now, &mut self.budget, &mut self.random);
        self.handle_states(reply.handles, reply.all_handles, now);
        if reply.timeline != 0 {
            self.watches.set_timeline(reply.timeline);
        }
        self.watches.replied(reply.events, reply.watches, reply.revision, now);
        if reply.lease_ms > 0 {
            self.lease_extended(reply.lease_ms, now);
        } else if reply.keep_alive_failed {
            self.lease.failed(now);
        }
        if self.calls.session_refused() {
            self.end.refused(now);
        }
        if let Some(failure) = reply.ended {
            self.ended_by_replica(failure, now);
        }
    }

    fn handle_states(&mut self, states: Vec<v1::HandleState>, all: bool, now: Instant) {
        if all {
            // The cell has left out changes. It reports the state of some handles, and the client asks about the
            // others.
            self.handles.unconfirmed();
            self.own_calls.verify_now(now);
        }
        self.own_calls.follow_up(self.handles.reported(states));
    }

    fn ended_by_replica(&mut self, failure: v1::Failure, now: Instant) {
        match failure.code() {
            Code::SessionExpired if self.end.is_ending() => self.end_session(now),
            _ if self.end.is_ending() => self.end_unconfirmed(failure.message, now),
            Code::SessionExpired => self.expired_at(self.addresses.current().to_owned(), &failure, now),
            code if is_transient(code) => self.link_lost(failure.message, now),
            _ => self.refused_for_good(&failure, now),
        }
    }

    fn stream_ended(&mut self, text: String, now: Instant) {
        if self.end.is_ending() {
            self.end_unconfirmed(text, now);
        } else if self.end.refused_since().is_some() {
            self.session_over("a call was refused because the session has expired", now);
        } else {
            self.link_lost(text, now);
        }
    }

    /// Sends what is waiting, in as few messages as the connection accepts.
    fn flush(&mut self, now: Instant) {
        self.blocked = !self.flush_cache(now);
        if self.blocked {
            return;
        }
        let mut end = self.end.must_send_end();
        let open = !self.end.is_ending() && self.end.refused_since().is_none();
        let calls = open && !self.lease.is_in_jeopardy();
        let Some(link) = &mut self.link else { return };
        loop {
            let keep_alive = link.unsent_keep_alives > 0;
            if !(end
                || keep_alive
                || (calls && self.calls.has_unsent())
                || (open && self.watches.has_unsent()))
            {
                return;
            }
            let place = match link.requests.try_reserve() {
                Ok(place) => place,
                Err(TrySendError::Full(())) => {
                    self.blocked = true;
                    return;
                }
                // The stream has ended. The next reply will say so.
                Err(TrySendError::Closed(())) => return,
            };
            let (watches, unwatches) = if open { self.watches.next_batch() } else { Default::default() };
            // Calls together with the long paths of watches could exceed the size limit of a message, so the calls
            // follow in the next one.
            let most = if calls && watches.is_empty() { MAX_CALLS_PER_MESSAGE } else { 0 };
            let batch = self.calls.next_batch(now, most, BATCH_BYTES);
            if batch.is_empty() && watches.is_empty() && unwatches.is_empty() && !keep_alive && !end {
                return;
            }
            link.awaits_watch |= !watches.is_empty();
            link.unsent_keep_alives -= usize::from(keep_alive);
            let confirmed = self.calls.confirmed();
            let request = Box::new(v1::SessionRequest {
                open: None,
                calls: batch,
                confirmed,
                keep_alive,
                end,
                watches,
                unwatches,
                cache: None,
            });
            self.lease.uploaded(request.encoded_len(), now);
            place.send(request);
            if std::mem::take(&mut end) {
                self.end.end_sent();
            }
        }
    }

    /// Sends the messages of the cache, which go first because writes of others wait for them. Returns `false` if the
    /// connection has no room.
    fn flush_cache(&mut self, now: Instant) -> bool {
        let Some(link) = &self.link else { return true };
        while self.cache.has_unsent(now) {
            match link.requests.try_reserve() {
                Ok(place) => {
                    place.send(Box::new(v1::SessionRequest {
                        cache: self.cache.next_request(now),
                        ..Default::default()
                    }));
                }
                Err(TrySendError::Full(())) => return false,
                Err(TrySendError::Closed(())) => break,
            }
        }
        true
    }

    /// When the task has to act next if no event comes before.
    fn next_due(&self) -> Option<Instant> {
        let verification = self.own_calls.verify_at().filter(|_| self.link.is_some());
        let times = [
            self.calls.next_due(),
            self.connection_due(),
            self.end_due(),
            self.watches.next_due(),
            self.cache.next_due(!self.blocked),
            verification,
        ];
        times.into_iter().flatten().min()
    }
}

impl Drop for Session {
    /// However the task ends, no caller is left waiting.
    fn drop(&mut self) {
        self.queue.close();
        self.drain_queue(Instant::now());
        self.cache.empty();
        self.handles.session_over(&Ended::ClientClosed);
        self.calls.fail_all(Error::closed);
        self.watches.fail_all(&Error::closed(false));
        self.view.lock().clear();
    }
}

async fn next_reply(link: &mut Option<Link>) -> Result<Option<v1::SessionReply>, Status> {
    match link {
        Some(link) => link.replies.message().await,
        None => std::future::pending().await,
    }
}

/// Takes out the first attempt that has a result. Cancel-safe.
async fn next_attempt(newest: &mut Option<Attempt>, hedged: &mut Vec<Attempt>) -> Event {
    std::future::poll_fn(|context| {
        let polled = hedged.iter_mut().chain(&mut *newest).map(|attempt| attempt.link.as_mut().poll(context));
        let Some((index, Poll::Ready(result))) = polled.enumerate().find(|(_, poll)| poll.is_ready()) else {
            return Poll::Pending;
        };
        let attempt = if index < hedged.len() { Some(hedged.remove(index)) } else { newest.take() };
        attempt.map_or(Poll::Pending, |attempt| Poll::Ready(Event::Attempted(Box::new(attempt), result)))
    })
    .await
}

async fn result_of<F: Future + Unpin>(work: &mut Option<F>) -> F::Output {
    match work {
        Some(work) => work.await,
        None => std::future::pending().await,
    }
}

async fn next_revision(read: &mut Option<RevisionRead>) -> Answer {
    match read {
        Some(read) => (&mut read.answer).await.unwrap_or_else(|_| Err(Error::closed(false))),
        None => std::future::pending().await,
    }
}

async fn confirmed(confirmation: &mut Option<BoxFuture<'static, ()>>) {
    match confirmation {
        Some(confirmation) => confirmation.await,
        None => std::future::pending().await,
    }
}

async fn room(blocked: Option<mpsc::Sender<Box<v1::SessionRequest>>>) {
    match blocked {
        // This fails when the stream has ended, and the next reply will say so.
        Some(requests) => drop(requests.reserve().await),
        None => std::future::pending().await,
    }
}
