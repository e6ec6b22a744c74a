//! What can happen in the model: when each step is possible, and what it does.
//!
//! There are no messages. A step lets one replica act on what another one is at that moment. A message that is lost is a step that
//! is not taken, and a late one is a late step, because nothing tells a deposed leader or a beaten candidate to stop.

use super::rules::{Ballot, Entrance, Part, REPLICAS, Set, Voters};
use super::state::{Content, Entry, Folder, Lead, Replica, Role, Stage, State};

const TERMS: u8 = 3;

/// A planted bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    /// A voter takes each election for a hand-over, as the product does, and concludes that the logs need no comparison.
    VoteIgnoresLog,
    /// A leader trusts a lease, which no voter honours.
    DeposedLeaderRead,
    /// A vote is not written.
    ForgottenVote,
    /// A vote still counts as prepared although a lower one replaces it on disk.
    SettledVoteStaysPrepared,
    /// Any one follower confirms a read.
    MinorityConfirmsRead,
    /// A leader confirms reads with the voters that have elected it.
    OutdatedVotersConfirmRead,
    /// A replica with an empty folder votes at once.
    EmptiedReplicaVotes,
    /// A readmitted replica follows leaders from before its readmission.
    ReadmittedFollowsAnyLeader,
    /// Nobody compares the ids of folders.
    EarlierFolderVotes,
    /// The leader records a folder only after its replica has got a vote.
    FolderRecordedLate,
    /// A replica that joins takes full part with the first entries that it gets.
    PartialLogVotes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// For any reason: a timeout, a pre-vote or a hand-over.
    Stand(Ballot),
    Prepare {
        voter: u8,
        ballot: Ballot,
    },
    Grant {
        voter: u8,
        candidate: u8,
    },
    Win(u8),
    BeginSettling(u8),
    EndSettling(u8),
    Crash(u8),
    Write(u8),
    /// The follower takes this much of the leader's log.
    Replicate {
        leader: u8,
        follower: u8,
        length: u8,
    },
    /// The follower sends its vote along with a read, or answers a heartbeat.
    Confirm {
        leader: u8,
        follower: u8,
    },
    Change {
        leader: u8,
        to: Set,
    },
    Demote {
        leader: u8,
        voter: u8,
    },
    RecordFolder {
        leader: u8,
        replica: u8,
    },
    /// The leader ends a joint change, or takes a request to its next stage.
    Proceed(u8),
    LoseFolder(u8, Entrance),
    Ask {
        leader: u8,
        replica: u8,
        stage: Stage,
    },
    MountEarlierFolder,
}

/// The rules of the product, with at most one bug.
#[derive(Clone, Copy)]
pub(super) struct Rules(pub(super) Option<Bug>);

impl Rules {
    fn has(self, bug: Bug) -> bool {
        self.0 == Some(bug)
    }

    pub(super) fn possible(self, state: &State, steps: &mut Vec<Step>) {
        for (id, replica) in (0..).zip(&state.replicas) {
            self.of_any_replica(state, id, steps);
            match &replica.role {
                Role::Follower => {}
                Role::Candidate { granted } => self.of_candidate(state, id, *granted, steps),
                Role::Leader(lead) => self.of_leader(state, id, lead, steps),
            }
        }
        steps.extend(state.lost.is_some().then_some(Step::MountEarlierFolder));
    }

    fn of_any_replica(self, state: &State, id: u8, steps: &mut Vec<Step>) {
        let replica = state.replica(id);
        if state.left.elections > 0 && self.may_vote(replica) && replica.voters().has(id) {
            let ballots = (replica.votes.given.term + 1..=TERMS).map(|term| Ballot { term, replica: id });
            steps.extend(ballots.filter(|ballot| replica.may_give(*ballot)).map(Step::Stand));
        }
        if replica.settling.is_some() {
            steps.push(Step::EndSettling(id));
        } else if replica.folder.vote > replica.votes.given {
            steps.push(Step::BeginSettling(id));
        }
        steps.extend((state.left.crashes > 0).then_some(Step::Crash(id)));
        steps.extend((state.left.replacements > 0).then_some(Step::LoseFolder(id, Entrance::Replacing)));
        // A start with `--join` fails unless the first member that answers takes the replica for a learner.
        let may_join = state.replicas.iter().any(|member| !member.voters().has(id));
        steps.extend((state.left.rejoins > 0 && may_join).then_some(Step::LoseFolder(id, Entrance::Joining)));
    }

