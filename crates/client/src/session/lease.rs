//! The client's own estimate of how long its session lives. It never exceeds the cell's (guarantee S-4).

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The client shortens each lease by this fraction, because its clock may run slower than the cell's.
const DRIFT_DIVISOR: u32 = 50;
/// A keep-alive that has failed is repeated this long after it was sent, so that quick failures cause no busy loop.
const RETRY_AFTER: Duration = Duration::from_millis(250);
/// A replica has this long to answer a keep-alive before the client tries others, however short the lease is.
const MIN_PATIENCE: Duration = Duration::from_millis(2500);

/// A lease, counted from the moment when the client *asked* for its extension. The cell counts from when it received
/// the request, so the lease ends later there.
#[derive(Debug, Default)]
pub(crate) struct Lease {
    length: Duration,
    until: Option<Instant>,
    /// The keep-alives that may be unanswered, oldest first. An answer does not say which keep-alive it answers, and
    /// may answer several.
    unanswered: VecDeque<KeepAlive>,
    /// When the first keep-alive was sent that has failed since the last extension.
    failing_since: Option<Instant>,
    last_keep_alive: Option<Instant>,
    /// The lease ran out, and the client does not know yet whether the session still lives (guarantee S-4).
    jeopardy: bool,
}

#[derive(Debug)]
struct KeepAlive {
    sent: Instant,
    /// The shortest lease in the answers since then.
    shortest: Duration,
}

impl Lease {
    /// The session is over.
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    /// To be called when a keep-alive is sent.
    pub(crate) fn keep_alive_sent(&mut self, now: Instant) {
        self.unanswered.push_back(KeepAlive { sent: now, shortest: Duration::MAX });
        self.last_keep_alive = Some(now);
    }

    /// To be called when the connection is lost: answers to its keep-alives can no longer come.
    pub(crate) fn connection_lost(&mut self) {
        self.unanswered.clear();
        self.failing_since = None;
    }

    /// The cell extended the lease in answer to one of the keep-alives. The client counts from the oldest one that
    /// may be unanswered. So it never counts from a later one than the cell answered, however many answers come, and
    /// in whatever order. Any of the answers since then may have been the one to it, so the shortest counts.
    pub(crate) fn extended(&mut self, length: Duration) {
        self.unanswered.iter_mut().for_each(|waiting| waiting.shortest = waiting.shortest.min(length));
        let Some(KeepAlive { sent, shortest }) = self.unanswered.pop_front() else { return };
        let until = sent + shortest - shortest / DRIFT_DIVISOR;
        (self.length, self.failing_since) = (shortest, None);
        self.until = Some(self.until.map_or(until, |before| before.max(until)));
    }

    /// The replica answered one of the keep-alives without a lease. The newest one is dropped, because an older one may
    /// still get its lease.
    pub(crate) fn keep_alive_failed(&mut self) {
        let failed = self.unanswered.pop_back();
        self.failing_since = self.failing_since.or(failed.map(|failed| failed.sent));
    }

    /// When the next keep-alive is due: a third of a lease after the last one, or at once if all have failed.
    pub(crate) fn next_keep_alive(&self) -> Option<Instant> {
        self.until?;
        let must_retry = self.failing_since.is_some() && self.unanswered.is_empty();
        Some(self.last_keep_alive? + if must_retry { RETRY_AFTER } else { self.length / 3 })
    }

    /// When to look for another replica, because this one lets keep-alives fail.
    pub(crate) fn look_elsewhere_at(&self) -> Option<Instant> {
        Some(self.failing_since? + MIN_PATIENCE)
    }

    /// When the oldest keep-alive will have been without a lease for two thirds of the lease. A later answer would hardly
    /// extend the lease.
    pub(crate) fn overdue(&self) -> Option<Instant> {
        let oldest =
            self.unanswered.front().map(|oldest| oldest.sent).into_iter().chain(self.failing_since).min();
        oldest.map(|oldest| oldest + (self.length * 2 / 3).max(MIN_PATIENCE))
    }

