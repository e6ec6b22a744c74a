//! How the leader changes the members: one change at a time, in steps that are log entries. If the leader
//! dies between two steps, the next leader finishes the change, or the operator asks for it again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bramah_machine::{BatchBuilder, BatchError, State};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResponse;
use openraft::type_config::alias::CommittedLeaderIdOf;
use openraft::{ChangeMembers, Membership, RaftMetrics};
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::Status;

use super::change::{Change, ChangeError, MAX_MEMBERS, MAX_VOTERS};
use super::versions::Versions;
use crate::consensus::{EncodedBatch, Member, ReplicaId, TypeConfig};
use crate::election::Elections;
use crate::peers::PeerAddresses;
use crate::policy;
use crate::raft::{CellRaft, StateMachine};

mod liveness;
mod new_voters;
mod raise_version;
mod readmission;

pub(crate) use raise_version::raise_version_when_possible;

/// How long a majority may take to confirm a change of the members.
pub(crate) const CHANGE_LIMIT: Duration = Duration::from_secs(10);

/// How long a replica may take to catch up in one try. The next try goes on where this one stopped.
pub(crate) const CATCH_UP_LIMIT: Duration = Duration::from_secs(60);

/// How many log entries a replica may be behind the leader when it begins to vote. Few, because a majority
/// may have to wait until it has them.
const MAX_PROMOTION_LAG: u64 = 1_000;

/// How long a change waits for its turn, and for a learner that had caught up a moment ago.
pub(crate) const TURN_LIMIT: Duration = Duration::from_millis(500);

/// The pause before openraft's metrics are read again.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The longest name or address of a host (RFC 1035 §2.3.4). The head of each snapshot contains the members'
/// addresses, and its length is limited.
const MAX_HOST_BYTES: usize = 255;

type Ids = BTreeSet<ReplicaId>;
type Changed = Result<ClientWriteResponse<TypeConfig>, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>;

/// The part that a replica has in the cell, according to the log entries that this replica has applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// Not a member.
    NotMember,
    Learner,
    Voter,
    /// It was removed for good.
    Removed,
}

/// How far a requested change has come. It takes one or more steps.
struct ChangeProgress {
    deadline: Instant,
    /// Whether a step was made, or may have been.
    begun: AtomicBool,
}

impl ChangeProgress {
    fn until(deadline: Instant) -> Self {
        Self { deadline, begun: AtomicBool::new(false) }
    }

    /// Notes how a step ended. Only a refused step was certainly not made. After any other error, the next
    /// leader may still make it.
    fn note<T>(&self, step: Result<T, ChangeError>) -> Result<T, ChangeError> {
        if !matches!(step, Err(ChangeError::Refused { .. })) {
            self.begun.store(true, Ordering::Relaxed);
        }
        step
    }
}

/// Makes changes of the members while this replica leads.
pub(crate) struct Reconfiguration {
    raft: CellRaft,
    elections: Arc<Elections>,
    machine: Arc<StateMachine>,
    addresses: PeerAddresses,
    versions: Versions,
    replica: ReplicaId,
    /// Held by the change that is being made.
    turn: Mutex<()>,
}

impl Reconfiguration {
    pub(crate) fn new(
        elections: Arc<Elections>,
        machine: Arc<StateMachine>,
        addresses: PeerAddresses,
        versions: Versions,
        replica: ReplicaId,
    ) -> Self {
        let raft = elections.vitals.raft.clone();
        Self { raft, elections, machine, addresses, versions, replica, turn: Mutex::new(()) }
    }

    /// Which versions this replica and the cell are at.
    pub(crate) fn versions(&self) -> &Versions {
        &self.versions
    }

    /// The address for peers of a member, or of one that is about to become a member again.
    pub(crate) fn address_of(&self, id: ReplicaId) -> Result<String, Status> {
        let known = self.membership().map_err(refusal)?.get_node(&id).cloned();
        let lost = || self.away(id).or_else(|| self.addresses.configured(id));
        let member = known.or_else(lost).ok_or_else(|| no_member(id))?;
        Ok(self.elections.vitals.network.address_of(id, &member))
    }

