//! All background tasks of a replica.

use std::sync::Arc;

use bramah_wire::transport::Listener;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::{mpsc, watch};

use super::Inner;
use crate::caches::Relay;
use crate::leader::{close_handles, end_lock_delays, expire_sessions, set_capacity};
use crate::membership::{end_if_superseded, enter_cell, raise_version_when_possible, reconcile, use_spares};
use crate::peer_service::{PeerService, serve};
use crate::raft::{Leadership, defragment};
use crate::replica::Replica;
use crate::requests::{BarrierRequest, Proposer, ReadIndexes};
use crate::storage::data_folder::Entrance;
use crate::supervisor::run_policy;
use crate::upkeep::{compare_states, forget_confirmed_answers, scrub, stop_if_wrong, store_addresses};

/// What the tasks need besides the parts of [`Inner`].
pub(super) struct Tasks {
    pub(super) proposer: Proposer,
    pub(super) read_indexes: ReadIndexes,
    pub(super) relay: Relay,
    pub(super) barriers_asked: mpsc::UnboundedReceiver<BarrierRequest>,
    pub(super) leadership: watch::Sender<Leadership>,
    /// How this replica comes to take part in its cell, if it does not yet.
    pub(super) entrance: Option<Entrance>,
}

impl Tasks {
    /// Starts them all. They run until the replica stops.
    pub(super) fn spawn(self, cell: &Inner, listener: Box<dyn Listener>) {
        let replica = || Arc::clone(&cell.replica);
        let stop = || cell.replica.stop.subscribe();
        let Replica { raft, server_states, network, intake, elections, .. } = &*cell.replica;
        let participation = || Arc::clone(&cell.participation);
        let reconfiguration = || Arc::clone(&cell.reconfiguration);
        let spawn_to_end =
            |name, task: BoxFuture<'static, ()>| drop(tokio::spawn(replica().supervise(name, task)));
        let spawn = |name, task: BoxFuture<'static, ()>| spawn_to_end(name, until_stop(stop(), task).boxed());

        spawn("stored addresses", store_addresses(replica(), network.links.local.found.subscribe()).boxed());
        let links = Arc::clone(&network.links).run(server_states.clone(), network.addresses.clone());
        spawn("peer links", links.boxed());
        // The policy, the proposer and the service for peers still have something to do when the replica stops.
        spawn_to_end("the policy", run_policy(replica(), self.leadership).boxed());
        spawn_to_end("proposals", self.proposer.run().boxed());
        spawn("read indexes", self.read_indexes.run(self.barriers_asked).boxed());
        spawn("caches", self.relay.run().boxed());
        let peer_service = PeerService {
            replica: replica(),
            raft: raft.clone(),
            intake: intake.clone(),
            leases: Arc::clone(&cell.leases),
            elections: Arc::clone(elections),
            network: network.clone(),
            participation: participation(),
            reconfiguration: reconfiguration(),
            digests: Arc::clone(&cell.digests),
            reports: Arc::clone(&cell.reports),
            check_renewals: Arc::clone(&cell.check_renewals),
            caches: Arc::clone(&cell.caches),
            stop: stop(),
        };
        spawn_to_end("the peer port", serve(peer_service, listener).boxed());

        spawn("session leases", expire_sessions(replica(), Arc::clone(&cell.leases)).boxed());
        spawn("new leaders", replica().meet_leaders().boxed());
        spawn("the capacity", set_capacity(replica()).boxed());
        spawn("lock-delays", end_lock_delays(replica()).boxed());
        spawn("revoked handles", close_handles(replica()).boxed());
        spawn(
            "confirmed answers",
            forget_confirmed_answers(replica(), Arc::clone(&cell.confirmations)).boxed(),
        );

        if let Some(entrance) = self.entrance {
            spawn("joining", enter_cell(replica(), participation(), entrance).boxed());
        }
        spawn("membership", reconcile(replica(), participation(), reconfiguration()).boxed());
        spawn("an earlier folder", end_if_superseded(replica()).boxed());
        spawn("spares", use_spares(replica(), reconfiguration()).boxed());

        spawn("the scrub", scrub(replica(), participation()).boxed());
        let machine = Arc::clone(&cell.replica.machine);
        let disk = Arc::clone(&cell.replica.world.disk);
        spawn("scattered values", defragment(machine, disk).boxed());
        spawn("digests", compare_states(replica(), Arc::clone(&cell.digests)).boxed());
        spawn("a wrong state", stop_if_wrong(replica(), Arc::clone(&cell.digests)).boxed());
        spawn("the cell version", raise_version_when_possible(replica(), reconfiguration()).boxed());
        spawn("log failures", replica().end_with_the_log().boxed());
    }
}

/// Runs a task until it ends or the replica stops.
pub(super) async fn until_stop(mut stop: watch::Receiver<bool>, task: impl Future<Output = ()>) {
    tokio::select! {
        // After the stop, one more step of the task could find openraft gone, which logs an error.
        biased;
        _ = stop.wait_for(|stop| *stop) => {}
        () = task => {}
    }
}
