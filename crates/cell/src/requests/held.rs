//! Submissions that wait for caches, and those that must stay behind them because they are of the same session.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bramah_machine::SessionId;
use bramah_machine::caching::Footprint;
use tokio::time::Instant;

use super::submission::Submission;
use crate::caches::Ticket;

/// How long the leader's own submissions may be held. If they failed sooner than a lease, a cache could register its paths
/// again between two tries, and so keep its session or a handle for ever (guarantee A-3).
const INTERNAL_LIMIT: Duration = Duration::from_secs(60);

/// A number of requests and their bytes.
pub(super) type Size = (usize, usize);

struct Held {
    /// `None`: it was taken out. Its place stays, and keeps later submissions of its session behind earlier ones.
    submission: Option<Submission>,
    footprint: Footprint,
    size: Size,
    /// One for each earlier submission that it waits for, and one for the caches.
    blockers: usize,
    /// The next submissions of its sessions.
    successors: Vec<Ticket>,
}

#[derive(Default)]
pub(super) struct HeldSubmissions {
    last_ticket: Ticket,
    blocked: BTreeMap<Ticket, Held>,
    /// The latest blocked submission of each session.
    latest: BTreeMap<SessionId, Ticket>,
    /// Those that wait no longer, in the order in which they may be proposed.
    ready: VecDeque<(Submission, Footprint)>,
    /// The footprints of submissions that were taken out, and wait no longer.
    abandoned: Vec<Footprint>,
    /// Of all places in `blocked`, with or without their submissions.
    size: Size,
    pub(super) blocked_requests: usize,
    pub(super) ready_requests: usize,
    /// No blocked submission has an earlier deadline.
    pub(super) earliest_deadline: Option<Instant>,
}

impl HeldSubmissions {
    pub(super) fn is_empty(&self) -> bool {
        self.blocked.is_empty() && self.ready.is_empty()
    }

    pub(super) fn next_ticket(&mut self) -> Ticket {
        self.last_ticket += 1;
        self.last_ticket
    }

    /// Whether a submission has to stay behind an earlier one of its sessions.
    pub(super) fn has_earlier(&self, footprint: &Footprint) -> bool {
        footprint.sessions.iter().any(|session| self.latest.contains_key(session))
    }

    /// Whether a submission may be held, if all together may have this size.
    pub(super) fn has_room(&self, submission: &Submission, (requests, bytes): Size) -> bool {
        let fits = self.size.0 + submission.count as usize <= requests
            && self.size.1 + submission.requests.len() <= bytes;
        fits || submission.internal || self.blocked.is_empty()
    }

    /// Holds a submission until its ticket was unblocked `blockers` times, and the earlier ones of its sessions are ready.
    /// Returns it if it need not wait.
    pub(super) fn hold(
        &mut self,
        ticket: Ticket,
        mut blockers: usize,
        mut submission: Submission,
        footprint: Footprint,
    ) -> Option<(Submission, Footprint)> {
        for earlier in footprint.sessions.iter().filter_map(|session| self.latest.get(session)) {
            if let Some(earlier) = self.blocked.get_mut(earlier) {
                earlier.successors.push(ticket);
                blockers += 1;
            }
        }
        if blockers == 0 {
            return Some((submission, footprint));
        }
        if submission.internal {
            submission.deadline = submission.deadline.max(submission.submitted + INTERNAL_LIMIT);
        }
        let size = (submission.count as usize, submission.requests.len());
        self.size = (self.size.0 + size.0, self.size.1 + size.1);
        self.latest.extend(footprint.sessions.iter().map(|session| (*session, ticket)));
        self.blocked_requests += submission.count as usize;
        self.earliest_deadline = self.earliest_deadline.into_iter().chain([submission.deadline]).min();
        self.blocked.insert(
            ticket,
            Held { submission: Some(submission), footprint, size, blockers, successors: Vec::new() },
        );
        None
    }

    /// Takes one blocker from each of these tickets.
    pub(super) fn unblock(&mut self, tickets: Vec<Ticket>) {
        let mut tickets = VecDeque::from(tickets);
        while let Some(ticket) = tickets.pop_front() {
            let Some(held) = self.blocked.get_mut(&ticket) else { continue };
            held.blockers -= 1;
            if held.blockers == 0
                && let Some(held) = self.blocked.remove(&ticket)
            {
                tickets.extend(&held.successors);
                self.release(ticket, held);
            }
        }
        if self.blocked.is_empty() {
            self.earliest_deadline = None;
        }
    }

