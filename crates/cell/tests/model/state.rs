//! What the model knows of a cell at one moment.

use super::rules::{Ballot, Ballots, Entrance, Part, REPLICAS, Set, Voters};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Content {
    /// A client's write, or the blank entry with which a leader begins.
    Write,
    Voters(Voters),
    /// Removes this learner and adds it again.
    Admission(u8),
    /// Records the id of this replica's new folder.
    Folder(u8),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Entry {
    pub(super) leader: Ballot,
    pub(super) content: Content,
}

/// How far a leader has got with the request of a replica that has lost its folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Stage {
    TakingVote,
    Admitting,
    ReturningVote,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Lead {
    /// How many entries each follower has acknowledged.
    pub(super) matched: [u8; REPLICAS as usize],
    /// How many entries a read must wait for: the committed ones, and at least the leader's first.
    pub(super) read_index: u8,
    /// Who was seen to follow this leader during a read that it would answer with stale data. Other reads need no place in
    /// the model, because a read index never falls.
    pub(super) confirmed: Set,
    pub(super) request: Option<(u8, Stage)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Role {
    Follower,
    Candidate { granted: Set },
    Leader(Lead),
}

/// What survives a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Folder {
    pub(super) vote: Ballot,
    pub(super) log: Vec<Entry>,
    /// How the replica has yet to enter the cell.
    pub(super) marker: Option<Entrance>,
    /// The length of the log up to the entry that admitted the folder; 0 if none did.
    pub(super) id: u8,
    /// Whether the replica has run on another folder since.
    pub(super) is_earlier: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Replica {
    pub(super) folder: Folder,
    pub(super) votes: Ballots,
    /// The lower vote that the log's thread is writing. It writes no other one meanwhile.
    pub(super) settling: Option<Ballot>,
    pub(super) role: Role,
    pub(super) part: Part,
}

impl Replica {
    /// As it starts. It never resumes to lead.
    pub(super) fn on(folder: Folder) -> Replica {
        let part = folder.marker.map_or(Part::Full, Part::None);
        let votes = Ballots { given: folder.vote, on_disk: folder.vote };
        Replica { folder, votes, settling: None, role: Role::Follower, part }
    }

    pub(super) fn log(&self) -> &[Entry] {
        &self.folder.log
    }

    /// What Raft compares in an election.
    pub(super) fn end_of_log(&self) -> (Option<Ballot>, usize) {
        (self.log().last().map(|entry| entry.leader), self.log().len())
    }

    /// The entries that name the voters, the latest first, each with its leader.
    pub(super) fn all_voters(&self) -> impl Iterator<Item = (Voters, Ballot)> {
        self.log().iter().rev().filter_map(|entry| match entry.content {
            Content::Voters(voters) => Some((voters, entry.leader)),
            _ => None,
        })
    }

    /// An entry takes effect as soon as it is in the log.
    pub(super) fn voters(&self) -> Voters {
        self.all_voters().next().map(|(voters, _)| voters).unwrap_or_default()
    }

    /// The log up to its last change of the members.
    pub(super) fn until_last_change(&self) -> &[Entry] {
        let is_change = |entry: &Entry| matches!(entry.content, Content::Voters(_) | Content::Admission(_));
        &self.log()[..self.log().iter().rposition(is_change).map_or(0, |place| place + 1)]
    }

    /// A record counts as soon as it is in the log, like the change of the voters that follows it.
    pub(super) fn knows_folder(&self, id: u8) -> bool {
        self.log().iter().any(|entry| entry.content == Content::Folder(id))
    }

    /// Takes full part from now on.
    pub(super) fn enter(&mut self) {
        self.folder.marker = None;
        self.part = Part::Full;
    }

    pub(super) fn may_give(&self, ballot: Ballot) -> bool {
        ballot >= self.votes.given && (self.settling.is_none() || self.votes.is_prepared(ballot))
    }
}

/// How many more times each event may happen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Bound {
    pub(super) elections: u8,
    /// Besides the first entry of each leader.
    pub(super) writes: u8,
    /// Any other vote is written and given in one step.
    pub(super) prepared_votes: u8,
    pub(super) crashes: u8,
    /// A learner is promoted, in addition to the voters or in the place of one.
    pub(super) changes: u8,
    /// A voter becomes a learner.
    pub(super) demotions: u8,
    /// A replica loses its folder, and starts with `--replace`. A bound has at most one of these or of the next.
    pub(super) replacements: u8,
    /// A replica loses its folder, and starts with `--join`.
    pub(super) rejoins: u8,
    /// Any other time, a follower takes the leader's whole log.
    pub(super) partial_logs: u8,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct State {
    pub(super) replicas: [Replica; REPLICAS as usize],
    /// A folder that is not mounted, and whose it was.
    pub(super) lost: Option<(u8, Folder)>,
    pub(super) left: Bound,
    /// What clients were told is committed. No replica sees this.
    pub(super) acknowledged: Vec<Entry>,
    pub(super) has_lost_entry: bool,
}

impl State {
    /// Replica 2 has founded the cell alone. Now it has three voters, of which replica 0 leads in term 1, and the learner 3.
    pub(super) fn first(left: Bound) -> State {
        let founder = Ballot { term: 0, replica: 2 };
        let leader = Ballot { term: 1, replica: 0 };
        let naming = |voters: Set| Content::Voters(Voters { old: voters, new: voters });
        let log = vec![
            Entry { leader: founder, content: naming(Set::of([founder.replica])) },
            Entry { leader, content: naming(Set::of(0..3)) },
        ];
        let folder = Folder { vote: leader, log: log.clone(), ..Folder::default() };
        let mut replicas = std::array::from_fn(|_| Replica::on(folder.clone()));
        replicas[0].role = Role::Leader(Lead { matched: [2; _], read_index: 2, ..Lead::default() });
        State { replicas, lost: None, left, acknowledged: log, has_lost_entry: false }
    }

    pub(super) fn replica(&self, id: u8) -> &Replica {
        &self.replicas[usize::from(id)]
    }

    pub(super) fn replica_mut(&mut self, id: u8) -> &mut Replica {
        &mut self.replicas[usize::from(id)]
    }

    pub(super) fn leaders(&self) -> impl Iterator<Item = (u8, &Replica, &Lead)> {
        (0..).zip(&self.replicas).filter_map(|(id, replica)| match &replica.role {
            Role::Leader(lead) => Some((id, replica, lead)),
            _ => None,
        })
    }

    /// Whether a read at this leader would miss something that was acknowledged.
    pub(super) fn is_stale(&self, lead: &Lead) -> bool {
        usize::from(lead.read_index) < self.acknowledged.len()
    }
}
