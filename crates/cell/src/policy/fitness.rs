//! The one definition of a fit voter, and what a replica says about its own fitness.

use std::time::Duration;

use bramah_wire::limits::ARBITER_PRIORITY;

use super::cause::Ailment;
use super::limits::{COST_FACTOR, COST_MARGIN, HANG, MAX_LAG, PRIORITY_MARGIN, SYNC_FACTOR, SYNCS};
use super::view::{Peer, View};
use crate::consensus::ReplicaId;

/// The worst that a leader knows about another voter, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(crate) enum Fitness {
    #[error("it is receiving a snapshot")]
    GetsSnapshot,
    #[error("its disk is full or slow, and takes no entries")]
    StalledDisk,
    #[error("it reaches no majority, or may not vote yet")]
    Isolated,
    #[error("it is near its memory limit, and throttles writes")]
    Throttled,
    #[error("its disk is full or slow")]
    SlowDisk,
    #[error("its links lose packets")]
    Lossy,
    #[error("it does not answer the leader, or cannot reach it")]
    Unreachable,
    #[error("it has not caught up with the log")]
    Lagging,
    #[error("its links or its disk would make writes much slower")]
    Distant,
    #[error("it is fit to lead")]
    Fit,
}

impl Fitness {
    /// It could help another leader to commit, however slowly.
    pub(super) fn can_commit(self) -> bool {
        self > Fitness::Isolated
    }

    /// Nothing is wrong with its disk or its memory.
    pub(super) fn is_sound(self) -> bool {
        self > Fitness::SlowDisk
    }
}

#[derive(Clone, Copy)]
pub(super) struct Voter<'a> {
    pub(super) peer: &'a Peer,
    pub(super) fitness: Fitness,
}

impl Voter<'_> {
    /// Its round trip to a majority plus a disk sync, if it is fit.
    pub(super) fn commit_time(&self) -> Option<Duration> {
        let (cost, sync) = self.peer.majority_cost().zip(self.peer.sync())?;
        (self.fitness == Fitness::Fit).then_some(cost + sync)
    }
}

/// The other voters. One that lacks the entry `needed` lags.
pub(super) fn voters(view: &View, needed: u64) -> Vec<Voter<'_>> {
    let mut voters: Vec<_> =
        view.voters().map(|peer| Voter { peer, fitness: fitness(view, peer, needed) }).collect();
    let own = view.of_majority(Peer::commit_cost).map(|cost| cost + view.disk.sync);
    let times = voters.iter().map(|it| (it.peer.priority(), it.commit_time())).chain([(view.priority, own)]);
    // An arbiter sets no standard, or a well-connected one would keep the lead.
    let best = times.filter(|(priority, _)| *priority != ARBITER_PRIORITY).filter_map(|(_, time)| time).min();
    for voter in &mut voters {
        if best.is_some_and(|best| voter.commit_time() > Some(best + PRIORITY_MARGIN)) {
            voter.fitness = Fitness::Distant;
        }
    }
    voters
}

fn fitness(view: &View, peer: &Peer, needed: u64) -> Fitness {
    let said = &peer.condition;
    let has_caught_up = peer.matched.is_some_and(|has| has >= needed && has + MAX_LAG >= view.log.last);
    match () {
        () if peer.gets_snapshot => Fitness::GetsSnapshot,
        // What it said is outdated.
        () if !peer.is_up() => Fitness::Unreachable,
        () if said.disk_is_stalled => Fitness::StalledDisk,
        () if !said.fit_to_commit => Fitness::Isolated,
        () if said.is_throttled => Fitness::Throttled,
        () if said.majority_cost_us.is_none() => Fitness::SlowDisk,
        // If this leader's majority loses packets too, the voter is no worse.
        () if (said.loses_packets || peer.stall_percent > 0) && !view.loses_packets() => Fitness::Lossy,
        () if !answers(view, peer) || peer.drops_large_packets || said.cannot_forward => Fitness::Unreachable,
        () if said.applies_late || !has_caught_up => Fitness::Lagging,
        () => Fitness::Fit,
    }
}

