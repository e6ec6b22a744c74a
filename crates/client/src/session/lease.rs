//! The renewal of the lease, as `docs/protocol.md` specifies it: how long the session certainly lives (guarantee S-4),
//! when to send a keep-alive, and when to give up on a replica. This module does no I/O and has no clock.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The client shortens each lease by this fraction, because its clock may run slower than the cell's.
const DRIFT_DIVISOR: u32 = 50;
/// A keep-alive that has failed is repeated this long after it was sent, so that quick failures cause no busy loop.
const RETRY_AFTER: Duration = Duration::from_millis(250);
/// A replica has this long to answer a keep-alive before the client tries others, however short the lease is.
const MIN_PATIENCE: Duration = Duration::from_millis(2500);
/// A replica that owes an answer may be silent for this many times as long as it took to open the stream.
const ROUND_TRIPS_OF_SILENCE: u32 = 10;
/// The shortest and the longest such limit.
const SILENCE: (Duration, Duration) = (Duration::from_millis(900), Duration::from_millis(2500));
/// A replica that waits for the leader sends its first sign of life this long after it got the keep-alive.
const SIGN_OF_LIFE: Duration = Duration::from_millis(700);
/// After the limit the client waits this much longer, because a client that was itself suspended has unread replies.
const SUSPICION_GRACE: Duration = Duration::from_millis(100);
/// The client cannot see how far a message has got, so it allows for a link as slow as this.
const UPLOAD_BYTES_PER_SECOND: usize = 32 << 10;

/// What the session has to do now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    KeepAlive,
    /// The replica owes an answer, and has sent nothing for this long.
    LeaveSilent(Duration),
    /// The replica grants no lease, whatever else it sends.
    LeaveOverdue,
}

/// A lease, counted from the moment when the client *asked* for its extension. The cell counts from when it received
/// the request, so the lease ends later there.
#[derive(Debug, Default)]
pub(crate) struct Lease {
    until: Option<Instant>,
    stream: Option<Stream>,
    /// The lease ran out, and the client does not know yet whether the session still lives (guarantee S-4).
    jeopardy: bool,
    renews_early: bool,
}

/// The state that ends with a stream.
#[derive(Debug)]
struct Stream {
    /// The length of the latest lease.
    length: Duration,
    renewals_per_lease: u32,
    /// The keep-alives that may be unanswered, oldest first. An answer does not say which keep-alive it answers.
    unanswered: VecDeque<KeepAlive>,
    last_sent: Instant,
    /// When the first keep-alive was sent that has failed since the last extension.
    failing_since: Option<Instant>,
    /// Whether the replica owes an answer to something other than a keep-alive.
    is_busy: bool,
    silence_limit: Duration,
    /// When the last large message was sent, and how much longer the replica may be silent because of such messages.
    upload: Option<(Instant, Duration)>,
    /// Since when an answer is due and nothing has come.
    silent_since: Option<Instant>,
    /// When the client first noticed that the silence was too long.
    suspected_at: Option<Instant>,
}

#[derive(Debug)]
struct KeepAlive {
    sent: Instant,
    /// The shortest lease in the answers since then.
    shortest: Duration,
}

impl Lease {
    pub(crate) fn new(renews_early: bool) -> Self {
        Self { renews_early, ..Self::default() }
    }

    /// The session is over.
    pub(crate) fn clear(&mut self) {
        *self = Self::new(self.renews_early);
    }

    /// A new stream replaces any earlier one. The request that opened it counts as a keep-alive.
    pub(crate) fn opened(&mut self, sent: Instant, length: Duration, now: Instant) {
        self.stream = Some(Stream {
            length,
            renewals_per_lease: if self.renews_early { 6 } else { 3 },
            unanswered: [KeepAlive { sent, shortest: Duration::MAX }].into(),
            last_sent: sent,
            failing_since: None,
            is_busy: false,
            silence_limit: ((now - sent) * ROUND_TRIPS_OF_SILENCE).clamp(SILENCE.0, SILENCE.1),
            upload: None,
            silent_since: None,
            suspected_at: None,
        });
        self.extended(length, now);
    }

    pub(crate) fn closed(&mut self) {
        self.stream = None;
    }

    /// A reply, or a part of one, arrived at this time.
    pub(crate) fn heard(&mut self, at: Instant) {
        if let Some(stream) = &mut self.stream
            && stream.silent_since.is_some_and(|since| at > since)
        {
            (stream.silent_since, stream.suspected_at) = (Some(at), None);
        }
    }