    fn of_candidate(self, state: &State, candidate: u8, granted: Set, steps: &mut Vec<Step>) {
        let own = state.replica(candidate);
        let ballot = own.votes.given;
        steps.extend(own.voters().is_majority(granted).then_some(Step::Win(candidate)));
        for (voter, other) in self.reachable(state, candidate) {
            if !own.voters().has(voter) || granted.has(voter) || !self.may_vote(other) {
                continue;
            }
            if state.left.prepared_votes > 0 && other.settling.is_none() && !other.votes.is_prepared(ballot) {
                steps.push(Step::Prepare { voter, ballot });
            }
            let is_current = own.end_of_log() >= other.end_of_log() || self.has(Bug::VoteIgnoresLog);
            steps.extend((is_current && other.may_give(ballot)).then_some(Step::Grant { voter, candidate }));
        }
    }

    fn of_leader(self, state: &State, leader: u8, lead: &Lead, steps: &mut Vec<Step>) {
        let own = state.replica(leader);
        let ballot = own.votes.given;
        steps.extend((state.left.writes > 0).then_some(Step::Write(leader)));
        for (follower, other) in self.reachable(state, leader) {
            let is_behind = usize::from(lead.matched[usize::from(follower)]) < own.log().len();
            if is_behind && self.may_follow(other, ballot) && other.may_give(ballot) {
                let whole = own.log().len() as u8;
                let common =
                    own.log().iter().zip(other.log()).take_while(|(own, other)| own == other).count();
                let parts = (common as u8 + 1..whole).filter(|_| state.left.partial_logs > 0);
                steps.extend(parts.chain([whole]).map(|length| Step::Replicate { leader, follower, length }));
            }
            if state.is_stale(lead) && other.votes.given == ballot && !lead.confirmed.has(follower) {
                steps.push(Step::Confirm { leader, follower });
            }
        }
        // The members change again only when their last change is committed.
        if state.acknowledged.starts_with(own.until_last_change()) {
            self.of_membership(state, leader, lead, steps);
        }
    }

    fn of_membership(self, state: &State, leader: u8, lead: &Lead, steps: &mut Vec<Step>) {
        let own = state.replica(leader);
        let voters = own.voters();
        if voters.is_joint() || lead.request.is_some() {
            return steps.push(Step::Proceed(leader));
        }
        // A leader hands its role over before it is demoted.
        let demoted =
            (0..REPLICAS).filter(|voter| state.left.demotions > 0 && voters.has(*voter) && *voter != leader);
        steps.extend(demoted.map(|voter| Step::Demote { leader, voter }));
        for (replica, other) in self.reachable(state, leader) {
            let ask = |stage| Step::Ask { leader, replica, stage };
            match other.part {
                Part::None(Entrance::Joining) if voters.has(replica) => {}
                Part::None(Entrance::Joining) => steps.push(ask(Stage::Admitting)),
                Part::None(_) => steps.push(ask(Stage::TakingVote)),
                Part::Following { .. } | Part::Full => {}
            }

            let has_caught_up =
                usize::from(lead.matched[usize::from(replica)]) >= own.until_last_change().len();
            let asks_for_vote = matches!(other.part, Part::Following { .. })
                && other.folder.marker == Some(Entrance::Replacing);
            let may_be_promoted = state.left.changes > 0 && !voters.has(replica);
            if !has_caught_up || !(asks_for_vote || may_be_promoted) {
                continue;
            }
            let needs_record = other.folder.id > 0 && !self.has(Bug::FolderRecordedLate);
            if needs_record && !own.knows_folder(replica) {
                steps.push(Step::RecordFolder { leader, replica });
                continue;
            }
            steps.extend(asks_for_vote.then_some(ask(Stage::ReturningVote)));
            if may_be_promoted {
                let larger = voters.new.with(replica);
                let swapped =
                    (0..REPLICAS).filter(|voter| voters.has(*voter)).map(|voter| larger.without(voter));
                steps.extend(swapped.chain([larger]).map(|to| Step::Change { leader, to }));
            }
        }
    }

    /// The others with which a replica gets a connection.
    fn reachable(self, state: &State, id: u8) -> impl Iterator<Item = (u8, &Replica)> {
        let is_refused = move |id: u8, by: &Replica| {
            state.replica(id).folder.is_earlier && by.knows_folder(id) && !self.has(Bug::EarlierFolderVotes)
        };
        let others = (0..).zip(&state.replicas).filter(move |(other, _)| *other != id);
        others.filter(move |(other, replica)| {
            !is_refused(id, replica) && !is_refused(*other, state.replica(id))
        })
    }

