//! Whether a leader stays, resigns or hands over (guarantees G-6, G-8, G-13 and G-15).
//!
//! A leader that serves badly *resigns*, because a hand-over would need several round trips on the same bad links. One
//! that serves, but not as well as another voter would, *hands over* to that voter.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::time::Duration;

use bramah_machine::planted::{self, Bug};
use bramah_wire::limits::ARBITER_PRIORITY;

use super::cause::{Ailment, Doubt, Motive, NoLeader};
use super::damper::{Concern, Damper};
use super::fitness::{self, Fitness, Voter, is_much_nearer, patience, syncs_much_faster};
use super::limits::{
    COMMIT_LIMIT, HANG, LONGEST_SYNC, PRIORITY_MARGIN, PROBATION, REPORT_AGE, STARVATION_LIMIT, SYNCS,
};
use super::verdict::{Action, PassedOver, Stance};
use super::view::{Peer, View};
use crate::consensus::ReplicaId;

/// One term of this replica as the leader.
pub(super) struct Tenure {
    pub(super) term: u64,
    began: Duration,
    /// When the commit index advanced, and to what. The first is the last that a voter which keeps up must have.
    commits: VecDeque<(Duration, u64)>,
}

/// One decision of a leader.
pub(super) struct Round<'a> {
    view: &'a View,
    damper: &'a mut Damper,
    voters: Vec<Voter<'a>>,
    /// How long ago this replica was elected.
    elected: Duration,
    has_committed: bool,
}

impl Tenure {
    pub(super) fn begin(view: &View) -> Self {
        Self { term: view.term, began: view.now, commits: [(view.now, 0)].into() }
    }

    pub(super) fn round<'a>(&mut self, view: &'a View, damper: &'a mut Damper) -> Round<'a> {
        let has_committed = self.commits.back().is_none_or(|(_, index)| *index != view.log.committed);
        self.commits.extend(has_committed.then_some((view.now, view.log.committed)));
        while self.commits.get(1).is_some_and(|(at, _)| view.now - *at >= REPORT_AGE) {
            self.commits.pop_front();
        }
        let voters = fitness::voters(view, self.commits[0].1);
        Round { view, damper, voters, elected: view.now - self.began, has_committed }
    }
}