    /// The address of a member that a leader took out in order to add it again with an empty log.
    fn away(&self, id: ReplicaId) -> Option<Member> {
        self.machine.view().away.get(&id).cloned()
    }

    /// The members' addresses for peers, as far as this replica knows them.
    pub(crate) fn peers(&self) -> Vec<String> {
        self.addresses.agreed()
    }

    /// The part that a replica has in the cell, as far as this replica knows. Only [`Standing::Removed`]
    /// never changes.
    pub(crate) fn standing(&self, id: ReplicaId) -> Standing {
        let view = self.machine.view();
        let membership = view.membership.membership();
        match membership.get_node(&id) {
            _ if view.removed.contains(&id) => Standing::Removed,
            None => Standing::NotMember,
            Some(member) if member.is_leaving() => Standing::Removed,
            Some(_) if membership.voter_ids().any(|voter| voter == id) => Standing::Voter,
            Some(_) => Standing::Learner,
        }
    }

    /// Makes a change, as leader.
    ///
    /// # Errors
    /// [`ChangeError::NotLeader`] also if this replica has handed leadership over because the change removes
    /// it: the new leader is to be asked for the same.
    pub(crate) async fn make(&self, change: &Change, deadline: Instant) -> Result<(), ChangeError> {
        if let Change::Replace { old, new, .. } = change
            && old == new
        {
            return Err(ChangeError::SameReplica { id: *old });
        }
        let progress = ChangeProgress::until(deadline);
        let made = self.make_all(change, &progress).await;
        made.map_err(|error| if progress.begun.into_inner() { error.in_part() } else { error })
    }

    async fn make_all(&self, change: &Change, progress: &ChangeProgress) -> Result<(), ChangeError> {
        self.check_leads().await?;
        tracing::info!(?change, "changing the membership");
        self.prepare(change, progress).await?;
        let _turn = self.begin().await?;
        match change {
            Change::Add { id, member } => self.add(*id, member, progress).await,
            Change::Promote { ids } => {
                let voters = &self.voters()? | ids;
                self.set_voters(voters, progress).await
            }
            Change::Demote { ids } => {
                self.check_members(ids)?;
                let voters = &self.voters()? - ids;
                self.set_voters(voters, progress).await
            }
            Change::Remove { ids } => self.remove(ids, &self.voters()? - ids, progress).await,
            Change::Replace { old, new, .. } => self.replace(*old, *new, progress).await,
            Change::SetAddress { id, member } => self.set_address(*id, member, progress).await,
            Change::Voters { ids } => self.set_voters(ids.clone(), progress).await,
        }
    }

    /// Adds a new replica if the change needs one, and waits until the new voters have caught up. Other
    /// changes may be made meanwhile, because a replica that starts again with an empty log needs one to
    /// catch up.
    async fn prepare(&self, change: &Change, progress: &ChangeProgress) -> Result<(), ChangeError> {
        let new = match change {
            Change::Promote { ids } | Change::Voters { ids } => ids.clone(),
            Change::Replace { old, new, member } => {
                self.prepare_replacement(*old, *new, member.as_ref(), progress).await?
            }
            _ => return Ok(()),
        };
        self.check_members(&new)?;
        let voting: Ids =
            self.raft.server_metrics().borrow_watched().membership_config.membership().voter_ids().collect();
        for id in &new - &voting {
            // The rest of the time is needed for the answer that it has not caught up.
            let answer = (progress.deadline.saturating_duration_since(Instant::now()) / 4).min(TURN_LIMIT);
            self.catch_up(id, progress.deadline - answer).await?;
        }
        Ok(())
    }

    /// Adds the new replica, and returns it if it will vote. A learner is replaced by a learner.
    async fn prepare_replacement(
        &self,
        old: ReplicaId,
        new: ReplicaId,
        member: Option<&Member>,
        progress: &ChangeProgress,
    ) -> Result<Ids, ChangeError> {
        let known = (self.standing(old), self.standing(new));
        match (known, member) {
            ((Standing::Removed, Standing::NotMember), _) => return Err(ChangeError::Removed { id: old }),
            ((Standing::NotMember, _), _) if self.away(old).is_none() => {
                return Err(ChangeError::Unknown { id: old });
            }
            // This is done already.
            ((Standing::Removed, _), _) | (_, None) => {}
            (_, Some(member)) => {
                let _turn = self.begin().await?;
                self.add(new, member, progress).await?;
            }
        }
        Ok(if known.0 == Standing::Voter { Ids::from([new]) } else { Ids::new() })
    }

