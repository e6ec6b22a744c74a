//! Answers the probes by which other members check their links.

use std::net::SocketAddr;

use bramah_wire::limits::DEFAULT_PRIORITY;
use bramah_wire::v1::{IntroduceReply, IntroduceRequest};
use openraft::async_runtime::WatchReceiver;
use tonic::Status;

use super::PeerService;
use crate::peers::{Link, MAX_LAG, PeerNetwork, Stalls};

impl PeerService {
    /// The caller's cell has the name of this one.
    pub(super) fn answer_probe(
        &self,
        request: &IntroduceRequest,
        caller: Option<SocketAddr>,
    ) -> Result<IntroduceReply, Status> {
        let PeerNetwork { cell_id, replica, links, log, .. } = &self.network;
        let gossip = &links.local.gossip;
        self.check(request.cell_id).and_then(|()| self.check_history(request.history)).map_err(
            |refusal| {
                let from =
                    caller.filter(|_| request.peer_address.is_empty()).map(|caller| caller.ip().to_string());
                gossip.refuse_namesake(from.as_ref().unwrap_or(&request.peer_address), refusal)
            },
        )?;
        if request.replica != *replica {
            self.participation.note_call();
        }
        let link = links.to(request.replica).ok();
        if let Some(link) = &link {
            link.note_probe(&request.peer_address, caller.map(|caller| caller.ip()));
        }
        let (may_stand, takes_entries) = (self.elections.may_stand(), self.disk_health.takes_entries());
        let cost = links.of_majority(Link::commit_cost).filter(|_| may_stand);
        let their_sync = link.as_ref().and_then(|link| link.condition().sync);
        let majority_cost = cost.filter(|_| !self.disk_health.is_worse_than(their_sync));
        let is_fit = |link: &Link| link.carries_entries() && link.condition().fit_to_commit;
        let fit_voters = links.to_voters().into_iter().filter(|(_, link)| is_fit(link));
        let memory = *gossip.memory.lock();
        let backups = *gossip.backups.lock();
        Ok(IntroduceReply {
            cell_id: *cell_id,
            replica: *replica,
            leads: self.elections.leads(),
            sync_us: Some(log.longest_sync().as_micros() as u64),
            majority_cost_us: majority_cost.map(|cost| cost.as_micros() as u64),
            loses_packets: links.lose_packets(),
            max_stall_percent: majority_cost.and_then(|_| links.majority_stalls(Stalls::upper_percent)),
            cannot_forward: link.is_some_and(|link| link.is_unusable()),
            disk_is_stalled: !takes_entries,
            fit_to_commit: may_stand && takes_entries && links.of_majority(Link::cost).is_some(),
            fit_voters: fit_voters.map(|(id, _)| id).collect(),
            streams_heartbeats: true,
            capacity_bytes: memory.map(|memory| memory.capacity),
            is_short_of_memory: memory.is_some_and(|memory| memory.is_short),
            makes_backups: Some(backups.is_some()),
            backups: backups.map(Into::into),
            leader_priority: Some(links.local.priority()).filter(|it| *it != DEFAULT_PRIORITY).map(u32::from),
            applies_late: self.apply_backlog() > MAX_LAG,
            scans_state: links.local.machine.is_scanned(),
            next_to_apply: Some(links.local.machine.next_index()),
            ..IntroduceReply::default()
        })
    }

    fn apply_backlog(&self) -> u64 {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let [committed, applied] =
            [metrics.local_committed, metrics.last_applied].map(|id| id.map_or(0, |id| id.index));
        committed.saturating_sub(applied)
    }

    /// A cell that is founded again with the same members has the same id. Raft would take a returning replica of the
    /// earlier cell for a member, and mix the two logs.
    fn check_history(&self, theirs: u64) -> Result<(), Status> {
        let ours = self.network.links.local.history();
        if ours == theirs || ours == 0 || theirs == 0 {
            return Ok(());
        }
        Err(Status::failed_precondition(format!(
            "this replica has history {ours:016x}, and the caller {theirs:016x}: the cell was founded twice"
        )))
    }
}
