//! Answers the probes by which other members check their links.

use std::net::SocketAddr;

use bramah_wire::limits::DEFAULT_PRIORITY;
use bramah_wire::v1::{IntroduceReply, IntroduceRequest};
use tonic::Status;

use super::PeerService;
use crate::peers::PeerNetwork;
use crate::policy::{Ailment, Peer};

impl PeerService {
    /// The caller's cell has the name of this one.
    pub(super) fn answer_probe(
        &self,
        request: &IntroduceRequest,
        caller: Option<SocketAddr>,
    ) -> Result<IntroduceReply, Status> {
        let PeerNetwork { cell_id, replica, links, .. } = &self.network;
        let gossip = &links.local.gossip;
        if let Err(refusal) =
            self.check_cell(request.cell_id).and_then(|()| self.check_history(request.history))
        {
            let from =
                caller.filter(|_| request.peer_address.is_empty()).map(|caller| caller.ip().to_string());
            return Err(gossip.refuse_namesake(from.as_ref().unwrap_or(&request.peer_address), refusal));
        }
        if request.to == *replica {
            links.local.check_folder(request.newest_folder)?;
        }
        if request.replica != *replica {
            self.participation.note_call();
        }
        if let Ok(link) = links.to(request.replica) {
            link.note_probe(&request.peer_address, caller.map(|caller| caller.ip()));
        }
        let view = self.elections.vitals.view();
        let slow_sync = self.elections.verdict.lock().slow_sync;
        let asker = view.peer(request.replica);
        let offer = view.offer(asker, slow_sync);
        let fit_voters = view.voters().filter(|peer| peer.carries_entries() && peer.condition.fit_to_commit);
        let memory = *gossip.memory.lock();
        let backups = *gossip.backups.lock();
        Ok(IntroduceReply {
            cell_id: *cell_id,
            replica: *replica,
            leads: self.elections.leads(),
            sync_us: Some(view.disk.sync.as_micros() as u64),
            majority_cost_us: offer.map(|cost| cost.as_micros() as u64),
            loses_packets: view.loses_packets(),
            max_stall_percent: offer.and_then(|_| view.majority_stalls(|peer| peer.max_stall_percent)),
            cannot_forward: asker.is_some_and(Peer::is_unusable),
            disk_is_stalled: !view.takes_entries(),
            disk_was_slow: slow_sync.is_some() || matches!(view.ailment(), Some(Ailment::SlowDisk { .. })),
            is_throttled: view.throttling().is_some(),
            fit_to_commit: view.is_fit_to_commit(),
            fit_voters: fit_voters.map(|peer| peer.id).collect(),
            streams_heartbeats: true,
            capacity_bytes: memory.and_then(|memory| memory.limit().encode()),
            is_limited_by_disk: memory.map(|memory| memory.is_limited_by_disk),
            cell_has_run: links.local.cell_has_run(),
            is_short_of_memory: memory.is_some_and(|memory| memory.is_short),
            makes_backups: Some(backups.is_some()),
            backups: backups.map(Into::into),
            leader_priority: Some(links.local.priority()).filter(|it| *it != DEFAULT_PRIORITY).map(u32::from),
            applies_late: view.applies_late(),
            folder: self.replica.folder.id(),
            newest_folder: links.local.known_folders.newest_of(request.replica),
            scans_state: view.state.is_scanned,
            next_to_apply: Some(links.local.machine.next_index()),
            ..IntroduceReply::default()
        })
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
