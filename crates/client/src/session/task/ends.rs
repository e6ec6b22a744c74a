//! How the session ends, and how another one replaces it.

use std::time::Duration;

use bramah_wire::v1;
use bramah_wire::v1::failure::Reason;
use tokio::time::{Instant, timeout};

use super::state::Session;
use crate::error::Error;
use crate::session::events::SessionEvent;
use crate::session::link;
use crate::session::lock_state::Ended;

/// Guarantee S-1: a session that nothing has used for this long is ended.
const IDLE: Duration = Duration::from_secs(60);
/// When a replica has refused one call because the session is over, it has this long to answer the others.
const REFUSAL_GRACE: Duration = Duration::from_millis(500);
/// How long the client waits for the cell to confirm a session's end.
const END_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a client that is closing waits for its calls.
const CLOSING_CALLS: Duration = Duration::from_secs(1);

impl Session {
    pub(super) fn check_opening(&mut self, now: Instant) {
        let addresses = &self.addresses;
        if self.opening.expire(now, || addresses.errors()) {
            self.end.finish();
        }
    }

    pub(super) fn check_refusal(&mut self, now: Instant) {
        if self.end.refused_since().is_some_and(|since| now >= since + REFUSAL_GRACE) {
            self.session_over("a call was refused because the session has expired", now);
        }
    }

    /// Begins and ends jeopardy. When the grace period ends, so does the session (guarantee S-4; Chubby §2.8).
    pub(super) fn check_lease(&mut self, now: Instant) {
        let Some(until) = self.lease.until().filter(|_| !self.end.is_ending()) else { return };
        let session = self.identity.id();
        let grace = self.settings.grace;
        if now < until {
            if self.lease.leave_jeopardy() {
                self.report(SessionEvent::Safe { session });
            }
            return;
        }
        if self.lease.enter_jeopardy() {
            self.cache.empty();
            let grace = (until + grace).saturating_duration_since(now);
            self.report(SessionEvent::Jeopardy { session, grace });
        }
        if now >= until + grace {
            let reason =
                format!("its lease ran out, and no replica extended it for {} s", grace.as_secs_f64());
            self.session_over(&reason, now);
        }
    }

    /// Ends the session when it has been idle for long, or when the client closes.
    pub(super) fn check_end(&mut self, now: Instant) {
        if self.end.ending_until().is_some_and(|until| now >= until) {
            self.end_unconfirmed("it did not confirm the end of the session".into(), now);
        }
        let idle = self.is_idle() && now >= self.end.last_busy() + IDLE;
        if idle && self.identity.id() != 0 && !self.end.is_ending() {
            self.begin_end(now + END_TIMEOUT, now);
        }
        let Some(since) = self.end.closing_since() else { return };
        if self.end.is_ending() || !(self.calls.is_empty() || now >= since + CLOSING_CALLS) {
            return;
        }
        match (self.identity.id(), &self.link, self.end.insists_until()) {
            (1.., Some(_), None) => self.begin_end(since + END_TIMEOUT, now),
            (1.., Some(_), Some(until)) => self.begin_end(until.min(now + END_TIMEOUT), now),
            (1.., None, Some(until)) if now < until => {}
            _ => self.end.finish(),
        }
    }

    pub(super) fn begin_close(&mut self, now: Instant) {
        let until = now + END_TIMEOUT + self.settings.close_patience;
        self.end.closing(now, self.handles.hold_a_lock().then_some(until));
    }

    pub(super) fn end_unconfirmed(&mut self, text: String, now: Instant) {
        if self.end.try_again(now) { self.link_lost(text, now) } else { self.end_session(now) }
    }

    fn begin_end(&mut self, until: Instant, now: Instant) {
        self.cancel_attempt();
        // Once the session has ended, no write waits for its cache.
        self.cache.empty();
        self.end.begin_ending(until);
        if self.link.is_none() {
            self.end_session(now);
        }
    }

    /// The client has ended the session. Calls that were made since then get a new one.
    pub(super) fn end_session(&mut self, now: Instant) {
        self.forget_session("the client has ended it", now);
        if self.end.closing_since().is_some() {
            self.end.finish();
        }
    }

