//! The record of a live move from etcd (docs/etcd-moving.md).

use serde::{Deserialize, Serialize};

use super::move_cause::{self, MoveCause};

/// The etcd with which the keyspace is linked. The order of the fields is part of the durable format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "part of the stored format")]
pub struct Link {
    /// The client addresses of its members, with `https://` if they use TLS.
    pub addresses: Vec<String>,
    /// Its cluster id.
    pub cluster: u64,
    /// How far the move has come.
    pub phase: Phase,
    /// Changes with the phase. A step that names another turn is refused, so a deposed leader takes none.
    pub turn: u64,
    /// The revision of etcd's Auth at which it was equal to that of the cell.
    pub auth_revision: u64,
    /// Why the cell itself has entered this phase.
    #[serde(with = "move_cause")]
    pub why: Option<MoveCause>,
    /// The last revision that the leader has seen in etcd. After a restore, the last one of the backup.
    pub reached: i64,
    /// Why the leader makes no progress.
    #[serde(with = "move_cause")]
    pub trouble: Option<MoveCause>,
    /// The last revision at which both sides were equal, or 0.
    pub compared: i64,
    /// The first difference between them.
    #[serde(with = "move_cause")]
    pub difference: Option<MoveCause>,
    /// The longest time to live that a lock may have under cell version 6.
    pub lock_ttl: i64,
    /// The addresses that the members advertised when the leader last asked. The operator may have given another for one of them.
    pub advertised: Vec<String>,
    /// Tells this move from others with the same etcd. It is the first turn.
    pub id: u64,
    /// The cost with which etcd hashes passwords, if it serves nobody meanwhile.
    pub bcrypt_cost: Option<u32>,
    /// The shortest time to live that survives the present switch.
    pub shortest_ttl: i64,
    /// The password with which all replicas pass the fence. Backups lack it.
    pub secret: Option<u128>,
    /// Identifies the leader's copy of the operator's password for the fence, so that each replica can compare its own.
    pub fence_digest: Option<u64>,
}

impl Link {
    /// The record at the beginning of a phase, which has a new turn.
    pub(crate) fn entered(self, phase: Phase) -> Link {
        Link { phase, turn: self.turn.wrapping_add(1), why: None, trouble: None, ..self }
    }

    /// Drops the addresses of members that have left, and adds those of new ones.
    pub(crate) fn follow_members(&mut self, advertised: Vec<String>) {
        let stays = |it: &&String| advertised.contains(it) || !self.advertised.contains(it);
        let is_new = |it: &&String| !self.advertised.contains(it) && !self.addresses.contains(it);
        let addresses = Vec::from_iter(
            self.addresses.iter().filter(stays).chain(advertised.iter().filter(is_new)).cloned(),
        );
        if !addresses.is_empty() {
            (self.addresses, self.advertised) = (addresses, advertised);
        }
    }

    /// Whether the keyspace is known not to show what clients have written.
    pub fn is_stale(&self) -> bool {
        let follows = matches!(self.trouble, None | Some(MoveCause::Alarms(_))) && self.difference.is_none();
        self.phase.is_closed() || (self.phase.may_be_stale() && !follows)
    }
}

/// Which side answers for the keyspace. This is all that code outside the move knows of its phases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "internal; a front end must handle each new variant")]
pub enum InCharge {
    /// There is no move.
    Cell,
    /// The cell has taken over, and the move is not finished.
    CellOnTrial {
        /// Whether etcd has to repeat each revision.
        has_standby: bool,
    },
    /// The keyspace is a copy, and calls are passed on.
    Etcd,
    /// Either side may be in charge in a moment, so writes wait.
    Undecided,
    /// The keyspace is closed.
    Nobody,
}

impl InCharge {
    pub(crate) fn during(phase: Option<Phase>) -> InCharge {
        use Phase::*;
        match phase {
            None => InCharge::Cell,
            Some(Leading | Alone) => InCharge::CellOnTrial { has_standby: phase == Some(Leading) },
            Some(Following | Preparing | Switching | Opening) => InCharge::Etcd,
            Some(Draining | Returning) => InCharge::Undecided,
            Some(Copying | Restored | Discarded | Unfenced) => InCharge::Nobody,
        }
    }

    /// Whether the keyspace changes by itself.
    pub fn is_cell(self) -> bool {
        matches!(self, InCharge::Cell | InCharge::CellOnTrial { .. })
    }

    /// Whether it may also make revisions that etcd could not repeat.
    pub fn is_cell_alone(self) -> bool {
        matches!(self, InCharge::Cell | InCharge::CellOnTrial { has_standby: false })
    }
}

/// A state of the move. The order is part of the durable format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "part of the stored format")]
pub enum Phase {
    /// The first copy is being imported.
    Copying,
    /// etcd is the source of truth.
    Following,
    /// The fence is being prepared.
    Preparing,
    /// The fence is being closed.
    Switching,
    /// The cell is the source of truth, and etcd its standby.
    Leading,
    /// Writes wait while the standby gets the last ones.
    Draining,
    /// The fence is being lifted.
    Opening,
    /// The standby has ended.
    Alone,
    /// The cell was restored, and cannot know which side is in charge.
    Restored,
    /// The copy was discarded. Clients that still come here must not find an empty keyspace.
    Discarded,
    /// An operator has given the cell up, or may have, so it has stopped.
    Unfenced,
    /// All replicas were down while the cell was in charge. Calls wait briefly, while the leader looks at the fence.
    Returning,
}

impl Phase {
    /// Whether calls go to etcd.
    pub fn is_at_etcd(self) -> bool {
        InCharge::during(Some(self)) == InCharge::Etcd
    }

    /// Whether calls wait, because the side in charge is about to change.
    pub fn is_switching(self) -> bool {
        matches!(self, Phase::Switching | Phase::Draining | Phase::Opening)
    }

    /// Whether etcd may have revisions that the keyspace lacks.
    pub fn may_be_stale(self) -> bool {
        self.is_at_etcd() || self == Phase::Returning
    }

    /// Whether the keyspace changes by itself, as without a link.
    pub fn is_writable(self) -> bool {
        InCharge::during(Some(self)).is_cell()
    }

    /// Whether clients cannot use the keyspace at all.
    pub fn is_closed(self) -> bool {
        InCharge::during(Some(self)) == InCharge::Nobody
    }

    /// Whether the keyspace has no copy yet, or no longer.
    pub(crate) fn is_emptied(self) -> bool {
        matches!(self, Phase::Copying | Phase::Discarded)
    }

    /// The cell leads only after the fence was closed, and etcd only after the cell has stopped (guarantee V-6).
    pub(crate) fn may_become(self, next: Phase) -> bool {
        use Phase::*;
        matches!(
            (self, next),
            (Following, Preparing)
                | (Preparing, Switching | Opening)
                | (Switching, Leading | Opening)
                | (Leading, Draining | Alone | Unfenced)
                | (Returning, Leading | Alone | Unfenced)
                | (Alone, Unfenced)
                | (Draining, Leading | Opening | Alone | Unfenced)
                | (Opening, Following)
                | (Copying | Following | Restored | Unfenced, Discarded)
        )
    }
}