    /// The cell extended the lease in answer to one of the keep-alives. The client counts from the oldest one that
    /// may be unanswered. So it never counts from a later one than the cell answered, however many answers come, and
    /// in whatever order. Any of the answers since then may have been the one to it, so the shortest counts.
    pub(crate) fn extended(&mut self, length: Duration, now: Instant) {
        self.heard(now);
        let Some(stream) = &mut self.stream else { return };
        stream.unanswered.iter_mut().for_each(|waiting| waiting.shortest = waiting.shortest.min(length));
        let Some(KeepAlive { sent, shortest }) = stream.unanswered.pop_front() else { return };
        (stream.length, stream.failing_since) = (shortest, None);
        // The stream keeps the order of messages, so those before the keep-alive have arrived.
        stream.upload.take_if(|(uploaded_at, _)| sent >= *uploaded_at);
        self.until = self.until.max(Some(sent + shortest - shortest / DRIFT_DIVISOR));
    }

    /// The replica answered one of the keep-alives without a lease. The newest one is dropped, because an older one may
    /// still get its lease.
    pub(crate) fn failed(&mut self, now: Instant) {
        self.heard(now);
        let Some(stream) = &mut self.stream else { return };
        let failed = stream.unanswered.pop_back();
        stream.failing_since = stream.failing_since.or(failed.map(|failed| failed.sent));
    }

    /// Says whether the replica owes an answer to a call or a watch.
    pub(crate) fn set_busy(&mut self, is_busy: bool, now: Instant) {
        if let Some(stream) = &mut self.stream {
            stream.is_busy = is_busy;
            stream.track_silence(now);
        }
    }

    /// A message of this size was sent.
    pub(crate) fn uploaded(&mut self, bytes: usize, now: Instant) {
        let allowance = Duration::from_secs((bytes / UPLOAD_BYTES_PER_SECOND) as u64);
        if let Some(stream) = self.stream.as_mut().filter(|_| !allowance.is_zero()) {
            stream.upload = Some((now, allowance.max(stream.allowance())));
        }
    }

    /// To be called after each input. `align` may move a regular keep-alive to a slightly earlier time.
    pub(crate) fn poll(&mut self, now: Instant, align: impl Fn(Instant) -> Instant) -> Option<Action> {
        let stream = self.stream.as_mut()?;
        let is_past = |at: Option<Instant>| at.is_some_and(|at| now >= at);
        stream.track_silence(now);
        if is_past(stream.overdue_at()) {
            self.closed();
            return Some(Action::LeaveOverdue);
        }
        if let Some(since) = stream.silent_since.filter(|_| is_past(stream.leave_at())) {
            self.closed();
            return Some(Action::LeaveSilent(now - since));
        }
        let sends = now >= stream.keep_alive_at(align);
        if sends {
            stream.unanswered.push_back(KeepAlive { sent: now, shortest: Duration::MAX });
            stream.last_sent = now;
            stream.track_silence(now);
        }
        if is_past(stream.silent_at()) {
            stream.suspected_at.get_or_insert(now);
        }
        sends.then_some(Action::KeepAlive)
    }

    /// When [`Lease::poll`] is due next.
    pub(crate) fn next_due(&self, align: impl Fn(Instant) -> Instant) -> Option<Instant> {
        let stream = self.stream.as_ref()?;
        let silence = stream.leave_at().or(stream.silent_at());
        [Some(stream.keep_alive_at(align)), stream.overdue_at(), silence].into_iter().flatten().min()
    }

    /// When to look for another replica, because this one lets keep-alives fail.
    pub(crate) fn search_at(&self) -> Option<Instant> {
        Some(self.stream.as_ref()?.failing_since? + MIN_PATIENCE)
    }

    /// When the client sent the last keep-alive.
    pub(crate) fn last_keep_alive(&self) -> Option<Instant> {
        Some(self.stream.as_ref()?.last_sent)
    }

    /// To be called when the lease has run out. Returns whether the session was not in jeopardy before.
    pub(crate) fn enter_jeopardy(&mut self) -> bool {
        !std::mem::replace(&mut self.jeopardy, true)
    }

    /// To be called when the lease runs again. Returns whether the session was in jeopardy before.
    pub(crate) fn leave_jeopardy(&mut self) -> bool {
        std::mem::take(&mut self.jeopardy)
    }

    pub(crate) fn is_in_jeopardy(&self) -> bool {
        self.jeopardy
    }

    /// The session certainly lives until then.
    pub(crate) fn until(&self) -> Option<Instant> {
        self.until
    }
}

impl Stream {
    fn track_silence(&mut self, now: Instant) {
        if self.is_busy || !self.unanswered.is_empty() {
            self.silent_since.get_or_insert(now);
        } else {
            (self.silent_since, self.suspected_at) = (None, None);
        }
    }

    fn allowance(&self) -> Duration {
        self.upload.map_or(Duration::ZERO, |(_, allowance)| allowance)
    }