/// How old the answers of a member may be. One whose process has ended gets no allowance.
pub(super) fn patience(view: &View, peer: &Peer) -> Duration {
    view.tuning.election_max + if peer.refuses { Duration::ZERO } else { peer.allowance }
}

/// Whether a member has acknowledged something that this leader sent recently.
pub(crate) fn answers(view: &View, peer: &Peer) -> bool {
    peer.answer_age.is_some_and(|age| age < patience(view, peer))
}

/// The voter to which a leader that must go hands over: a fit one by priority, or else one that answers, and of these the
/// one with the most complete log.
pub(crate) fn successor(view: &View, among: impl Fn(ReplicaId) -> bool) -> Option<ReplicaId> {
    let merit = |Voter { peer, fitness }: &Voter<'_>| {
        (
            (*fitness == Fitness::Fit).then(|| peer.priority()),
            peer.is_up() && answers(view, peer),
            peer.matched,
        )
    };
    voters(view, 0).into_iter().filter(|it| among(it.peer.id)).max_by_key(merit).map(|it| it.peer.id)
}

/// Whether a voter reaches a majority much faster than in `cost`.
pub(super) fn is_much_nearer(view: &View, peer: &Peer, cost: Duration) -> bool {
    peer.majority_cost().zip(peer.sync()).is_some_and(|(their_cost, their_sync)| {
        // A slower disk would take back what the links gain, and make that replica hand over in turn.
        let penalty = their_sync.saturating_sub(view.disk.sync);
        cost > their_cost.saturating_mul(COST_FACTOR).saturating_add(COST_MARGIN).saturating_add(penalty)
    })
}

/// Whether a member's disk is much faster than one whose syncs take `sync`. One that does not say is assumed to be.
pub(super) fn syncs_much_faster(peer: Option<&Peer>, sync: Duration) -> bool {
    peer.and_then(Peer::sync).is_none_or(|theirs| theirs.saturating_mul(SYNC_FACTOR) < sync)
}

/// This replica's own side.
impl View {
    pub(crate) fn ailment(&self) -> Option<Ailment> {
        let wait = self.disk.wait;
        let slow_disk = self.tuning.slow_disk;
        match self.disk.shortage {
            Some((free, needed)) => Some(Ailment::FullDisk { free, needed }),
            // A disk may hang outside of a sync.
            None if !slow_disk.is_zero() && wait >= slow_disk => {
                Some(Ailment::SlowDisk { wait, sync: self.disk.sync.max(wait / SYNCS) })
            }
            None => self.throttling().map(|lasted| Ailment::Memory { lasted }),
        }
    }

    /// For how long writes have been throttled, if that is too long.
    pub(crate) fn throttling(&self) -> Option<Duration> {
        self.state.throttled_for.filter(|lasted| *lasted >= HANG)
    }

    /// Whether the disk is neither full nor hanging.
    pub(crate) fn takes_entries(&self) -> bool {
        self.disk.shortage.is_none() && self.disk.wait < HANG
    }

    pub(crate) fn is_fit_to_commit(&self) -> bool {
        self.may_stand && self.takes_entries() && self.of_majority(|peer| peer.cost).is_some()
    }

    pub(crate) fn applies_late(&self) -> bool {
        self.log.committed > self.log.applied + MAX_LAG
    }

    /// The round trip to a majority that this replica offers `asker` as its successor. `None` if it could not lead, or
    /// would hand the lead back. `slow_sync` is how long a sync took, if the disk was slow recently.
    pub(crate) fn offer(&self, asker: Option<&Peer>, slow_sync: Option<Duration>) -> Option<Duration> {
        let is_slower = slow_sync.is_some_and(|sync| syncs_much_faster(asker, sync));
        let could_lead = self.may_stand && self.takes_entries() && self.throttling().is_none() && !is_slower;
        if could_lead { self.of_majority(Peer::commit_cost) } else { None }
    }
}