/// Resigning.
impl Round<'_> {
    pub(super) fn stance(&mut self) -> Stance {
        let view = self.view;
        let resign = |doubt| Stance::Resign(NoLeader::InDoubt(doubt));
        let has_majority = view.is_majority(|id| self.answers(id));
        let without_majority = self.damper.weigh(Concern::NoMajority, !has_majority);
        let without_commit =
            self.damper.weigh(Concern::NoCommit, !self.has_committed && view.log.last > view.log.committed);
        let is_starved = self.is_starved();
        if self.damper.weigh(Concern::Starved, is_starved) > STARVATION_LIMIT {
            if is_starved {
                // The resignation must last until it has passed the bad links.
                self.damper.set(Concern::Starved, STARVATION_LIMIT * 2);
            }
            return resign(match () {
                // openraft takes no answers while it waits for the disk.
                () if view.disk.wait > COMMIT_LIMIT => Doubt::HungDisk,
                // What silent voters have said of their links may no longer be true.
                () if !has_majority => Doubt::NoMajority,
                () => Doubt::BadLinks,
            });
        }
        if !has_majority {
            // The entries only begin to be late when the majority is back.
            self.damper.set(Concern::NoCommit, without_commit.min(COMMIT_LIMIT / 2));
            return match without_majority > view.tuning.election_max && !planted::is(Bug::LateAnswerIgnored) {
                true => resign(Doubt::NoMajority),
                false => Stance::Wait(NoLeader::InDoubt(Doubt::NoMajority)),
            };
        }
        let doubt = match () {
            () if without_commit > self.commit_limit() => Doubt::NoCommit,
            () if !view.is_majority(|id| self.answers(id) && self.can_forward(id)) => Doubt::NoForwarding,
            () => return Stance::Lead,
        };
        // Otherwise an election would only stop the reads, and restart the transfer of a snapshot.
        if self.others_could_commit() { resign(doubt) } else { Stance::Lead }
    }

    /// The election counts as an answer.
    fn answers(&self, id: ReplicaId) -> bool {
        let Some(peer) = self.view.peer(id) else { return id == self.view.id };
        fitness::answers(self.view, peer) || self.elected < patience(self.view, peer)
    }

    /// Whether this leader can serve a voter's clients. What the voter said before this term may be outdated.
    fn can_forward(&self, id: ReplicaId) -> bool {
        self.view.peer(id).is_none_or(|Peer { condition, answer_limit, .. }| {
            !(condition.cannot_forward || condition.disk_is_stalled) || self.elected <= *answer_limit
        })
    }

    fn commit_limit(&self) -> Duration {
        let working = self.view.voters().filter(|peer| peer.is_up() && !peer.condition.disk_is_stalled);
        let syncs = working.clone().map(|peer| peer.sync().unwrap_or(Duration::MAX));
        // Twice the usual bound, because an election does not cure slow disks.
        let sync = syncs.fold(self.view.disk.sync, Duration::max).min(LONGEST_SYNC * 2);
        let allowance = working.map(|peer| peer.allowance).max().unwrap_or_default();
        COMMIT_LIMIT.max(self.view.tuning.election_max * 2) + allowance * 2 + sync * SYNCS
    }

    /// Whether the answers of the majority that this leader serves are much older, or stall much more often, than they
    /// would for any voter of a majority without this leader.
    fn is_starved(&self) -> bool {
        let view = self.view;
        // A voter that cannot forward may acknowledge entries promptly, but the clients are at the others.
        let is_served = |peer: &Peer| !peer.condition.disk_is_stalled && self.can_forward(peer.id);
        let age = view.of_majority(|peer| peer.answer_age.filter(|_| is_served(peer)));
        let excess = age.unwrap_or_default().saturating_sub(view.tuning.election_max);
        let stalls = view.majority_stalls(|peer| peer.stall_percent).unwrap_or(0);
        let better = view.voters().filter(|peer| peer.is_up()).filter(|peer| {
            is_much_nearer(view, peer, excess)
                || peer.condition.max_stall_percent.is_some_and(|most| stalls > most)
        });
        // A voter also speaks for those that this leader cannot ask, and for those that cannot ask this leader. These
        // do not learn of its losses, and so probe too seldom to show that their own links are better.
        let is_apart = |peer: &Peer| !peer.is_up() || !self.can_forward(peer.id);
        let speaks_for = |peer: &Peer, id| {
            peer.id == id || peer.condition.fit_voters.contains(&id) && view.peer(id).is_some_and(is_apart)
        };
        view.is_majority(|id| better.clone().any(|peer| speaks_for(peer, id)))
            && self.others_could_commit()
            && !planted::is(Bug::LossyLeaderStays)
    }

    /// Whether some voter could commit with a majority that does not include this leader. That voter says whom it reaches,
    /// because this leader may not reach them itself.
    fn others_could_commit(&self) -> bool {
        let able = || self.voters.iter().filter(|it| it.fitness.can_commit()).map(|it| it.peer);
        able().filter(|peer| peer.is_up()).any(|leader| {
            let is_reached = |id| id == leader.id || leader.condition.fit_voters.contains(&id);
            self.view.is_majority(|id| is_reached(id) && able().any(|peer| peer.id == id))
        })
    }
}

