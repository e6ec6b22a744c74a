//! The links to all other members, which follow the membership.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::{AbortHandle, JoinSet};
use tonic::Status;

use super::addresses::PeerAddresses;
use super::connection::Local;
use super::keeper::keep_connected;
use super::link::Link;
use crate::consensus::ReplicaId;
use crate::raft::ServerStates;

/// One link for each other member.
pub(crate) struct Links {
    pub(crate) local: Arc<Local>,
    links: Mutex<BTreeMap<ReplicaId, Arc<Link>>>,
    voters: Mutex<BTreeSet<ReplicaId>>,
}

/// The task of a link, and the addresses that it tries.
type Keepers = BTreeMap<ReplicaId, (Vec<String>, AbortHandle)>;

impl Links {
    pub(crate) fn new(local: Local) -> Self {
        Self { local: Arc::new(local), links: Mutex::default(), voters: Mutex::default() }
    }

    /// # Errors
    /// If the replica is no member, as far as this one knows, or is leaving.
    pub(crate) fn to(&self, member: ReplicaId) -> Result<Arc<Link>, Status> {
        let link = self.links.lock().get(&member).cloned();
        link.ok_or_else(|| Status::unavailable(format!("replica {member} has no address")))
    }

    pub(crate) fn all(&self) -> Vec<Arc<Link>> {
        self.links.lock().values().cloned().collect()
    }

    /// The links to the other voters.
    pub(crate) fn to_voters(&self) -> Vec<(ReplicaId, Arc<Link>)> {
        let voters = self.voters.lock().clone();
        voters.into_iter().filter_map(|id| Some((id, self.to(id).ok()?))).collect()
    }

    /// The least time in which this replica can hear from a majority. `None` if it is one alone, or too few links are up.
    pub(crate) fn fastest_majority(&self) -> Option<Duration> {
        let voters = self.voters.lock();
        let links = self.links.lock();
        let up = voters.iter().filter_map(|id| links.get(id)).filter(|link| link.is_up());
        let mut round_trips: Vec<Duration> = up.filter_map(|link| link.fastest_round_trip()).collect();
        round_trips.sort_unstable();
        round_trips.get((voters.len() / 2).checked_sub(1)?).copied()
    }

    /// Keeps a link to each member until openraft stops. All connections close when the future is dropped.
    pub(crate) async fn run(self: Arc<Self>, mut metrics: ServerStates, addresses: PeerAddresses) {
        let mut tasks = JoinSet::new();
        let mut keepers = Keepers::new();
        loop {
            let stored = Arc::clone(&metrics.borrow_and_update().membership_config);
            addresses.set_agreed(stored.membership().nodes());
            *self.voters.lock() = stored.membership().voter_ids().collect();
            self.keep(addresses.to_dial(self.local.config.replica), &mut keepers, &mut tasks);
            tokio::select! {
                changed = metrics.changed() => if changed.is_err() { return },
                Some(ended) = tasks.join_next() => {
                    if let Err(error) = ended && error.is_panic() {
                        tracing::error!(%error, "a peer link task failed; restarting it");
                        keepers.retain(|_, (_, task)| task.id() != error.id());
                    }
                }
            }
        }
    }

    fn keep(&self, wanted: BTreeMap<ReplicaId, Vec<String>>, keepers: &mut Keepers, tasks: &mut JoinSet<()>) {
        let outdated = keepers.extract_if(.., |id, (addresses, _)| wanted.get(id) != Some(addresses));
        outdated.for_each(|(_, (_, task))| task.abort());
        let mut links = self.links.lock();
        links.retain(|id, _| wanted.contains_key(id));
        for (id, addresses) in wanted {
            keepers.entry(id).or_insert_with(|| {
                let link =
                    links.entry(id).or_insert_with(|| Arc::new(Link::new(Arc::clone(&self.local), id)));
                link.expect_at(&addresses[0]);
                (addresses.clone(), tasks.spawn(keep_connected(Arc::clone(link), addresses)))
            });
        }
    }
}