    fn keep_alive_at(&self, align: impl Fn(Instant) -> Instant) -> Instant {
        let regular = align(self.last_sent + self.length / self.renewals_per_lease);
        let retry = self.failing_since.map(|_| self.last_sent + RETRY_AFTER);
        let probe = self.silent_since.map(|since| since + self.silence_limit * 2 / 5);
        let early = retry.into_iter().chain(probe).filter(|_| self.unanswered.is_empty());
        early.fold(regular, Instant::min)
    }

    /// However large an upload is, a dead replica is left in time to renew the lease at another one.
    fn silent_at(&self) -> Option<Instant> {
        let limit = (self.silence_limit + self.allowance()).min(self.silence_limit.max(self.length / 2));
        Some((self.silent_since? + limit).max(self.unanswered.front()?.sent + SIGN_OF_LIFE))
    }

    fn leave_at(&self) -> Option<Instant> {
        Some(self.suspected_at? + SUSPICION_GRACE)
    }

    /// A lease that came later would hardly extend the session.
    fn overdue_at(&self) -> Option<Instant> {
        let oldest = self.unanswered.front().map(|oldest| oldest.sent).into_iter().chain(self.failing_since);
        Some(oldest.min()? + (self.length * 2 / 3).max(MIN_PATIENCE))
    }
}

#[cfg(test)]
mod tests {
    use std::convert::identity;

    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use serde_json::{Value, json};

    use super::*;

    const LEASE: Duration = Duration::from_secs(12);

    /// Guarantee S-4. `clients/README.md` describes the file.
    #[test]
    fn the_renewal_follows_the_vectors_of_all_clients() {
        let cases: Vec<Value> =
            serde_json::from_str(include_str!("../../../../clients/renewal.json")).unwrap();
        assert!(!cases.is_empty());
        for case in cases {
            let (mut lease, start) = (Lease::default(), Instant::now());
            for step in case["steps"].as_array().unwrap() {
                let expected =
                    json!([step["action"], step["search"] == true, step["valid_until"], step["wake"]]);
                assert_eq!(perform(&mut lease, step, start), expected, "{}: {step}", case["name"]);
            }
        }
    }

    fn perform(lease: &mut Lease, step: &Value, start: Instant) -> Value {
        let millis = |field: &str| Duration::from_millis(step[field].as_u64().unwrap());
        let now = start + millis("at");
        match step["input"].as_str().unwrap() {
            "opened" => lease.opened(start + millis("sent"), millis("lease"), now),
            "closed" => lease.closed(),
            "lease" => lease.extended(millis("lease"), now),
            "failed" => lease.failed(now),
            "heard" => lease.heard(now),
            "busy" => lease.set_busy(true, now),
            "idle" => lease.set_busy(false, now),
            "upload" => lease.uploaded(step["bytes"].as_u64().unwrap().try_into().unwrap(), now),
            other => assert_eq!(other, "tick"),
        }
        let action = lease.poll(now, identity).map(|action| match action {
            Action::KeepAlive => "keep_alive",
            Action::LeaveSilent(_) => "leave_silent",
            Action::LeaveOverdue => "leave_overdue",
        });
        let searches = lease.search_at().is_some_and(|at| now >= at);
        let wake = lease.next_due(identity).into_iter().chain(lease.search_at().filter(|_| !searches)).min();
        let since_start = |at: Option<Instant>| at.map(|at| (at - start).as_millis());
        json!([action, searches, since_start(lease.until()), since_start(wake)])
    }

    /// Guarantees S-2, S-4: the client's lease ends no later than the cell's. That holds for any order of the answers, if
    /// leases grow and shrink and some keep-alives fail, and if answers of one length are lost or merged.
    #[test]
    fn a_lease_never_ends_after_the_cell_s() {
        for seed in 0..1_000 {
            let (mut random, loses_answers) = (StdRng::seed_from_u64(seed), seed % 2 == 0);
            let (mut lease, mut now) = (Lease::default(), Instant::now());
            let (mut unanswered, mut granted) = (Vec::new(), None);
            for _ in 0..100 {
                if lease.stream.is_none() {
                    lease.opened(now, LEASE, now);
                    (unanswered, granted) = (Vec::new(), granted.max(Some(now + LEASE)));
                }
                now += Duration::from_millis(random.random_range(1..3000));
                if unanswered.is_empty() || random.random_bool(0.4) {
                    lease.heard(now);
                    unanswered.extend(lease.poll(now, |_| now).map(|_| now));
                    continue;
                }
                let sent = unanswered.swap_remove(random.random_range(0..unanswered.len()));
                match (random.random_bool(0.3), loses_answers) {
                    (true, true) => granted = granted.max(Some(sent + LEASE)),
                    (true, false) => lease.failed(now),
                    (false, _) => {
                        let length = LEASE * if loses_answers { 1 } else { random.random_range(1..=5) };
                        granted = granted.max(Some(sent + length));
                        lease.extended(length, now);
                    }
                }
                assert!(lease.until() <= granted, "seed {seed}");
            }
        }
    }
}