    fn may_vote(self, replica: &Replica) -> bool {
        replica.part.may_vote() || self.has(Bug::EmptiedReplicaVotes)
    }

    fn may_follow(self, replica: &Replica, leader: Ballot) -> bool {
        let is_readmitted = matches!(replica.part, Part::Following { .. });
        leader.may_lead(replica.part) || (is_readmitted && self.has(Bug::ReadmittedFollowsAnyLeader))
    }

    /// Whether a leader takes the confirmations that it has for a majority.
    pub(super) fn answers_read(self, id: u8, leader: &Replica, lead: &Lead) -> bool {
        let own_changes = leader.all_voters().take_while(|(_, by)| *by == leader.votes.given).count();
        // It reads the voters from openraft's metrics, which may not show its latest change yet.
        let lag = if self.has(Bug::OutdatedVotersConfirmRead) { own_changes } else { own_changes.min(1) };
        leader.all_voters().take(lag + 1).any(|(voters, _)| voters.is_majority(lead.confirmed.with(id)))
            || self.has(Bug::DeposedLeaderRead)
            || (self.has(Bug::MinorityConfirmsRead) && lead.confirmed != Set::default())
    }

    pub(super) fn take(self, state: &mut State, step: Step) {
        match step {
            Step::Stand(ballot) => {
                state.left.elections -= 1;
                let replica = state.replica_mut(ballot.replica);
                self.give(replica, ballot);
                replica.role = Role::Candidate { granted: Set::of([ballot.replica]) };
            }
            Step::Prepare { voter, ballot } => {
                state.left.prepared_votes -= 1;
                self.write_vote(state.replica_mut(voter), ballot);
            }
            Step::Grant { voter, candidate } => {
                let ballot = state.replica(candidate).votes.given;
                self.give(state.replica_mut(voter), ballot);
                if let Role::Candidate { granted } = &mut state.replica_mut(candidate).role {
                    *granted = granted.with(voter);
                }
            }
            Step::Win(id) => {
                let replica = state.replica_mut(id);
                replica.role =
                    Role::Leader(Lead { read_index: replica.log().len() as u8 + 1, ..Lead::default() });
                append(state, id, Content::Write);
            }
            Step::BeginSettling(id) => {
                let replica = state.replica_mut(id);
                let is_wrong = self.has(Bug::SettledVoteStaysPrepared);
                replica.settling =
                    Some(if is_wrong { replica.votes.given } else { replica.votes.begin_settling() });
            }
            Step::EndSettling(id) => {
                let replica = state.replica_mut(id);
                replica.folder.vote = replica.settling.take().expect("it has begun");
            }
            Step::Crash(id) => {
                state.left.crashes -= 1;
                restart(state, id, state.replica(id).folder.clone());
            }
            Step::Write(leader) => {
                state.left.writes -= 1;
                append(state, leader, Content::Write);
            }
            Step::Replicate { leader, follower, length } => self.replicate(state, leader, follower, length),
            Step::Confirm { leader, follower } => {
                let lead = lead_of(state, leader);
                lead.confirmed = lead.confirmed.with(follower);
            }
            Step::Change { leader, to } => {
                state.left.changes -= 1;
                change(state, leader, to);
            }
            Step::Demote { leader, voter } => {
                state.left.demotions -= 1;
                change(state, leader, state.replica(leader).voters().new.without(voter));
            }
            Step::RecordFolder { leader, replica } => append(state, leader, Content::Folder(replica)),
            Step::Proceed(leader) => self.proceed(state, leader),
            Step::LoseFolder(id, entrance) => {
                match entrance {
                    Entrance::Joining => state.left.rejoins -= 1,
                    _ => state.left.replacements -= 1,
                }
                state.lost = Some((id, Folder { is_earlier: true, ..state.replica(id).folder.clone() }));
                restart(state, id, Folder { marker: Some(entrance), ..Folder::default() });
            }
            Step::Ask { leader, replica, stage } => {
                lead_of(state, leader).request = Some((replica, stage));
                let voters = state.replica(leader).voters().new;
                match stage {
                    Stage::TakingVote => change(state, leader, voters.without(replica)),
                    Stage::Admitting => admit(state, leader, replica),
                    Stage::ReturningVote => change(state, leader, voters.with(replica)),
                }
            }
            Step::MountEarlierFolder => {
                let (id, folder) = state.lost.take().expect("there is one");
                restart(state, id, folder);
            }
        }
    }