    /// The replica at `address` says that the session has expired.
    pub(super) fn expired_at(&mut self, address: String, failure: &v1::Failure, now: Instant) {
        if failure.reason() != Reason::SessionRevoked {
            return match self.end.insists_until() {
                // An earlier request has ended it after all.
                Some(_) => self.end_session(now),
                None => self.session_over(&failure.message, now),
            };
        }
        let request = v1::OpenSession { give_up: true, ..self.open_request() };
        // The confirmation passes the locks on, so the client must have stopped trusting them.
        self.session_over("an operator ended the session", now);
        let pool = self.settings.pool.clone();
        let token = self.settings.token.clone();
        // If it fails, the cell waits until the lease has run out.
        self.confirmation = Some(Box::pin(async { drop(link::open(pool, token, address, request).await) }));
    }

    /// Completes a confirmation before the task ends.
    pub(super) async fn confirm_last(&mut self) {
        if let Some(confirmation) = self.confirmation.take() {
            let _ = timeout(END_TIMEOUT, confirmation).await;
        }
    }

    pub(super) fn session_over(&mut self, reason: &str, now: Instant) {
        let session = self.identity.id();
        self.note_expiry(reason);
        let message = format!("session {session} of cell {} has ended: {reason}", self.identity.cell());
        self.forget_session(&message, now);
        self.report_expired(session, reason);
    }

    /// To be called before the handles are ended, so that the holder of a lost lock finds the reason.
    fn note_expiry(&self, reason: &str) {
        if self.identity.id() != 0 {
            self.view.lock().expiry_reason = Some(reason.to_owned());
        }
    }

    /// Reports the expiry to the application. To be called after the session's handles were ended, so that an
    /// application that receives the event finds them so.
    fn report_expired(&self, session: u64, reason: &str) {
        if session != 0 {
            tracing::warn!(session, reason, "the session expired, and its handles and locks with it");
            self.report(SessionEvent::Expired { session, reason: reason.to_owned() });
        }
    }

    fn forget_session(&mut self, message: &str, now: Instant) {
        self.drop_link();
        self.cache.empty();
        let end = match self.end.closing_since() {
            Some(_) => Ended::ClientClosed,
            None => Ended::SessionExpired(message.to_owned()),
        };
        // Before the calls: a caller whose call fails because the session expired must find its handles ended.
        self.handles.session_over(&end);
        self.view.lock().clear();
        self.calls.session_lost(message);
        self.own_calls.clear();
        self.revision_read = None;
        self.addresses.forget_failures();
        self.identity.clear(&mut self.random);
        self.lease.clear();
        self.cancel_attempt();
        self.end.session_over();
        self.reconnect.at_once(now);
    }

    /// The cell will never serve this client, so the client does not try again.
    pub(super) fn refused_for_good(&mut self, failure: &v1::Failure, now: Instant) {
        let session = self.identity.id();
        self.note_expiry(&failure.message);
        self.calls.fail_all(|uncertain| match uncertain {
            true => Error::SessionExpired { message: failure.message.clone(), may_have_been_done: true },
            false => Error::from_failure(failure.clone(), false),
        });
        self.watches.fail_all(&Error::from_failure(failure.clone(), false));
        self.forget_session(&failure.message, now);
        self.report_expired(session, &failure.message);
        if self.opening.fail(|| Error::from_failure(failure.clone(), false)) {
            self.end.finish();
        }
    }

    /// When the next of the above is due.
    pub(super) fn end_due(&self) -> Option<Instant> {
        let may_end = !self.end.is_ending();
        let idle = may_end && self.identity.id() != 0 && self.is_idle();
        let grace = if self.lease.is_in_jeopardy() { self.settings.grace } else { Duration::ZERO };
        let gives_up = self.end.insists_until().filter(|_| self.link.is_none());
        let times = [
            self.lease.until().filter(|_| may_end).map(|until| until + grace),
            self.end.ending_until(),
            idle.then(|| self.end.last_busy() + IDLE),
            self.end
                .closing_since()
                .filter(|_| may_end)
                .map(|since| gives_up.unwrap_or(since + CLOSING_CALLS)),
            self.opening.deadline(),
            self.end.refused_since().map(|since| since + REFUSAL_GRACE),
        ];
        times.into_iter().flatten().min()
    }
}
