//! Detects a replica that is connected and does not answer: it may have stopped, or be cut off.

use std::time::Duration;

use tokio::time::Instant;

/// A replica that owes an answer may be silent for this many round trips. Connecting takes one round trip; an answer
/// may take three, by way of the leader and a majority.
const ROUND_TRIPS_OF_SILENCE: u32 = 10;
/// The shortest and the longest such limit.
const SILENCE: (Duration, Duration) = (Duration::from_millis(900), Duration::from_millis(2500));
/// A leader that leaves calls unanswered for this long, plus twice the usual wait, may have been replaced. The other
/// replicas take a little longer to elect a successor.
const DOUBT_AFTER: Duration = Duration::from_millis(150);
/// After this fraction of the limit the client sends a keep-alive to see whether the replica still answers.
const PROBE_AFTER: f64 = 0.4;
/// After the limit the client waits this much longer, because a client that was itself suspended has unread replies.
const SUSPICION_GRACE: Duration = Duration::from_millis(100);

/// How long the current connection has brought nothing although an answer is due.
pub(super) struct Silence {
    /// When the connection last brought a message.
    heard: Instant,
    /// How long it took to connect: about one round trip.
    round_trip: Duration,
    /// How long calls have recently waited for answers. It rises at once, and falls by an eighth with each answer.
    usual_wait: Duration,
    /// Since when calls have waited without any answer.
    calls_wait_since: Option<Instant>,
    /// Since when an answer has been due.
    owed_since: Option<Instant>,
    /// When the client first noticed that the limit had passed.
    suspected: Option<Instant>,
}

impl Silence {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            heard: now,
            round_trip: Duration::ZERO,
            usual_wait: Duration::ZERO,
            calls_wait_since: None,
            owed_since: None,
            suspected: None,
        }
    }

    pub(super) fn connected(&mut self, round_trip: Duration, now: Instant) {
        *self = Self { round_trip, usual_wait: round_trip, ..Self::new(now) };
    }

    /// How long the connection may bring nothing while an answer is due. The replica may be near and its majority far.
    fn limit(&self) -> Duration {
        (self.round_trip * ROUND_TRIPS_OF_SILENCE).max(self.usual_wait * 3).clamp(SILENCE.0, SILENCE.1)
    }

    pub(super) fn nothing_owed(&mut self) {
        self.owed_since = None;
        self.suspected = None;
        self.calls_wait_since = None;
    }

    /// To be called when calls are sent.
    pub(super) fn calls_sent(&mut self, now: Instant) {
        self.calls_wait_since.get_or_insert(now);
    }

    /// To be called for each reply on the stream of this session.
    pub(super) fn replied(&mut self, has_answers: bool, now: Instant) {
        if let Some(since) = self.calls_wait_since.filter(|_| has_answers) {
            self.usual_wait = (now - since).min(SILENCE.0).max(self.usual_wait * 7 / 8);
            self.calls_wait_since = Some(now);
        }
        self.heard(now);
    }

    /// When to ask another replica who leads; `None`: no calls wait.
    pub(super) fn doubt_at(&self) -> Option<Instant> {
        Some(self.calls_wait_since?.max(self.heard) + DOUBT_AFTER + self.usual_wait * 2)
    }

    fn heard(&mut self, now: Instant) {
        (self.heard, self.suspected) = (now, None);
    }

    /// A message for another session on the same connection shows that the replica is busy, and not gone.
    pub(super) fn others_heard(&mut self, at: Instant) {
        if at > self.heard {
            self.heard(at);
        }
    }

    /// To be called when something is sent that the replica must answer.
    pub(super) fn owes(&mut self, now: Instant) {
        self.owed_since.get_or_insert(now);
    }

    /// How long the replica has been silent, if that is too long. `is_awaiting_answers`: calls wait for it;
    /// `last_keep_alive`: when the last keep-alive was sent.
    pub(super) fn check(
        &mut self,
        is_awaiting_answers: bool,
        last_keep_alive: Option<Instant>,
        now: Instant,
    ) -> Option<Duration> {
        self.calls_wait_since = self.calls_wait_since.filter(|_| is_awaiting_answers);
        if !is_awaiting_answers && last_keep_alive.is_none_or(|last_keep_alive| last_keep_alive <= self.heard)
        {
            self.nothing_owed();
            return None;
        }
        self.owes(now);
        if now < self.since() + self.limit() {
            return None;
        }
        let suspected = *self.suspected.get_or_insert(now);
        (now >= suspected + SUSPICION_GRACE).then(|| now - self.since())
    }

    /// Since when an answer is due and nothing has come.
    fn since(&self) -> Instant {
        self.owed_since.map_or(self.heard, |since| since.max(self.heard))
    }

    /// When to send a keep-alive to see whether the replica still answers; none: no answer is due, or one was sent
    /// already.
    pub(super) fn probe_at(&self, last_keep_alive: Option<Instant>) -> Option<Instant> {
        self.owed_since?;
        let silent = self.since();
        let was_sent = last_keep_alive.is_some_and(|last_keep_alive| last_keep_alive > silent);
        (!was_sent).then_some(silent + self.limit().mul_f64(PROBE_AFTER))
    }

    /// When [`Silence::check`] is due next.
    pub(super) fn next_check(&self) -> Option<Instant> {
        let confirmed_at = self.suspected.map(|at| at + SUSPICION_GRACE);
        confirmed_at.or_else(|| self.owed_since.map(|_| self.since() + self.limit()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_replica_is_left_after_a_keep_alive_and_a_grace_period() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut silence = Silence::new(start);
        silence.connected(Duration::from_millis(100), start);
        assert_eq!((silence.probe_at(None), silence.next_check()), (None, None), "no answer is due");
        silence.owes(at(50));
        assert_eq!(silence.probe_at(None), Some(at(450)));
        assert_eq!(silence.probe_at(Some(at(450))), None, "the keep-alive was sent");
        assert_eq!(silence.next_check(), Some(at(1050)));
        assert_eq!(silence.check(true, None, at(1050)), None, "there may be unread replies");
        assert_eq!(silence.next_check(), Some(at(1150)));
        assert_eq!(silence.check(true, None, at(1150)), Some(Duration::from_millis(1100)));
        silence.heard(at(1150));
        assert_eq!(silence.check(true, None, at(1150)), None);
    }

    #[test]
    fn the_limits_follow_how_long_answers_take() {
        let mut now = Instant::now();
        let mut silence = Silence::new(now);
        let mut limits_after = |calls, millis| {
            for _ in 0..calls {
                silence.calls_sent(now);
                now += Duration::from_millis(millis);
                silence.replied(true, now);
            }
            ((silence.doubt_at().unwrap() - now).as_millis(), silence.limit().as_millis())
        };
        assert_eq!(limits_after(1, 1), (152, 900));
        assert_eq!(limits_after(1, 600), (1_350, 1_800));
        assert_eq!(limits_after(50, 1), (152, 900));
    }

    #[test]
    fn a_replica_without_calls_may_be_silent() {
        let start = Instant::now();
        let mut silence = Silence::new(start);
        silence.connected(Duration::ZERO, start);
        silence.owes(start);
        assert_eq!(silence.next_check(), Some(start + SILENCE.0));
        assert_eq!(silence.check(false, None, start + SILENCE.1), None);
        assert_eq!(silence.next_check(), None);
    }
}