    /// Finishes the change that an earlier leader did not finish, if [`Reconfiguration::has_unfinished`].
    pub(crate) async fn finish_change(&self) -> Result<(), ChangeError> {
        let _turn = self.begin().await?;
        let membership = self.membership()?;
        let leaving = membership.nodes().filter(|(_, member)| member.is_leaving()).map(|(id, _)| *id);
        let leaving: Ids = leaving.collect();
        let away = self.machine.view().away;
        if !away.is_empty() {
            tracing::info!(?away, "resuming the readmission of members that an earlier leader began");
            let again = ChangeMembers::AddNodes((*away).clone());
            self.change(again, Instant::now() + CHANGE_LIMIT).await?;
        }
        if !leaving.is_empty() {
            tracing::info!(?leaving, "finishing a membership change that an earlier leader began");
            let gone = ChangeMembers::RemoveNodes(leaving);
            self.change(gone, Instant::now() + CHANGE_LIMIT).await?;
        }
        Ok(())
    }

    /// Whether a change is unfinished, or is being made now.
    pub(crate) fn has_unfinished(&self) -> bool {
        let Ok(membership) = self.membership() else { return false };
        let leaves = membership.nodes().any(|(_, member)| member.is_leaving());
        membership.get_joint_config().len() > 1 || leaves || !self.machine.view().away.is_empty()
    }

