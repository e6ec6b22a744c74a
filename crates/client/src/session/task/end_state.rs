//! Whether the session or the whole client is ending, and since when.

use tokio::time::Instant;

/// How the session ends, which another session may follow, and how the client ends, which is final.
pub(super) struct EndState {
    /// When something last needed the session.
    last_busy: Instant,
    /// When the cell first refused a call because the session has expired.
    refused_since: Option<Instant>,
    /// Set while the client is ending the session.
    ending: Option<Ending>,
    /// When the client began to close.
    closing_since: Option<Instant>,
    /// Until when it repeats the request to end the session, because others wait for a lock of it.
    insists_until: Option<Instant>,
    /// The task has nothing more to do.
    finished: bool,
}

struct Ending {
    /// After this time the client no longer waits for the cell to confirm the end.
    until: Instant,
    /// The request to end the session was sent.
    sent: bool,
}

impl EndState {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            last_busy: now,
            refused_since: None,
            ending: None,
            closing_since: None,
            insists_until: None,
            finished: false,
        }
    }

    pub(super) fn busy(&mut self, now: Instant) {
        self.last_busy = now;
    }

    pub(super) fn last_busy(&self) -> Instant {
        self.last_busy
    }

    /// To be called when the cell refuses a call because the session has expired.
    pub(super) fn refused(&mut self, now: Instant) {
        self.refused_since.get_or_insert(now);
    }

    pub(super) fn refused_since(&self) -> Option<Instant> {
        self.refused_since
    }

    /// Begins to end the session. The client waits until `until` for the cell to confirm it.
    pub(super) fn begin_ending(&mut self, until: Instant) {
        self.ending = Some(Ending { until, sent: false });
    }

    pub(super) fn is_ending(&self) -> bool {
        self.ending.is_some()
    }

    pub(super) fn ending_until(&self) -> Option<Instant> {
        self.ending.as_ref().map(|ending| ending.until)
    }

    /// Whether the request to end the session still has to be sent.
    pub(super) fn must_send_end(&self) -> bool {
        self.ending.as_ref().is_some_and(|ending| !ending.sent)
    }

    pub(super) fn end_sent(&mut self) {
        if let Some(ending) = &mut self.ending {
            ending.sent = true;
        }
    }

    /// To be called when the session is over: the next one starts without any of this state.
    pub(super) fn session_over(&mut self) {
        (self.refused_since, self.ending, self.insists_until) = (None, None, None);
    }

    pub(super) fn closing(&mut self, now: Instant, insists_until: Option<Instant>) {
        (self.closing_since, self.insists_until) = (Some(now), insists_until);
    }

    pub(super) fn insists_until(&self) -> Option<Instant> {
        self.insists_until
    }

    /// Takes an unconfirmed end back, unless the client gives up. Returns whether it did.
    pub(super) fn try_again(&mut self, now: Instant) -> bool {
        self.ending.take_if(|_| self.insists_until.is_some_and(|until| now < until)).is_some()
    }

    pub(super) fn closing_since(&self) -> Option<Instant> {
        self.closing_since
    }

    pub(super) fn finish(&mut self) {
        self.finished = true;
    }

    pub(super) fn is_finished(&self) -> bool {
        self.finished
    }
}
