//! The calls that a replica numbers for clients that cannot, so that each is done once although it is sent again after an election.

use std::collections::VecDeque;
use std::ops::Range;

use bramah_cell::Requests;
use bramah_machine::keyspace::Origin;

use crate::admission::Submission;

/// Requests to submit together, with their numbers.
pub(super) type Unsent = (Requests, Range<u64>);

/// The calls without a reply, each with what its answer needs.
pub(super) struct NumberedCalls<W> {
    /// From the oldest one without a reply on.
    waiting: VecDeque<Option<W>>,
    /// The number of the call before these. Numbers begin at 1.
    settled: u64,
    /// The newest calls, which are not submitted yet.
    unsent: Submission<()>,
}

impl<W> Default for NumberedCalls<W> {
    fn default() -> Self {
        Self { waiting: VecDeque::new(), settled: 0, unsent: Submission::default() }
    }
}

impl<W> NumberedCalls<W> {
    fn next_number(&self) -> u64 {
        self.settled + 1 + self.waiting.len() as u64
    }

    /// The origin of the next call.
    pub(super) fn origin(&self, sender: u64) -> Origin {
        Origin { sender, number: self.next_number(), settled: self.settled }
    }

    /// Adds the next call. Returns the earlier ones if it does not fit into their submission, and whether it begins one.
    pub(super) fn push(&mut self, encoded: &[u8], waiting: W) -> (Option<Unsent>, bool) {
        let full = (!self.unsent.has_room(encoded)).then(|| self.take_unsent());
        bramah_cell::internal::push_repeatable(&mut self.unsent.requests, encoded)
            .expect("encoding has checked the length");
        self.unsent.calls.push(());
        self.waiting.push_back(Some(waiting));
        (full, self.unsent.calls.len() == 1)
    }

    pub(super) fn take_unsent(&mut self) -> Unsent {
        let Submission { requests, calls } = std::mem::take(&mut self.unsent);
        let next = self.next_number();
        (requests, next - calls.len() as u64..next)
    }

    /// The oldest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u64, &W)> {
        (self.settled + 1..).zip(&self.waiting).filter_map(|(number, place)| Some((number, place.as_ref()?)))
    }

    /// The numbers of the oldest calls, as far as they are overdue.
    pub(super) fn overdue(&self, is_overdue: impl Fn(&W) -> bool) -> Range<u64> {
        let last = self.iter().take_while(|(_, call)| is_overdue(call)).last();
        self.settled + 1..last.map_or(self.settled, |(number, _)| number) + 1
    }

    fn place(&mut self, number: u64) -> Option<&mut Option<W>> {
        self.waiting.get_mut(number.checked_sub(self.settled + 1)? as usize)
    }

    pub(super) fn get_mut(&mut self, number: u64) -> Option<&mut W> {
        self.place(number)?.as_mut()
    }

    pub(super) fn take(&mut self, number: u64) -> Option<W> {
        let waiting = self.place(number)?.take()?;
        while self.waiting.pop_front_if(|place| place.is_none()).is_some() {
            self.settled += 1;
        }
        Some(waiting)
    }
}
