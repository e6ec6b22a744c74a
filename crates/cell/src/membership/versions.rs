//! The version that the cell works at, while replicas with old and new programs work in the same cell
//! (docs/upgrades.md).
//!
//! The effect of a log entry depends on the version in the state, and not on the program of a replica, so old
//! and new programs apply it alike. The leader raises the version by a log entry once the programs of all
//! members support a newer one. From then on a replica whose program does not support it can't join.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use bramah_machine::{OLDEST_VERSION, State};
use tonic::Status;

use super::change::ChangeError;
use crate::consensus::{Member, ReplicaId};
use crate::peers::{PeerNetwork, is_wrong_port, who_is_at};
use crate::raft::StateMachine;

/// Knows the versions of the cell and of this replica, and asks other replicas for theirs.
pub(crate) struct Versions {
    cell: String,
    network: PeerNetwork,
    machine: Arc<StateMachine>,
    /// The newest version that this replica supports, or says that it does.
    newest: u32,
    /// The newest version that this replica has proposed as leader. The cell may be raised to it at any
    /// moment.
    proposed: AtomicU32,
    /// Whether this replica, as leader, has tried to raise the version.
    attempted: Arc<AtomicBool>,
}

impl Versions {
    pub(crate) fn new(cell: &str, network: PeerNetwork, machine: Arc<StateMachine>, newest: u32) -> Self {
        let proposed = AtomicU32::new(OLDEST_VERSION);
        Self { cell: cell.to_owned(), network, machine, newest, proposed, attempted: Arc::default() }
    }

    /// The newest version that this replica supports.
    pub(crate) fn newest(&self) -> u32 {
        self.newest
    }

    /// The version that the cell works at, according to the log entries that this replica has applied.
    pub(crate) fn current(&self) -> u32 {
        self.machine.read(State::version)
    }

    /// Notes that this replica proposes to raise the cell to this version.
    pub(crate) fn propose(&self, version: u32) {
        self.proposed.fetch_max(version, Ordering::Relaxed);
    }

    /// Notes that this replica, as leader, has tried to raise the version, or did not need to.
    pub(crate) fn note_attempt(&self) {
        self.attempted.store(true, Ordering::Relaxed);
    }

    /// Turns true with the first [`Versions::note_attempt`].
    pub(crate) fn attempted(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.attempted)
    }

    /// Refuses a replica whose program could not apply the next log entries.
    pub(crate) fn check(&self, id: ReplicaId, supported: u32) -> Result<(), ChangeError> {
        let needed = self.current().max(self.proposed.load(Ordering::Relaxed));
        match supported < needed {
            true => Err(ChangeError::ProgramTooOld { id, supported, needed }),
            false => Ok(()),
        }
    }

    /// Refuses a replica that is to be added or has moved, if its program is too old or its address is no
    /// port for peers. One that does not run yet is asked when it joins.
    pub(crate) async fn check_new(&self, id: ReplicaId, member: &Member) -> Result<(), ChangeError> {
        match self.ask(id, &member.peer_address).await {
            Ok(supported) => self.check(id, supported),
            Err(status) if is_wrong_port(&status) => {
                Err(ChangeError::Refused { why: status.message().to_owned() })
            }
            Err(_) => Ok(()),
        }
    }

    /// The newest version that a member supports; `None` if it does not answer.
    pub(crate) async fn ask_member(&self, id: ReplicaId, member: &Member) -> Option<u32> {
        self.ask(id, &self.network.address_of(id, member)).await.ok()
    }

    async fn ask(&self, id: ReplicaId, address: &str) -> Result<u32, Status> {
        let reply = who_is_at(&self.network, &self.cell, address).await?;
        match reply.replica == id {
            true => Ok(supported(reply.newest_version)),
            false => Err(Status::failed_precondition(format!("{address} is replica {}", reply.replica))),
        }
    }
}

/// The newest version that a replica supports, from what it says. The first programs said nothing.
pub(crate) fn supported(said: u32) -> u32 {
    said.max(OLDEST_VERSION)
}
