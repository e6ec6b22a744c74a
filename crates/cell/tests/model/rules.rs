//! The small types of the model, and the rules that it takes from the product.

use std::collections::BTreeSet;
use std::sync::LazyLock;

pub(super) use bramah_cell::data_folder::Entrance;
pub(super) use bramah_cell::internal::Part;
use bramah_cell::internal::{Votes, is_majority};
use bramah_cell::{Member, ReplicaId};
use openraft::Membership;
use openraft::vote::leader_id_adv::LeaderId;

pub(super) const REPLICAS: u8 = 4;

type Vote = openraft::Vote<LeaderId<u64, ReplicaId>>;

/// A vote. Within a term, openraft prefers the replica with the higher number, so a term can have several leaders.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Ballot {
    pub(super) term: u8,
    pub(super) replica: u8,
}

impl Ballot {
    fn vote(self) -> Vote {
        Vote::new(self.term.into(), self.replica.into())
    }

    fn of(vote: Option<Vote>) -> Ballot {
        vote.map_or_else(Ballot::default, |vote| Ballot {
            term: vote.leader_id.term as u8,
            replica: vote.leader_id.node_id as u8,
        })
    }

    pub(super) fn may_lead(self, follower: Part) -> bool {
        follower.may_follow(&self.vote())
    }
}

/// [`Votes`] in four bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Ballots {
    pub(super) given: Ballot,
    pub(super) on_disk: Ballot,
}

impl Ballots {
    fn votes(self) -> Votes {
        Votes { given: Some(self.given.vote()), on_disk: Some(self.on_disk.vote()) }
    }

    fn change<T>(&mut self, rule: impl FnOnce(&mut Votes) -> T) -> T {
        let mut votes = self.votes();
        let result = rule(&mut votes);
        *self = Ballots { given: Ballot::of(votes.given), on_disk: Ballot::of(votes.on_disk) };
        result
    }

    pub(super) fn is_prepared(self, ballot: Ballot) -> bool {
        self.votes().is_prepared(&ballot.vote())
    }

    pub(super) fn give_if_prepared(&mut self, ballot: Ballot) -> bool {
        self.change(|votes| votes.give_if_prepared(&ballot.vote()))
    }

    pub(super) fn begin_settling(&mut self) -> Ballot {
        Ballot::of(self.change(Votes::begin_settling))
    }
}

/// Some replicas, with a bit for each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Set(u8);

impl Set {
    pub(super) fn of(replicas: impl IntoIterator<Item = u8>) -> Set {
        replicas.into_iter().fold(Set(0), Set::with)
    }

    pub(super) fn has(self, replica: u8) -> bool {
        self.0 & (1 << replica) != 0
    }

    pub(super) fn with(self, replica: u8) -> Set {
        Set(self.0 | (1 << replica))
    }

    pub(super) fn without(self, replica: u8) -> Set {
        Set(self.0 & !(1 << replica))
    }

    fn ids(self) -> BTreeSet<ReplicaId> {
        (0..REPLICAS).filter(|replica| self.has(*replica)).map(ReplicaId::from).collect()
    }
}

/// The voters. The two sets differ during a joint change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Voters {
    pub(super) old: Set,
    pub(super) new: Set,
}

impl Voters {
    pub(super) fn is_joint(self) -> bool {
        self.old != self.new
    }

    pub(super) fn has(self, replica: u8) -> bool {
        self.old.has(replica) || self.new.has(replica)
    }

    pub(super) fn is_majority(self, replicas: Set) -> bool {
        const SETS: usize = 1 << REPLICAS;
        /// The product's answers, which would otherwise take most of the checker's time.
        static ANSWERS: LazyLock<[[[bool; SETS]; SETS]; SETS]> = LazyLock::new(|| {
            let ids = |bits: usize| Set(bits as u8).ids();
            std::array::from_fn(|old| {
                std::array::from_fn(|new| {
                    let membership = Membership::<_, Member>::new_with_defaults(vec![ids(old), ids(new)], []);
                    std::array::from_fn(|replicas| is_majority(&membership, &ids(replicas)))
                })
            })
        });
        ANSWERS[usize::from(self.old.0)][usize::from(self.new.0)][usize::from(replicas.0)]
    }
}
