//! Whether a follower still has a leader that it can use, and when it stands for election (guarantees G-6 and G-13).

use std::time::Duration;

use bramah_wire::limits::DEFAULT_PRIORITY;

use super::cause::{Loss, NoLeader};
use super::limits::{LONGEST_SYNC, REPORT_AGE, TICK};
use super::verdict::{Action, Stance};
use super::view::{Heard, Peer, Role, View};
use crate::consensus::ReplicaId;

/// How a follower stands with its leader.
struct Contact {
    /// The last sign of life of the leader. Without a leader: when the latest election began.
    heard: Duration,
    /// How much longer than configured a silence may last.
    allowance: Duration,
    /// Why the leader is of no use, however recently it was heard.
    loss: Option<Loss>,
}

impl Contact {
    fn of(view: &View) -> Self {
        let Some(leader) = view.leader else {
            // The candidate and its voters each write their vote.
            let allowance = view.allowance() + view.disk.sync.min(LONGEST_SYNC) * 2;
            return Self { heard: view.now - view.vote_age, allowance, loss: None };
        };
        // A replica whose log is far behind may not know its leader's address yet.
        let peer = view.peer(leader.id);
        // A probe that says that it leads covers a few lost heartbeats, but not a leader whose heartbeats never arrive.
        let confirmed = peer.filter(|peer| peer.condition.leads).and_then(|peer| peer.condition_age);
        let silence = confirmed
            .map_or(leader.last, |age| age.clamp(leader.last.saturating_sub(REPORT_AGE), leader.last));
        Self {
            heard: view.now - silence,
            allowance: peer.map(|peer| peer.allowance).unwrap_or_default(),
            loss: if leader.has_resigned {
                Some(Loss::Resigned)
            } else {
                peer.and_then(|it| loss(view, leader, it))
            },
        }
    }

    /// When a silence of `timeout` is over.
    fn after(&self, timeout: Duration) -> Duration {
        self.heard + timeout + self.allowance
    }
}

/// Why a leader cannot be reached. Its heartbeats may still arrive, but nothing can be forwarded to it.
fn loss(view: &View, leader: Heard, peer: &Peer) -> Option<Loss> {
    // If the links to the other voters drop them too, no other leader would do better.
    if peer.drops_large_packets && view.of_majority(|peer| peer.cost).is_some() {
        return Some(Loss::LargePackets);
    }
    let down_for = peer.down_for?;
    // A firewall refuses connections too, but leaves the leader's own ones open. A refusal from before the election
    // concerns an earlier process.
    if peer.refuses && !leader.is_connected && down_for <= leader.first {
        return Some(Loss::Gone);
    }
    (down_for.min(leader.first) >= peer.answer_limit).then_some(Loss::Unreachable)
}

/// Whether a replica that Raft does not take for the leader refuses a candidate's pre-vote, because it has a working
/// leader. A replica that is cut off thus deposes nobody (Raft thesis §9.6).
pub(crate) fn is_loyal(view: &View, candidate: ReplicaId) -> bool {
    let contact = Contact::of(view);
    // A leader that stands for election has restarted or was deposed.
    view.leader.is_none_or(|leader| leader.id != candidate)
        && contact.loss.is_none()
        && view.now < contact.after(view.tuning.election_min)
}

#[derive(Default)]
pub(super) struct Follower {
    /// The silence, by its beginning, during which this replica itself stalled, and the end of the grace for that.
    grace: Option<(Duration, Duration)>,
}

impl Follower {
    /// Returns the stance, and when to decide again. `has_stalled` says that this decision comes late.
    pub(super) fn decide(
        &mut self,
        view: &View,
        has_stalled: bool,
        actions: &mut Vec<Action>,
    ) -> (Stance, Duration) {
        let now = view.now;
        let tuning = &view.tuning;
        let contact = Contact::of(view);
        // The heartbeats may be waiting in the socket. This holds once for each silence, so a replica that keeps
        // stalling still stands.
        self.grace.take_if(|(silence, _)| *silence != contact.heard);
        if has_stalled {
            self.grace.get_or_insert((contact.heard, now + tuning.heartbeat * 3));
        }
        let ask_at = contact.after(tuning.election_min);
        let stand_at = contact.after((tuning.election_min + tuning.election_max) / 2);
        let stand_at = self.grace.map_or(stand_at, |(_, end)| stand_at.max(end));
        let forget_at = contact.after(tuning.election_max * 2);

        // A lost packet delays the heartbeats, but hardly the answer to a probe on another connection as well.
        if (ask_at..stand_at).contains(&now) {
            let peer = view.leader.and_then(|leader| view.peer(leader.id));
            actions.extend(peer.filter(|peer| peer.is_up()).map(|peer| Action::Probe(peer.id)));
        }
        let leader = match (view.leader, contact.loss) {
            (None, _) if view.role == Role::Candidate => Err(NoLeader::Candidate),
            (None, _) => Err(NoLeader::Unheard),
            (Some(leader), Some(loss)) => Err(NoLeader::Lost(leader.id, loss)),
            (Some(leader), None) if now >= forget_at => Err(NoLeader::Lost(leader.id, Loss::Silent)),
            (Some(leader), None) => Ok(leader.id),
        };
        let is_alone = view.leader.is_none() && view.is_majority(|id| id == view.id);
        let stance = match view.may_stand && (contact.loss.is_some() || now >= stand_at || is_alone) {
            true => Stance::Campaign(leader),
            false => leader.map_or_else(Stance::Wait, Stance::Follow),
        };
        let deadlines = [ask_at, stand_at, forget_at, now + TICK.min(tuning.election_max)];
        (stance, deadlines.into_iter().filter(|at| *at > now).min().unwrap_or(now))
    }
}

/// Voters stand one after another, by priority and then by number, the highest first. An arbiter stands too, because it
/// may be the only survivor with all committed entries. A replica that has had to resign `goes_last`, or two replicas
/// that both lose large packets would take turns for ever.
pub(super) fn head_start_of_others(view: &View, goes_last: bool) -> Duration {
    // A voter that loses packets gains nothing from its priority.
    let rank = |priority: u8, is_lossy| if is_lossy { priority.min(DEFAULT_PRIORITY) } else { priority };
    let step = view.tuning.heartbeat / 2 + view.of_majority(|peer| peer.cost).unwrap_or_default();
    if goes_last {
        return step * view.voters().count() as u32 + view.tuning.election_max + round_allowance(view);
    }
    let own = (rank(view.priority, view.loses_packets()), view.id);
    let rivals = view.voters().filter(|peer| peer.is_up() && view.leader.is_none_or(|it| it.id != peer.id));
    step * rivals.filter(|peer| (rank(peer.priority(), peer.condition.loses_packets), peer.id) > own).count()
        as u32
}

/// What the links add to the time for which the answers to one pre-vote count.
pub(crate) fn round_allowance(view: &View) -> Duration {
    view.voters().filter(|peer| peer.is_up()).map(|peer| peer.allowance).max().unwrap_or_default()
}