    /// Waits for the turn of a change. Confirms that this replica leads, and ends a joint membership that an
    /// earlier change left.
    async fn begin(&self) -> Result<MutexGuard<'_, ()>, ChangeError> {
        let one = timeout(TURN_LIMIT, self.turn.lock()).await.map_err(|_| ChangeError::UnderWay)?;
        self.check_leads().await?;
        if self.membership()?.get_joint_config().len() > 1 {
            let leave = ChangeMembers::AddVoterIds(Ids::new());
            self.change(leave, Instant::now() + CHANGE_LIMIT).await?;
        }
        Ok(one)
    }

    /// Confirms that this replica leads, and applies everything that is committed. What an old leader knows
    /// of the members may be out of date.
    pub(crate) async fn check_leads(&self) -> Result<(), ChangeError> {
        // openraft would find out, too, but logs it as an error.
        {
            let metrics = self.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            if metrics.current_leader != Some(metrics.id) {
                return Err(ChangeError::NotLeader);
            }
        }
        let proof = timeout(CHANGE_LIMIT, self.elections.vitals.network.confirmations.read_index(&self.raft));
        let index = proof.await.ok().flatten().ok_or(ChangeError::NotLeader)?;
        timeout(CHANGE_LIMIT, self.machine.until_applied(index)).await.map_err(|_| ChangeError::Refused {
            why: format!("the leader did not apply the committed entry {index} within {CHANGE_LIMIT:?}"),
        })?;
        self.wait_for_committed_membership().await
    }

    /// Waits until openraft's metrics show the committed membership, which takes a moment.
    async fn wait_for_committed_membership(&self) -> Result<(), ChangeError> {
        let until = Instant::now() + TURN_LIMIT;
        while let Err(under_way) = self.membership() {
            if Instant::now() >= until {
                return Err(under_way);
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// The members, if a majority has confirmed them.
    fn membership(&self) -> Result<Membership<ReplicaId, Member>, ChangeError> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        match metrics.membership_config.log_id() == metrics.committed_membership_config.log_id() {
            true => Ok(metrics.membership_config.membership().clone()),
            false => Err(ChangeError::UnderWay),
        }
    }

    fn voters(&self) -> Result<Ids, ChangeError> {
        Ok(self.membership()?.voter_ids().collect())
    }

    /// A replica that starts again with an empty log is briefly not a member, but counts as one here.
    fn check_members(&self, ids: &Ids) -> Result<(), ChangeError> {
        ids.iter().try_for_each(|id| match self.standing(*id) {
            Standing::Removed => Err(ChangeError::Removed { id: *id }),
            Standing::NotMember if self.away(*id).is_none() => Err(ChangeError::Unknown { id: *id }),
            _ => Ok(()),
        })
    }

    async fn add(
        &self,
        id: ReplicaId,
        member: &Member,
        progress: &ChangeProgress,
    ) -> Result<(), ChangeError> {
        let membership = self.membership()?;
        match (self.standing(id), membership.get_node(&id)) {
            _ if id == 0 => return Err(ChangeError::Zero),
            (Standing::Removed, _) => return Err(ChangeError::Removed { id }),
            (_, Some(known)) if known == member => return Ok(()),
            (_, Some(known)) => return Err(ChangeError::Exists { id, member: known.clone() }),
            _ => check_addresses(&membership, id, member)?,
        }
        if membership.nodes().count() >= MAX_MEMBERS {
            return Err(ChangeError::TooMany);
        }
        self.versions.check_new(id, member).await?;
        self.step(ChangeMembers::AddNodes(BTreeMap::from([(id, member.clone())])), progress).await.map(drop)
    }

    async fn set_address(
        &self,
        id: ReplicaId,
        member: &Member,
        progress: &ChangeProgress,
    ) -> Result<(), ChangeError> {
        self.check_members(&Ids::from([id]))?;
        let membership = self.membership()?;
        check_addresses(&membership, id, member)?;
        if membership.get_node(&id) == Some(member) {
            return Ok(());
        }
        self.versions.check_new(id, member).await?;
        self.step(ChangeMembers::SetNodes(BTreeMap::from([(id, member.clone())])), progress).await.map(drop)
    }

    async fn replace(
        &self,
        old: ReplicaId,
        new: ReplicaId,
        progress: &ChangeProgress,
    ) -> Result<(), ChangeError> {
        self.check_members(&Ids::from([new]))?;
        let mut voters = self.voters()?;
        if voters.remove(&old) {
            voters.insert(new);
        }
        self.remove(&Ids::from([old]), voters, progress).await
    }

    /// Removes members for good, after `voters` have become the only ones that vote.
    async fn remove(&self, ids: &Ids, voters: Ids, progress: &ChangeProgress) -> Result<(), ChangeError> {
        let left: Ids = ids.iter().copied().filter(|id| self.standing(*id) != Standing::Removed).collect();
        self.check_members(&left)?;
        self.set_voters(voters, progress).await?;
        let leaving: Ids = {
            let membership = self.membership()?;
            ids.iter().copied().filter(|id| membership.get_node(id).is_some()).collect()
        };
        if leaving.contains(&self.replica) {
            return self.hand_over(&self.voters()?).await;
        }
        if leaving.is_empty() {
            return Ok(());
        }
        // A voter without addresses would count in every majority, and never answer again.
        let voting = &leaving & &self.voters()?;
        if !voting.is_empty() {
            return Err(ChangeError::Refused { why: format!("replicas {voting:?} are still voters") });
        }
        // Members without addresses are known to leave for good. Those that start again with an empty log
        // keep their addresses.
        let nowhere = leaving.iter().map(|id| (*id, Member::default())).collect();
        self.step(ChangeMembers::SetNodes(nowhere), progress).await?;
        self.step(ChangeMembers::RemoveNodes(leaving), progress).await.map(drop)
    }

    /// Makes exactly these members vote. Uses joint consensus, so that at each moment both majorities agree
    /// (thesis §4.3).
    async fn set_voters(&self, voters: Ids, progress: &ChangeProgress) -> Result<(), ChangeError> {
        let now = self.voters()?;
        if voters.is_empty() {
            return Err(ChangeError::NoVoterLeft);
        }
        if voters.len() > MAX_VOTERS {
            return Err(ChangeError::TooMany);
        }
        self.check_members(&voters)?;
        if voters == now {
            return Ok(());
        }
        self.check_live(&voters, progress.deadline).await?;
        for id in &voters - &now {
            self.catch_up(id, progress.deadline.min(Instant::now() + TURN_LIMIT)).await?;
        }
        let staying = &voters & &now;
        if !voters.contains(&self.replica) && !staying.is_empty() {
            return self.hand_over(&staying).await;
        }
        let gone = !voters.contains(&self.replica);
        self.record_folders(&(&voters - &now), progress.deadline).await?;
        self.step(ChangeMembers::ReplaceAllVoters(voters.clone()), progress).await?;
        if gone { self.hand_over(&voters).await } else { Ok(()) }
    }

    /// Waits until a learner has almost all entries, so that the voters will not have to wait for it.
    async fn catch_up(&self, id: ReplicaId, deadline: Instant) -> Result<(), ChangeError> {
        let added =
            self.raft.server_metrics().borrow_watched().membership_config.log_id().map_or(0, |id| id.index);
        let wait = self.raft.wait(None);
        let is_settled =
            |now: &RaftMetrics<TypeConfig>| now.replication.is_none() || has_caught_up(now, id, added);
        let close = wait.metrics(is_settled, "a replica is catching up");
        match timeout_at(deadline, close).await {
            Ok(Ok(seen)) if seen.replication.is_some() => self.check_memory(id),
            Ok(_) => Err(ChangeError::NotLeader),
            Err(_) => {
                let now = self.raft.metrics().borrow_watched().clone();
                let behind = now.last_log_index.unwrap_or(0).saturating_sub(matched(&now, id));
                Err(ChangeError::NotCaughtUp { id, behind })
            }
        }
    }

    /// A voter that is too small for the data would stop all growth, and have the history compacted.
    fn check_memory(&self, id: ReplicaId) -> Result<(), ChangeError> {
        let memory = self.elections.vitals.network.links.to(id).ok().and_then(|link| link.memory());
        let needed =
            self.machine.read(|state| state.memory_bytes().min(state.capacity().unwrap_or(u64::MAX)));
        let Some(memory) = memory.filter(|memory| memory.capacity < needed) else { return Ok(()) };
        let resource = if memory.is_limited_by_disk { "disk space" } else { "memory" };
        let why = format!(
            "replica {id} has {resource} for {} MiB of data, but the cell has {} MiB: restart it with more {resource}",
            memory.capacity >> 20,
            needed.div_ceil(1 << 20)
        );
        Err(ChangeError::Refused { why })
    }

    /// Hands leadership over to the most suitable of these members, which is then asked to go on with the
    /// change.
    async fn hand_over(&self, to: &Ids) -> Result<(), ChangeError> {
        let live = self.ask_members(to, to.len(), TURN_LIMIT).await;
        if let Some(successor) = policy::successor(&self.elections.vitals.view(), |id| live.contains(&id)) {
            tracing::info!(successor, "this leader is about to lose its vote: handing over leadership");
            self.elections.hand_over_to(successor).await;
        }
        Err(ChangeError::NotLeader)
    }

    /// The term in which this replica leads.
    fn leader_id(&self) -> Result<CommittedLeaderIdOf<TypeConfig>, ChangeError> {
        Ok(self.raft.as_leader().map_err(|_| ChangeError::NotLeader)?.to_committed_leader_id())
    }

    /// Commits and applies an entry with one encoded request, if this replica still leads in that term.
    async fn commit_alone(
        &self,
        request: Result<Vec<u8>, BatchError>,
        leader: CommittedLeaderIdOf<TypeConfig>,
        deadline: Instant,
    ) -> Result<(), ChangeError> {
        let began = Instant::now();
        let mut batch = BatchBuilder::new();
        request
            .and_then(|request| batch.push_encoded(&request))
            .map_err(|error| ChangeError::Refused { why: error.to_string() })?;
        // This entry does not advance the time of the state. Other entries do.
        let batch = EncodedBatch(batch.finish(self.machine.read(State::time_ms)));
        let (responder, answer) = ProgressResponder::complete_only();
        let write = self.raft.write(batch).with_leader(leader).responder(responder);
        write.await.map_err(|_| ChangeError::Stopping)?;
        match timeout_at(deadline, answer).await {
            Ok(Ok(Ok(_))) => Ok(()),
            Ok(_) => Err(ChangeError::NotLeader),
            Err(_) => Err(ChangeError::Deadline { waited: began.elapsed() }),
        }
    }

    async fn step(
        &self,
        change: ChangeMembers<ReplicaId, Member>,
        progress: &ChangeProgress,
    ) -> Result<ClientWriteResponse<TypeConfig>, ChangeError> {
        progress.note(self.change(change, progress.deadline).await)
    }

    /// Makes one change through openraft. It goes on if the caller gives up, because a joint membership
    /// should not stay.
    async fn change(
        &self,
        change: ChangeMembers<ReplicaId, Member>,
        deadline: Instant,
    ) -> Result<ClientWriteResponse<TypeConfig>, ChangeError> {
        self.engine_change(change, true, deadline).await
    }

    async fn engine_change(
        &self,
        change: ChangeMembers<ReplicaId, Member>,
        retain: bool,
        deadline: Instant,
    ) -> Result<ClientWriteResponse<TypeConfig>, ChangeError> {
        let raft = self.raft.clone();
        let began = Instant::now();
        let changing = tokio::spawn(async move { raft.change_membership(change, retain).await });
        match timeout_at(deadline, changing).await {
            Ok(Ok(changed)) => settled(changed),
            Ok(Err(_)) => Err(ChangeError::Stopping),
            Err(_) => Err(ChangeError::Deadline { waited: began.elapsed() }),
        }
    }
}

fn settled(changed: Changed) -> Result<ClientWriteResponse<TypeConfig>, ChangeError> {
    let refused = |error: &dyn std::fmt::Display| ChangeError::Refused { why: error.to_string() };
    match changed {
        Ok(response) => Ok(response),
        Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::InProgress(_),
        ))) => Err(ChangeError::UnderWay),
        Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error))) => Err(refused(&error)),
        // The next leader knows whether the change was made, and makes it if not.
        Err(RaftError::APIError(_)) => Err(ChangeError::NotLeader),
        Err(RaftError::Fatal(_)) => Err(ChangeError::Stopping),
    }
}

