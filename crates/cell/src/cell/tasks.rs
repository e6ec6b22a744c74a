//! All background tasks of a replica.

use std::sync::Arc;

use bramah_wire::transport::Listener;
use tokio::sync::{mpsc, watch};

use super::Inner;
use crate::caches::Relay;
use crate::election::{follow_leadership, hand_over_to_better_links, stand_for_election};
use crate::leader::{close_handles, end_lock_delays, expire_sessions};
use crate::membership::{enter_cell, raise_version_when_possible, reconcile};
use crate::peer_service::{PeerService, serve};
use crate::raft::Leadership;
use crate::replica::Replica;
use crate::requests::{BarrierRequest, Proposer, ReadIndexes};
use crate::storage::data_folder::Entrance;
use crate::upkeep::{
    beat, compact_log, compare_states, forget_confirmed_answers, stop_if_wrong, store_addresses, watch_disk,
};

/// What the tasks need besides the parts of [`Inner`].
pub(super) struct Tasks {
    pub(super) proposer: Proposer,
    pub(super) read_indexes: ReadIndexes,
    pub(super) relay: Relay,
    pub(super) barriers_asked: mpsc::UnboundedReceiver<BarrierRequest>,
    pub(super) leadership: watch::Sender<Leadership>,
    pub(super) peer_service: PeerService,
    /// How this replica comes to take part in its cell, if it does not yet.
    pub(super) entrance: Option<Entrance>,
}

impl Tasks {
    /// Starts them all. They run until the replica stops.
    pub(super) fn spawn(self, cell: &Inner, listener: Box<dyn Listener>) {
        let replica = || Arc::clone(&cell.replica);
        let stop = || cell.replica.stop.subscribe();
        let Replica { raft, network, leader_transfer, leadership, config, .. } = &*cell.replica;
        let max_connections = config.tuning.max_peer_connections;
        let elections = || Arc::clone(&cell.replica.elections);

        tokio::spawn(until_stop(stop(), store_addresses(replica(), network.links.local.found.subscribe())));
        let links = Arc::clone(&network.links).run(raft.clone(), network.addresses.clone());
        tokio::spawn(until_stop(stop(), links));
        // This one ends with openraft.
        tokio::spawn(follow_leadership(elections(), self.leadership));
        tokio::spawn(until_stop(stop(), stand_for_election(elections())));
        let placement = hand_over_to_better_links(elections(), leader_transfer.clone(), leadership.clone());
        tokio::spawn(until_stop(stop(), placement));
        // The proposer and the service for peers still have something to do when the replica stops.
        tokio::spawn(self.proposer.run());
        tokio::spawn(until_stop(stop(), self.read_indexes.run(self.barriers_asked)));
        tokio::spawn(until_stop(stop(), self.relay.run()));
        tokio::spawn(serve(self.peer_service, listener, max_connections, stop()));

        tokio::spawn(until_stop(stop(), expire_sessions(replica(), Arc::clone(&cell.leases))));
        tokio::spawn(until_stop(stop(), end_lock_delays(replica())));
        tokio::spawn(until_stop(stop(), close_handles(replica())));
        let confirmations = Arc::clone(&cell.confirmations);
        tokio::spawn(until_stop(stop(), forget_confirmed_answers(replica(), confirmations)));

        let participation = || Arc::clone(&cell.participation);
        let reconfiguration = || Arc::clone(&cell.reconfiguration);
        if let Some(entrance) = self.entrance {
            tokio::spawn(until_stop(stop(), enter_cell(replica(), participation(), entrance)));
        }
        tokio::spawn(until_stop(stop(), reconcile(replica(), participation(), reconfiguration())));

        tokio::spawn(until_stop(stop(), compare_states(replica(), Arc::clone(&cell.digests))));
        tokio::spawn(until_stop(stop(), stop_if_wrong(replica(), Arc::clone(&cell.digests))));
        tokio::spawn(until_stop(stop(), watch_disk(replica(), Arc::clone(&cell.disk_health))));
        tokio::spawn(until_stop(stop(), raise_version_when_possible(replica(), reconfiguration())));
        tokio::spawn(until_stop(stop(), replica().end_with_the_log()));
        tokio::spawn(until_stop(stop(), compact_log(replica())));
        tokio::spawn(until_stop(stop(), crate::upkeep::watch_outage(replica(), cell.outage.clone())));
        tokio::spawn(until_stop(stop(), beat(Arc::clone(&cell.pulse))));
    }
}

/// Runs a task until it ends or the replica stops.
pub(super) async fn until_stop(mut stop: watch::Receiver<bool>, task: impl Future<Output = ()>) {
    tokio::select! {
        _ = stop.wait_for(|stop| *stop) => {}
        () = task => {}
    }
}