/// Handing over.
impl Round<'_> {
    /// An ailing leader hands over at once, if the sound voters are a majority without it. Otherwise its successor would
    /// still have to wait for a bad disk.
    pub(super) fn relief(
        &mut self,
        ailment: Option<Ailment>,
        actions: &mut Vec<Action>,
    ) -> Option<(ReplicaId, Motive)> {
        let lasted =
            self.damper.weigh(Concern::Ailing, ailment.is_some() && !planted::is(Bug::SlowLeaderStays));
        let ailment = ailment.filter(|_| !lasted.is_zero())?;
        // The others may have the same problem, so only what they have said since then counts.
        let is_current = |peer: &Peer| peer.condition_age.is_some_and(|age| age < lasted);
        let reachable = self.voters.iter().filter(|it| it.peer.is_up());
        actions
            .extend(reachable.clone().filter(|it| !is_current(it.peer)).map(|it| Action::Probe(it.peer.id)));
        let better = reachable.filter(|Voter { peer, fitness }| {
            let is_faster = match ailment {
                Ailment::SlowDisk { sync, .. } => syncs_much_faster(Some(peer), sync),
                Ailment::FullDisk { .. } | Ailment::Memory { .. } => true,
            };
            // A disk that hangs is worse than any that does not. One that hung with it would have said so by now.
            let outlasts = peer.condition_age.is_some_and(|age| self.view.disk.wait > age + HANG * 2);
            outlasts && fitness.can_commit()
                || is_current(peer) && fitness.is_sound() && !peer.condition.disk_was_slow && is_faster
        });
        let is_better = |id| better.clone().any(|it| it.peer.id == id);
        let successor =
            self.view.is_majority(is_better).then(|| fitness::successor(self.view, is_better))??;
        Some((successor, Motive::Ailing(ailment)))
    }

    /// The best of the fit voters that have been the better leader throughout their probation.
    pub(super) fn better_voter(&mut self) -> Option<(ReplicaId, Motive)> {
        let mut passed = Vec::new();
        for voter @ Voter { peer, .. } in &self.voters {
            let concern = Concern::Better(peer.id);
            let motive = self.motive(voter);
            if !peer.is_up() {
                self.damper.set(concern, Duration::ZERO);
            }
            if self.damper.weigh(concern, motive.is_some()) >= self.probation(peer.id) {
                passed.extend(motive.map(|motive| (voter, motive)));
            }
        }
        let best = passed.into_iter().min_by_key(|(it, _)| (Reverse(it.peer.priority()), it.commit_time()));
        best.map(|(voter, motive)| (voter.peer.id, motive))
    }

    /// The two motives never undo each other. A higher priority gets the lead while it is slower by at most
    /// [`PRIORITY_MARGIN`], and loses it only when it is much slower even without that margin.
    fn motive(&self, Voter { peer, fitness }: &Voter<'_>) -> Option<Motive> {
        let view = self.view;
        let margin = match peer.priority() {
            _ if *fitness != Fitness::Fit => return None,
            priority if priority > view.priority => return Some(Motive::Priority),
            priority if priority == view.priority => Duration::ZERO,
            ARBITER_PRIORITY => return None,
            _ => PRIORITY_MARGIN,
        };
        let ours = view.of_majority(Peer::commit_cost)?;
        let theirs = peer.majority_cost()?;
        let is_better =
            is_much_nearer(view, peer, ours.saturating_sub(margin)) && !planted::is(Bug::LossyLeaderStays);
        is_better.then_some(Motive::Links { ours, theirs })
    }

    /// An arbiter only waits until it knows the priorities of all voters.
    fn probation(&self, id: ReplicaId) -> Duration {
        let least = if self.view.priority == ARBITER_PRIORITY { REPORT_AGE } else { PROBATION };
        least + self.damper.penalty(id, self.view.now)
    }

    pub(super) fn passed_over(&self) -> Option<PassedOver> {
        let preferred = self.voters.iter().filter(|it| it.peer.priority() > self.view.priority);
        let Voter { peer, fitness } = *preferred.max_by_key(|it| (it.peer.priority(), it.fitness))?;
        let probation_left =
            self.probation(peer.id).saturating_sub(self.damper.evidence(Concern::Better(peer.id)));
        Some(PassedOver { id: peer.id, fitness, probation_left })
    }
}