    /// When the client sent the last keep-alive.
    pub(crate) fn last_keep_alive(&self) -> Option<Instant> {
        self.last_keep_alive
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

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    const LEASE: Duration = Duration::from_secs(12);

    /// Guarantee S-4.
    #[test]
    fn a_lease_counts_from_when_it_was_asked_for_less_the_drift() {
        let (start, counted) = (Instant::now(), LEASE - LEASE / 50);
        let mut lease = Lease::default();
        lease.keep_alive_sent(start);
        lease.keep_alive_sent(start + Duration::from_secs(1));
        lease.extended(LEASE);
        assert_eq!(lease.until(), Some(start + counted), "the oldest request counts");
        lease.extended(LEASE);
        assert_eq!(lease.until(), Some(start + Duration::from_secs(1) + counted));
        lease.extended(LEASE);
        assert_eq!(lease.until(), Some(start + Duration::from_secs(1) + counted), "nothing else was asked");
        assert_eq!(lease.next_keep_alive(), Some(start + Duration::from_secs(5)));
    }

    /// Guarantee S-4: the late answer to one keep-alive is not taken for the answer to the next.
    #[test]
    fn an_answer_counts_for_no_request_that_came_after_another_unanswered_one() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut lease = Lease::default();
        lease.keep_alive_sent(at(0));
        lease.keep_alive_sent(at(1000));
        lease.extended(LEASE);
        lease.keep_alive_sent(at(2010));
        lease.extended(LEASE);
        assert_eq!(lease.until(), Some(at(1000) + LEASE - LEASE / 50));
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
                now += Duration::from_millis(random.random_range(1..3000));
                if unanswered.is_empty() || random.random_bool(0.4) {
                    lease.keep_alive_sent(now);
                    unanswered.push(now);
                    continue;
                }
                let sent = unanswered.swap_remove(random.random_range(0..unanswered.len()));
                match (random.random_bool(0.3), loses_answers) {
                    (true, true) => granted = granted.max(Some(sent + LEASE)),
                    (true, false) => lease.keep_alive_failed(),
                    (false, _) => {
                        let length = LEASE * if loses_answers { 1 } else { random.random_range(1..=5) };
                        granted = granted.max(Some(sent + length));
                        lease.extended(length);
                    }
                }
                assert!(lease.until() <= granted, "seed {seed}");
            }
        }
    }

    #[test]
    fn a_failed_keep_alive_does_not_shorten_later_leases() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut lease = Lease::default();
        lease.keep_alive_sent(at(0));
        lease.extended(LEASE);
        for seconds in [4, 8] {
            lease.keep_alive_sent(at(seconds));
            lease.keep_alive_failed();
            assert_eq!(lease.overdue(), Some(at(12)), "a replica that only fails is left");
        }
        lease.keep_alive_sent(at(11));
        lease.extended(LEASE);
        assert_eq!((lease.until(), lease.overdue()), (Some(at(11) + LEASE - LEASE / 50), None));
    }

    /// Merged or lost answers leave keep-alives on the list. The oldest one shows when too many are unanswered.
    #[test]
    fn a_request_without_an_answer_is_overdue() {
        let start = Instant::now();
        let mut lease = Lease::default();
        assert_eq!(lease.overdue(), None);
        lease.keep_alive_sent(start);
        lease.keep_alive_sent(start + Duration::from_secs(4));
        lease.extended(LEASE);
        assert_eq!(lease.overdue(), Some(start + Duration::from_secs(12)));
        lease.extended(LEASE);
        assert_eq!(lease.overdue(), None);
        lease.keep_alive_sent(start);
        lease.length = Duration::from_secs(1);
        assert_eq!(lease.overdue(), Some(start + MIN_PATIENCE));
        lease.connection_lost();
        assert_eq!(lease.overdue(), None);
    }

    /// Guarantee S-4: an answer on this connection is never taken for the answer to a keep-alive sent on an earlier
    /// one.
    #[test]
    fn a_lost_connection_takes_its_requests_along() {
        let start = Instant::now();
        let mut lease = Lease::default();
        lease.keep_alive_sent(start);
        lease.connection_lost();
        lease.extended(LEASE);
        assert_eq!(lease.until(), None);
    }
}