fn check_addresses(
    membership: &Membership<ReplicaId, Member>,
    id: ReplicaId,
    member: &Member,
) -> Result<(), ChangeError> {
    for address in [&member.peer_address, &member.client_address] {
        let port = address.rsplit_once(':').filter(|(host, _)| (1..=MAX_HOST_BYTES).contains(&host.len()));
        if port.is_none_or(|(_, port)| {
            port.parse::<u16>().is_ok_and(|port| port == 0) || port.parse::<u16>().is_err()
        }) {
            let address = address.chars().take(MAX_HOST_BYTES).collect();
            return Err(ChangeError::BadAddress { address });
        }
        let has = |other: &Member| other.peer_address == *address || other.client_address == *address;
        if let Some((other, _)) = membership.nodes().find(|(other, member)| **other != id && has(member)) {
            return Err(ChangeError::AddressTaken { address: address.clone(), id: *other });
        }
    }
    match member.peer_address == member.client_address {
        true => Err(ChangeError::AddressTaken { address: member.peer_address.clone(), id }),
        false => Ok(()),
    }
}

fn matched(metrics: &RaftMetrics<TypeConfig>, id: ReplicaId) -> u64 {
    let replication = metrics.replication.as_ref();
    replication.and_then(|all| all.get(&id)?.as_ref()).map_or(0, |log_id| log_id.index)
}

/// Whether a replica has the entry that added it, and nearly all entries since.
fn has_caught_up(metrics: &RaftMetrics<TypeConfig>, replica: ReplicaId, added: u64) -> bool {
    let matched = matched(metrics, replica);
    matched >= added && metrics.last_log_index.unwrap_or(0).saturating_sub(matched) <= MAX_PROMOTION_LAG
}

fn no_member(id: ReplicaId) -> Status {
    Status::not_found(format!(
        "replica {id} is not a member of the cell: add it with `bramah member add {id}=PEERS/CLIENTS`"
    ))
}

pub(crate) fn refusal(error: ChangeError) -> Status {
    match error {
        ChangeError::NotLeader => Status::failed_precondition("this replica is not the leader"),
        error => Status::unavailable(error.to_string()),
    }
}

#[cfg(test)]
mod tests;
