//! Decides whether a replica leads, hands over, resigns, campaigns or serves, when it writes a snapshot, and when a spare
//! takes over.
//!
//! [`Policy::decide`] gets one [`View`] of the members and returns a [`Verdict`]. The module has no I/O, clock, lock or
//! randomness, and does not know openraft, so the scripts in `testdata` test every rule without a cell. Safety depends on
//! none of it: any replica may start an election at any time (Raft §5.2).

mod limits;
mod view;
mod cause;
mod damper;
mod fitness;
mod verdict;
mod leader;
mod follower;
mod serving;
mod background;
mod spares;
#[cfg(test)]
mod tests;

use std::time::Duration;

use self::background::Background;
pub(crate) use self::background::{archive_hold_bytes, bytes_to_keep_free, is_cell_busy, most_log_bytes};
use self::cause::Doubt;
pub(crate) use self::cause::{Ailment, Loss, Motive, NoLeader};
pub use self::cause::{Outage, OutageCause};
use self::damper::Damper;
pub(crate) use self::fitness::{answers, successor};
use self::follower::Follower;
pub(crate) use self::follower::{is_loyal, round_allowance};
use self::leader::Tenure;
pub(crate) use self::limits::{LARGE_BYTES, SEGMENT_SHARE, STATE_SHARE};
use self::limits::{PROBATION, REPORT_AGE};
use self::serving::Outages;
pub(crate) use self::spares::{Absences, Reserve, is_dead};
pub use self::spares::{Countdown, Harm, Outlook};
pub(crate) use self::verdict::{Action, Stance, Verdict};
pub use self::verdict::{Hindrance, Serving};
pub(crate) use self::view::{Disk, Heard, Log, Peer, Role, State, View};
use crate::consensus::ReplicaId;

/// What the policy remembers between its decisions.
#[derive(Default)]
pub(crate) struct Policy {
    verdict: Verdict,
    decided_at: Duration,
    due_at: Duration,
    damper: Damper,
    tenure: Option<Tenure>,
    follower: Follower,
    outages: Outages,
    background: Background,
    /// The last leader that this replica named, with its term.
    named: Option<(u64, ReplicaId)>,
    /// The voter to which this replica is handing over.
    successor: Option<ReplicaId>,
    /// No hand-over begins before this.
    rest_until: Duration,
    /// The last ailment, and the last slow sync, each with its time.
    ailed: Option<(Duration, Ailment)>,
    was_slow: Option<(Duration, Duration)>,
}

impl Policy {
    /// Call this whenever something has changed, and at [`Policy::due_at`] at the latest.
    pub(crate) fn decide(&mut self, view: &View) -> (Verdict, Vec<Action>) {
        let now = view.now;
        let heartbeat = view.tuning.heartbeat;
        // A decision that comes late adds no more evidence than one that is on time.
        self.damper.ran = now.min(self.due_at + heartbeat) - std::mem::replace(&mut self.decided_at, now);
        self.note_ailment(view);
        let mut actions = Vec::new();
        self.tenure.take_if(|tenure| view.role != Role::Leader || tenure.term != view.term);
        self.verdict.passed_over = None;
        (self.verdict.stance, self.due_at) = match view.role {
            Role::Leader => (self.lead(view, &mut actions), now + heartbeat),
            _ => self.follower.decide(view, now > self.due_at + heartbeat / 2, &mut actions),
        };
        let leader = self.verdict.stance.leader(view.id).ok().filter(|id| view.members.contains(id));
        if let Some(leader) = leader {
            self.note_leader(view, leader);
        }
        self.verdict.outage = self.outages.outage(view, leader.is_some(), &mut self.damper);
        // Throttling comes back with the next snapshot, and two missed KeepAlives end a lease.
        let was_throttled = view.state.throttled_ago.is_some_and(|ago| ago < PROBATION);
        self.verdict.sheds_sessions = was_throttled && self.verdict.stance != Stance::Lead;
        self.background.decide(view, &mut actions);
        (self.verdict.clone(), actions)
    }

    /// When the next decision is due, as a time of the view.
    pub(crate) fn due_at(&self) -> Duration {
        self.due_at
    }

    /// How long a campaign lets the other voters go first.
    pub(crate) fn head_start_of_others(&self, view: &View) -> Duration {
        follower::head_start_of_others(view, self.damper.setbacks(view.id, view.now) > 0)
    }

    fn note_ailment(&mut self, view: &View) {
        let ailment = view.ailment();
        if let Some(Ailment::SlowDisk { sync, .. }) = ailment {
            self.was_slow = Some((view.now, sync));
        }
        self.was_slow.take_if(|(at, _)| view.now - *at >= PROBATION);
        self.verdict.slow_sync = self.was_slow.map(|(_, sync)| sync);
        // A slow disk shows only now and then, and the other voters need time to say how theirs are.
        self.ailed.take_if(|(at, _)| view.now - *at >= REPORT_AGE);
        self.ailed = ailment.map(|ailment| (view.now, ailment)).or(self.ailed);
    }

    fn lead(&mut self, view: &View, actions: &mut Vec<Action>) -> Stance {
        let tenure = self.tenure.get_or_insert_with(|| {
            self.damper.begin_term();
            Tenure::begin(view)
        });
        let mut round = tenure.round(view, &mut self.damper);
        let stance = round.stance();
        let relief = round.relief(self.ailed.map(|(_, ailment)| ailment), actions);
        let successor = relief.or(round.better_voter());
        match stance {
            Stance::Lead => self.verdict.passed_over = round.passed_over(),
            // Its heartbeats pass and other messages do not, which would be the same if it were elected again.
            Stance::Resign(NoLeader::InDoubt(doubt)) if doubt != Doubt::NoMajority => {
                self.damper.note_setback(view.id, view.now);
            }
            _ => {}
        }
        if stance == Stance::Lead
            && view.now >= self.rest_until
            && let Some((id, motive)) = successor
        {
            (self.successor, self.rest_until) = (Some(id), view.now + PROBATION);
            actions.push(Action::HandOver(id, motive));
        }
        stance
    }

    fn note_leader(&mut self, view: &View, leader: ReplicaId) {
        let named = self.named.replace((view.term, leader));
        if named == self.named {
            return;
        }
        self.verdict.elections += 1;
        let priority = |id| view.peer(id).map_or(view.priority, Peer::priority);
        let was_deposed =
            named.map(|(_, old)| old).filter(|old| *old != view.id && priority(*old) > priority(leader));
        let has_failed = self.successor.take().filter(|successor| *successor != leader);
        for id in was_deposed.into_iter().chain(has_failed) {
            self.damper.note_setback(id, view.now);
        }
    }
}