    fn replicate(self, state: &mut State, leader: u8, follower: u8, length: u8) {
        let ballot = state.replica(leader).votes.given;
        let whole = state.replica(leader).log();
        let log = whole[..usize::from(length)].to_vec();
        state.left.partial_logs -= u8::from(log.len() < whole.len());
        // This falls if the follower has lost entries, which openraft's `allow_log_reversion` permits.
        lead_of(state, leader).matched[usize::from(follower)] = length;
        let replica = state.replica_mut(follower);
        self.give(replica, ballot);
        replica.folder.log = log;
        // It enters as early as it may, which is the worst case.
        let has_admission = length >= replica.folder.id || self.has(Bug::PartialLogVotes);
        if replica.folder.marker == Some(Entrance::Joining) && has_admission {
            replica.enter();
        }
        commit(state, leader);
    }

    fn proceed(self, state: &mut State, leader: u8) {
        let own = state.replica(leader);
        let voters = own.voters();
        if voters.is_joint() {
            return change(state, leader, voters.new);
        }
        let ballot = own.votes.given;
        let last_change = own.until_last_change().len() as u8;
        let (id, stage) = lead_of(state, leader).request.take().expect("there is a request");
        match stage {
            Stage::TakingVote => admit(state, leader, id),
            Stage::Admitting => {
                let replica = state.replica_mut(id);
                // It waits for one leader's answer at a time.
                if matches!(replica.part, Part::None(_)) {
                    replica.folder.id = last_change;
                    replica.part =
                        Part::Following { term: ballot.term.into(), leader: ballot.replica.into() };
                }
            }
            Stage::ReturningVote => {
                state.replica_mut(id).enter();
                if self.has(Bug::FolderRecordedLate) {
                    append(state, leader, Content::Folder(id));
                }
            }
        }
    }

    fn write_vote(self, replica: &mut Replica, ballot: Ballot) {
        replica.votes.on_disk = ballot;
        if !self.has(Bug::ForgottenVote) {
            replica.folder.vote = ballot;
        }
    }

    fn give(self, replica: &mut Replica, ballot: Ballot) {
        if !replica.votes.give_if_prepared(ballot) {
            self.write_vote(replica, ballot);
            replica.votes.given = ballot;
        }
        replica.role = Role::Follower;
    }
}

fn lead_of(state: &mut State, leader: u8) -> &mut Lead {
    let Role::Leader(lead) = &mut state.replica_mut(leader).role else {
        panic!("only a leader takes this step")
    };
    lead
}

/// The answer to a request of the earlier process is lost.
fn restart(state: &mut State, id: u8, folder: Folder) {
    *state.replica_mut(id) = Replica::on(folder);
    for replica in &mut state.replicas {
        if let Role::Leader(lead) = &mut replica.role {
            lead.request.take_if(|(asking, _)| *asking == id);
        }
    }
}

fn append(state: &mut State, leader: u8, content: Content) {
    let replica = state.replica_mut(leader);
    replica.folder.log.push(Entry { leader: replica.votes.given, content });
    commit(state, leader);
}

/// A leader commits as early as it may, which is the worst case for all that follows.
fn commit(state: &mut State, leader: u8) {
    let Lead { matched, read_index, .. } = *lead_of(state, leader);
    let replica = state.replica(leader);
    let holders =
        |length: u8| Set::of((0..REPLICAS).filter(|id| matched[usize::from(*id)] >= length)).with(leader);
    // All entries from the read index on are the leader's own.
    let lengths = read_index..=replica.log().len() as u8;
    let Some(length) = lengths.rev().find(|length| replica.voters().is_majority(holders(*length))) else {
        return;
    };
    let committed = replica.log()[..usize::from(length)].to_vec();
    lead_of(state, leader).read_index = length;
    if committed.starts_with(&state.acknowledged) {
        state.acknowledged = committed;
    } else if !state.acknowledged.starts_with(&committed) {
        state.has_lost_entry = true;
    }
}

fn change(state: &mut State, leader: u8, new: Set) {
    append(state, leader, Content::Voters(Voters { old: state.replica(leader).voters().new, new }));
}

/// Removes a learner and adds it again, so that the leader forgets how much of the log it had.
fn admit(state: &mut State, leader: u8, id: u8) {
    let lead = lead_of(state, leader);
    lead.request = Some((id, Stage::Admitting));
    lead.matched[usize::from(id)] = 0;
    append(state, leader, Content::Admission(id));
}