    fn release(&mut self, ticket: Ticket, Held { submission, footprint, size, .. }: Held) {
        self.size = (self.size.0 - size.0, self.size.1 - size.1);
        for session in &footprint.sessions {
            if self.latest.get(session) == Some(&ticket) {
                self.latest.remove(session);
            }
        }
        let Some(submission) = submission else { return self.abandoned.push(footprint) };
        self.blocked_requests -= submission.count as usize;
        self.ready_requests += submission.count as usize;
        self.ready.push_back((submission, footprint));
    }

    pub(super) fn first_ready(&self) -> Option<&Submission> {
        self.ready.front().map(|(submission, _)| submission)
    }

    pub(super) fn take_ready(&mut self) -> Option<(Submission, Footprint)> {
        self.ready.pop_front().inspect(|(submission, _)| self.ready_requests -= submission.count as usize)
    }

    pub(super) fn take_abandoned(&mut self) -> Vec<Footprint> {
        std::mem::take(&mut self.abandoned)
    }

    /// Takes out the blocked submissions that are `wanted`, oldest first.
    pub(super) fn take_blocked(&mut self, wanted: impl Fn(&Submission) -> bool) -> Vec<Submission> {
        let places = self.blocked.values_mut().map(|held| &mut held.submission);
        let taken: Vec<_> =
            places.filter_map(|place| place.take_if(|submission| wanted(submission))).collect();
        self.blocked_requests -= taken.iter().map(|submission| submission.count as usize).sum::<usize>();
        let left = self.blocked.values().filter_map(|held| held.submission.as_ref());
        self.earliest_deadline = left.map(|submission| submission.deadline).min();
        taken
    }

    /// Takes out all submissions, those of each session in their order.
    pub(super) fn take_all(&mut self) -> Vec<Submission> {
        let mut all = Vec::new();
        while let Some((submission, footprint)) = self.take_ready() {
            all.push(submission);
            self.abandoned.push(footprint);
        }
        if self.blocked_requests > 0 {
            all.append(&mut self.take_blocked(|_| true));
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::requests::Requests;

    /// Submissions are told apart by their deadlines, which are their tickets in seconds after `start`.
    fn hold(held: &mut HeldSubmissions, start: Instant, session: u64, blockers: usize) -> bool {
        let ticket = held.next_ticket();
        let submission = Requests::default().submission(start + Duration::from_secs(ticket), Box::new(drop));
        let mut footprint = Footprint::default();
        footprint.sessions.push(SessionId(session));
        held.hold(ticket, blockers, Submission { count: 1, ..submission }, footprint).is_none()
    }

    fn ready(held: &mut HeldSubmissions, start: Instant) -> Vec<u64> {
        std::iter::from_fn(|| held.take_ready())
            .map(|(ready, _)| (ready.deadline - start).as_secs())
            .collect()
    }

    /// Guarantees A-3, G-11.
    #[test]
    fn places_are_limited_until_they_are_unblocked_but_not_for_the_leader() {
        let (mut held, start) = (HeldSubmissions::default(), Instant::now());
        let one = |internal| Submission {
            count: 1,
            internal,
            ..Requests::default().submission(start, Box::new(drop))
        };
        assert!(hold(&mut held, start, 7, 1) && hold(&mut held, start, 8, 1));
        held.take_blocked(|_| true);
        assert_eq!([false, true].map(|internal| held.has_room(&one(internal), (2, 100))), [false, true]);
        held.unblock(vec![1]);
        assert!(held.has_room(&one(false), (2, 100)));

        assert!(held.hold(3, 1, one(true), Footprint::default()).is_none());
        let lease = Duration::from_millis(bramah_machine::caching::MAX_CACHE_LEASE_MS.into());
        assert!(held.take_blocked(|submission| submission.deadline <= start + 2 * lease).is_empty());
    }

    #[test]
    fn a_session_keeps_its_order_even_if_one_in_between_is_given_up() {
        let (mut held, start) = (HeldSubmissions::default(), Instant::now());
        let is_held =
            [(7, 2), (7, 1), (7, 0), (8, 0)].map(|(of, blockers)| hold(&mut held, start, of, blockers));
        assert_eq!(is_held, [true, true, true, false]);

        assert_eq!(held.take_blocked(|submission| (submission.deadline - start).as_secs() == 2).len(), 1);
        held.unblock(vec![2, 1]);
        assert_eq!((ready(&mut held, start), held.blocked_requests), (vec![], 2));
        held.unblock(vec![1]);
        assert_eq!((ready(&mut held, start), held.take_abandoned().len()), (vec![1, 3], 1));
        assert!(held.is_empty() && !hold(&mut held, start, 7, 0));
    }
}
