//! Submissions that wait for caches, and those that must stay behind them because they are of the same session.

use std::collections::{BTreeMap, VecDeque};

use bramah_machine::SessionId;
use bramah_machine::caching::Footprint;
use tokio::time::Instant;

use super::submission::Submission;
use crate::caches::Ticket;

struct Held {
    /// `None`: it was taken out. Its place stays, and keeps later submissions of its session behind earlier ones.
    submission: Option<Submission>,
    footprint: Footprint,
    /// How many paths and earlier submissions it waits for.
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

    /// Holds a submission until its ticket was unblocked `blockers` times, and the earlier ones of its sessions are ready.
    /// Returns it if it need not wait.
    pub(super) fn hold(
        &mut self,
        ticket: Ticket,
        mut blockers: usize,
        submission: Submission,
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
        self.latest.extend(footprint.sessions.iter().map(|session| (*session, ticket)));
        self.blocked_requests += submission.count as usize;
        self.earliest_deadline = self.earliest_deadline.into_iter().chain([submission.deadline]).min();
        self.blocked.insert(
            ticket,
            Held { submission: Some(submission), footprint, blockers, successors: Vec::new() },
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

    fn release(&mut self, ticket: Ticket, Held { submission, footprint, .. }: Held) {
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
    use std::time::Duration;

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
