//! How a leader that outlives its term spares its successor a full lease for each silent session (guarantee S-10).
//!
//! A leader that learns of a newer term renews no more leases, so it knows the most that any client can still believe. It
//! sends that with its next barrier. A successor that gets no handover merely waits longer.

use std::time::Duration;

use bramah_machine::planted::{self, Bug};
use bramah_machine::{SessionId, State};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::lapses::AT_ONCE;
use super::{Lease, Leases, Table, Tenure, millis};
use crate::consensus::ReplicaId;

/// What was left of the leases of silent sessions when a leader last checked them. The time since then is not deducted,
/// because no client could renew its lease.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Handover {
    term: u64,
    leader: ReplicaId,
    rests: Vec<(SessionId, Duration)>,
}

impl Table {
    /// Drops the leases of an earlier term, except for their handover. Returns `false` if a later term has begun.
    pub(super) fn enter(&mut self, term: u64) -> bool {
        if term > self.term {
            let old = std::mem::replace(self, Self::of(term));
            [old.silent_leases(), old.handover].into_iter().flatten().for_each(|it| self.keep(it));
        }
        self.term == term
    }

    fn keep(&mut self, handover: Handover) {
        self.handover.take_if(|kept| kept.term <= handover.term);
        self.handover.get_or_insert(handover);
    }

    fn silent_leases(&self) -> Option<Handover> {
        let (leader, checked) = self.checked?;
        let rest_if_silent = |(id, lease): (&SessionId, &Lease)| match *lease {
            Lease::Running { is_renewed: true, .. } if !self.lapses.contains_key(id) => None,
            Lease::Running { end, .. } => Some((*id, end.saturating_duration_since(checked))),
            Lease::Ending { .. } => Some((*id, Duration::ZERO)),
        };
        let mut rests: Vec<_> = self.ends.iter().filter_map(rest_if_silent).collect();
        rests.sort_unstable_by_key(|(id, rest)| (*rest, *id));
        rests.truncate(AT_ONCE);
        Some(Handover { term: self.term, leader, rests })
    }

    /// Shortens the leases that nobody has renewed since the handover.
    pub(super) fn take_over(&mut self, tenure: Tenure, state: &State, now: Instant) {
        let is_direct = |it: &Handover| {
            tenure.predecessor.is_some_and(|leader| (leader.term, leader.node_id) == (it.term, it.leader))
                && !planted::is(Bug::ElectionRestartsLeases)
        };
        for (id, rest) in self.handover.take().filter(is_direct).into_iter().flat_map(|it| it.rests) {
            // An announcement must outlast the extra time that this leader has given.
            if let Some(Lease::Running { began, end, is_renewed: false }) = self.ends.get_mut(&id)
                && !self.announcements.iter().any(|it| it.id == id)
                && let Some(session) = state.session(id)
            {
                *end = (*end).min(now + rest);
                // The wait for a KeepAlive in a crowd counts from `began`. The extra time that an announcement had
                // given this lease says nothing about when its client was last heard.
                *began = end.checked_sub(millis(session.lease_ms)).map_or(*began, |heard| heard.min(*began));
            }
        }
    }
}

impl Leases {
    /// What the leader of `term` should be told. No lease of an earlier term is renewed from now on.
    pub(crate) fn handover_for(&self, term: u64) -> Option<Handover> {
        let mut table = self.table.lock();
        table.enter(term);
        table.handover.clone()
    }

    pub(crate) fn note_delivered(&self, handover: &Handover) {
        self.table.lock().handover.take_if(|kept| kept.term == handover.term);
    }

    /// The next check of the leases applies it, if it is from the direct predecessor.
    pub(crate) fn receive(&self, handover: Handover) {
        self.table.lock().keep(handover);
    }
}
