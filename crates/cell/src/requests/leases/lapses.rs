//! How a dead client's session ends although no leader lasts for a whole lease (guarantee S-10).
//!
//! 1. The leader records when the lease of a silent session is *due*. It removes the record when it hears the client, but the
//!    renewal does not wait for that, so that a full disk or a long queue costs no live client its session.
//! 2. A later leader therefore cannot rely on the record, and gives the session its full lease. But if it has not heard the
//!    client when the lease is due, it refuses all further renewals, and records when the lease *ends*.
//! 3. Every later leader ends the session at that time.

use std::time::Duration;

use bramah_machine::internal::{LAPSE_VERSION, Lapse, RecordLapses, is_revoked, lapse_of, lapses};
use bramah_machine::planted::{self, Bug};
use bramah_machine::{SessionId, State};

use super::{LATE, LONGEST_LEASE, Lease, Leases, Table, Tenure};

/// How many lapses go into one command, or into a handover.
pub(super) const AT_ONCE: usize = 10_000;

fn whole_ms(time: Duration) -> u64 {
    time.as_millis() as u64 + 1
}

impl Table {
    pub(super) fn is_closed(&self, id: SessionId) -> bool {
        matches!(self.lapses.get(&id), Some(Lapse::Ends(_)))
    }

    /// The state counts too, because a renewal may come before this leader has looked at it.
    pub(super) fn may_renew(&self, id: SessionId, state: &State) -> bool {
        !self.is_closed(id) && !is_revoked(state, id) && !matches!(lapse_of(state, id), Some(Lapse::Ends(_)))
    }

    /// Takes over the lapse of a session that this leader has not heard. Returns what is left of its lease of `length`.
    pub(super) fn inherit(
        &mut self,
        id: SessionId,
        length: Duration,
        tenure: Tenure,
        state: &State,
    ) -> Duration {
        // This term may be too short for anybody to miss a renewal.
        let is_urgent = tenure.follows_recent_election && state.version() >= LAPSE_VERSION;
        let recorded = lapse_of(state, id).filter(|_| !planted::is(Bug::ElectionRestartsLeases));
        let lapse = recorded.or(is_urgent.then(|| Lapse::Due(tenure.time_ms + whole_ms(length))));
        self.lapses.extend(lapse.map(|lapse| (id, lapse)));
        match lapse {
            Some(Lapse::Ends(time_ms)) => Duration::from_millis(time_ms.saturating_sub(tenure.time_ms)),
            _ => length,
        }
    }

    pub(super) fn postpone_lapses(&mut self, by: Duration) {
        for lapse in self.lapses.values_mut() {
            if let Lapse::Due(time_ms) = lapse {
                *time_ms += whole_ms(by);
            }
        }
    }

    fn update_lapses(&mut self, Tenure { time_ms, asked_at: now, .. }: Tenure) {
        let patience = if self.is_congested(now) { whole_ms(LONGEST_LEASE) } else { 0 };
        for (id, lease) in &self.ends {
            let Lease::Running { began, end, .. } = *lease else { continue };
            let end_ms = time_ms + whole_ms(end.saturating_duration_since(now));
            match self.lapses.get_mut(id) {
                // Clients renew after a third of the lease.
                None if began + (end - began) / 3 + LATE <= now => {
                    self.lapses.insert(*id, Lapse::Due(end_ms));
                }
                Some(lapse) if matches!(*lapse, Lapse::Due(due_ms) if due_ms + patience <= time_ms) => {
                    *lapse = Lapse::Ends(end_ms);
                }
                _ => {}
            }
        }
    }
}

impl Leases {
    /// What the state lacks of the lapses that this leader knows. While there are any, there is a command even if it is empty,
    /// because the next leader continues from the time of the last entry. Call [`Leases::overdue`] with the same state first.
    pub(crate) fn next_lapses(&self, tenure: Tenure, state: &State) -> Option<RecordLapses> {
        let mut table = self.table.lock();
        let term = tenure.leader.term;
        if table.term != term || state.version() < LAPSE_VERSION {
            return None;
        }
        table.update_lapses(tenure);
        table.lapses.retain(|id, _| state.session(*id).is_some());
        let is_heard = |id: &SessionId| !table.lapses.contains_key(id) && !planted::is(Bug::RecordedEndStays);
        let heard = lapses(state).map(|(id, _)| id).filter(is_heard).map(|id| (id, None));
        let known = table.lapses.iter().map(|(id, lapse)| (*id, Some(*lapse)));
        let unrecorded = known.filter(|(id, lapse)| lapse_of(state, *id) != *lapse);
        let mut lapses: Vec<_> = heard.chain(unrecorded).take(AT_ONCE).collect();
        lapses.sort_unstable_by_key(|(id, _)| *id);
        (!lapses.is_empty() || !table.lapses.is_empty()).then_some(RecordLapses { term, lapses })
    }

    /// Waits for sessions whose lapse a renewal has made obsolete. The term may be over before the next check. Cancel-safe.
    pub(crate) async fn next_heard(&self) -> RecordLapses {
        loop {
            {
                let mut table = self.table.lock();
                let term = table.term;
                let rest = table.heard.len().saturating_sub(AT_ONCE);
                let lapses: Vec<_> = table.heard.drain(rest..).map(|id| (id, None)).collect();
                if !lapses.is_empty() && !planted::is(Bug::RecordedEndStays) {
                    return RecordLapses { term, lapses };
                }
            }
            self.has_heard.notified().await;
        }
    }
}
