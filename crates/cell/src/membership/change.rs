//! The changes of the members that an operator can request, and why one may fail (guarantees G-7, B-4). It is
//! always safe to request the same change again: completed steps are not repeated.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::consensus::{Member, ReplicaId};

/// Maximum number of voters. With more, every write would wait for more disks.
pub const MAX_VOTERS: usize = 7;

/// Maximum number of members, including learners.
pub const MAX_MEMBERS: usize = 9;

/// A membership change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Change {
    /// Adds a new replica as a learner, under a number that was never used. It does not vote yet.
    Add {
        /// The replica's number.
        id: ReplicaId,
        /// The replica's addresses.
        member: Member,
    },
    /// Promotes these learners to voters as soon as they have caught up.
    Promote {
        /// Their numbers.
        ids: BTreeSet<ReplicaId>,
    },
    /// Demotes these voters to learners.
    Demote {
        /// Their numbers.
        ids: BTreeSet<ReplicaId>,
    },
    /// Removes these members. Their numbers are never used again.
    Remove {
        /// Their numbers.
        ids: BTreeSet<ReplicaId>,
    },
    /// Replaces one member by another. If the old one votes, the vote passes to the new one in one step. Then
    /// the old one is removed.
    Replace {
        /// The member that is removed.
        old: ReplicaId,
        /// The member that replaces it.
        new: ReplicaId,
        /// The addresses of the new member, if it has to be added first.
        member: Option<Member>,
    },
    /// Changes a member's addresses.
    SetAddress {
        /// The member's number.
        id: ReplicaId,
        /// The new addresses.
        member: Member,
    },
    /// Makes exactly these members voters, in one joint-consensus change. The others become learners.
    Voters {
        /// Their numbers.
        ids: BTreeSet<ReplicaId>,
    },
}

/// Why a membership change failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ChangeError {
    /// The replica that was asked is not the leader. Nothing was done.
    #[error("this replica is not the leader")]
    NotLeader,
    /// No leader was found in time.
    #[error(
        "unavailable: no leader among the members {members} accepted the change within {waited:.1?}; a majority of them must be running and must be able to reach each other"
    )]
    NoLeader {
        /// How long the request waited for a leader.
        waited: Duration,
        /// The members and their addresses.
        members: String,
    },
    /// Another change is in progress.
    #[error("another membership change is in progress; try again when it has finished")]
    UnderWay,
    /// A replica that is to be promoted is too far behind.
    #[error(
        "replica {id} has not caught up ({behind} log entries behind) and cannot vote yet: check that it is running and can reach the others, then try again"
    )]
    NotCaughtUp {
        /// The replica.
        id: ReplicaId,
        /// How many log entries it is behind the leader.
        behind: u64,
    },
    /// Too few of the voters that would remain answer the leader.
    #[error(
        "refused: of the {voters} voters after the change, {silent:?} do not respond, and the others are not a majority; start those first, or remove them first"
    )]
    NoLiveMajority {
        /// How many voters there would be.
        voters: usize,
        /// Those of them that don't answer the leader.
        silent: BTreeSet<ReplicaId>,
    },
    /// There is no such member.
    #[error("replica {id} is not a member of the cell; `bramah member ls` lists the members")]
    Unknown {
        /// The replica.
        id: ReplicaId,
    },
    /// The number belonged to a member that was removed.
    #[error(
        "replica {id} was removed from the cell, and replica numbers are never reused; choose another one"
    )]
    Removed {
        /// The replica.
        id: ReplicaId,
    },
    /// The replica is already a member, with other addresses.
    #[error(
        "replica {id} is already a member, with different addresses ({member}); change them with `bramah member set-address`"
    )]
    Exists {
        /// The replica.
        id: ReplicaId,
        /// Its current addresses.
        member: Member,
    },
    /// Another member has the address.
    #[error("{address} is the address of replica {id}; each member needs its own addresses")]
    AddressTaken {
        /// The address.
        address: String,
        /// The member that has the address.
        id: ReplicaId,
    },
    /// An address is missing or invalid.
    #[error(
        "{address:?} is not a valid member address; specify the HOST:PORT at which the others can reach the member"
    )]
    BadAddress {
        /// The address.
        address: String,
    },
    /// No voter would remain.
    #[error("refused: no voter would be left")]
    NoVoterLeft,
    /// The cell would exceed the member limit.
    #[error(
        "refused: a cell can have at most {MAX_VOTERS} voters and {MAX_MEMBERS} members in total; remove others first"
    )]
    TooMany,
    /// A replica's number must be greater than 0.
    #[error("0 is not a valid replica number; numbers begin at 1")]
    Zero,
    /// The deadline passed while the change was being made.
    #[error(
        "the deadline passed after {waited:.1?}, and the change may have been partly applied; request the same change again to finish it"
    )]
    Deadline {
        /// How long the request waited.
        waited: Duration,
    },
    /// The leader can't make the change now.
    #[error("the change was not made: {why}")]
    Refused {
        /// openraft's reason.
        why: String,
    },
    /// This replica is stopping or has failed.
    #[error("this replica is stopping; use another one")]
    Stopping,
    /// A replica can't replace itself.
    #[error(
        "replica {id} cannot replace itself; if it lost its data folder, start it with --replace, otherwise choose a new number"
    )]
    SameReplica {
        /// The replica.
        id: ReplicaId,
    },
    /// The new replica's binary is too old to apply the cell's log entries.
    #[error(
        "replica {id} runs a binary that supports only versions up to {supported}, but the cell is at version {needed}: start it with the binary that the other replicas run (`bramah status` shows it)"
    )]
    ProgramTooOld {
        /// The replica.
        id: ReplicaId,
        /// The newest cell version that the binary supports.
        supported: u32,
        /// The current cell version.
        needed: u32,
    },
    // Add new errors before the last one. Their positions are what replicas send each other, and the last one
    // is never sent.
    /// Part of the change was made, or may have been, before it failed.
    #[error(
        "the change may have been partly applied; request the same change again to finish it. The last error: {why}"
    )]
    // A message could nest such errors without end, so this one travels as a flag beside the error that it
    // contains.
    #[serde(skip)]
    InPart {
        /// Why it failed.
        why: Box<ChangeError>,
    },
}

impl ChangeError {
    /// False if it is certain that this attempt changed nothing.
    pub fn may_have_been_done(&self) -> bool {
        matches!(self, ChangeError::Deadline { .. } | ChangeError::InPart { .. })
    }

    /// The same error, for a change that was made in part or may have been.
    pub(crate) fn in_part(self) -> Self {
        match self.may_have_been_done() {
            true => self,
            false => ChangeError::InPart { why: Box::new(self) },
        }
    }

    /// The reason for the failure, without [`ChangeError::InPart`].
    pub fn cause(&self) -> &ChangeError {
        match self {
            ChangeError::InPart { why } => why,
            error => error,
        }
    }
}
