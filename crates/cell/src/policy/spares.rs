//! When a spare replaces a voter, and which one does (guarantee G-18).

use std::collections::BTreeMap;
use std::time::Duration;

use bramah_machine::internal::Standby;

use super::fitness::answers;
use super::limits::{HANG, SPARE_CAPACITY_SHARE};
use super::view::{Peer, View};
use crate::consensus::ReplicaId;

/// What the decision needs besides the view.
#[derive(Default)]
pub(crate) struct Reserve {
    /// The learners that have a role.
    pub(crate) standbys: Vec<(ReplicaId, Standby)>,
    pub(crate) has_leader: bool,
    /// `None` while replacements are suspended or turned off.
    pub(crate) replace_after: Option<Duration>,
    pub(crate) capacity: Option<u64>,
}

/// How a spare would harm the cell as a voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Harm {
    /// It would help no commit.
    #[error("its disk is full or hangs")]
    StalledDisk,
    /// The capacity of the cell would fall to the first number of bytes, which is less than the second.
    #[error("its memory or its disk has room for {} MiB of data, and a spare of this cell needs {} MiB", .0 >> 20, .1.div_ceil(1 << 20))]
    TooSmall(u64, u64),
}

/// A replacement that is coming.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Countdown {
    /// The dead member.
    pub old: ReplicaId,
    /// The spare.
    pub new: ReplicaId,
    /// It is due at zero.
    pub left: Duration,
}

/// What the leader sees of its spares and votes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Outlook {
    /// The next replacement.
    pub countdown: Option<Countdown>,
    /// The spares that are not used.
    pub harmful: Vec<(ReplicaId, Harm)>,
    /// The members that have given up a vote which the cell lacks.
    pub missing_votes: Vec<ReplicaId>,
}

/// For how long members have been dead. Every replica counts, so that an election does not restart the countdown.
#[derive(Default)]
pub(crate) struct Absences {
    dead_for: BTreeMap<ReplicaId, Duration>,
    counted_at: Duration,
}

impl Absences {
    pub(crate) fn decide(&mut self, view: &View, reserve: &Reserve) -> Outlook {
        let voting = view.voter_sets.last().map_or(0, |voters| voters.len());
        let is_missing = |role: &Standby| matches!(role, Standby::Readmitted { voters } if *voters > voting);
        let missing =
            reserve.standbys.iter().filter(|(_, role)| is_missing(role)).filter_map(|(id, _)| view.peer(*id));
        let spares =
            reserve.standbys.iter().filter(|(_, role)| role.is_spare()).filter_map(|(id, _)| view.peer(*id));
        let spares = spares.filter(|peer| peer.is_up()).map(|peer| (peer, harm(view, reserve, peer)));
        let has_spare = spares.clone().any(|(_, harm)| harm.is_none());
        self.count(view, reserve, has_spare, view.voters().chain(missing.clone()));

        let ready = spares.clone().filter(|(peer, harm)| harm.is_none() && answers(view, peer));
        let best = ready.max_by_key(|(peer, _)| peer.matched).map(|(peer, _)| peer.id);
        let longest = self.dead_for.iter().max_by_key(|(_, time)| **time);
        let countdown = longest.and_then(|(old, time)| {
            Some(Countdown { old: *old, new: best?, left: reserve.replace_after?.saturating_sub(*time) })
        });
        Outlook {
            countdown,
            harmful: spares.filter_map(|(peer, harm)| Some((peer.id, harm?))).collect(),
            missing_votes: missing.map(|peer| peer.id).collect(),
        }
    }

    /// Only the time counts in which the cell has worked without a member, and in which this process has run. Without a
    /// spare that could take over, no countdown is shown, so none runs.
    fn count<'a>(
        &mut self,
        view: &View,
        reserve: &Reserve,
        has_spare: bool,
        members: impl Iterator<Item = &'a Peer>,
    ) {
        let passed = (view.now - std::mem::replace(&mut self.counted_at, view.now)).min(HANG);
        let works = has_spare
            && reserve.has_leader
            && view.is_majority(|id| view.peer(id).map_or(view.takes_entries(), |peer| !is_dead(view, peer)));
        let longer = |time: &Duration| if works { *time + passed } else { *time };
        let dead = members.filter(|peer| reserve.replace_after.is_some() && is_dead(view, peer));
        self.dead_for =
            dead.map(|peer| (peer.id, self.dead_for.get(&peer.id).map(longer).unwrap_or_default())).collect();
    }
}

/// Whether a member stores nothing. One that another voter reaches is alive.
pub(crate) fn is_dead(view: &View, peer: &Peer) -> bool {
    match peer.is_up() {
        true => peer.condition.disk_is_stalled,
        false => !view.voters().any(|other| other.is_up() && other.condition.fit_voters.contains(&peer.id)),
    }
}

fn harm(view: &View, reserve: &Reserve, spare: &Peer) -> Option<Harm> {
    let needed =
        reserve.capacity.map_or(view.state.bytes, |it| view.state.bytes.clamp(it / SPARE_CAPACITY_SHARE, it));
    match spare.condition.capacity_bytes {
        _ if spare.condition.disk_is_stalled => Some(Harm::StalledDisk),
        Some(capacity) if capacity < needed => Some(Harm::TooSmall(capacity, needed)),
        _ => None,
    }
}
