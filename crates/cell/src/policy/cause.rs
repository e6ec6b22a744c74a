//! The causes of verdicts. The log, the status and the health endpoints all print these texts.

use std::fmt;
use std::time::Duration;

use crate::consensus::ReplicaId;

/// Why a replica names no leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NoLeader {
    #[error("this replica has not heard from a leader")]
    Unheard,
    #[error("this replica is a candidate and has no majority yet")]
    Candidate,
    #[error("the last leader, replica {0}, {1}")]
    Lost(ReplicaId, Loss),
    #[error("this replica was elected, but {0}")]
    InDoubt(Doubt),
    #[error("this replica has stopped")]
    Stopped,
}

/// Why a follower has given up on its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Loss {
    #[error("is silent")]
    Silent,
    #[error("has resigned")]
    Resigned,
    #[error("refuses connections")]
    Gone,
    #[error("cannot be reached")]
    Unreachable,
    #[error("receives no large packets from this replica")]
    LargePackets,
}

/// Why a leader does not claim to lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Doubt {
    #[error("no majority answers its heartbeats")]
    NoMajority,
    #[error(
        "it cannot commit entries although its heartbeats are answered: the network may be dropping large \
         packets, or a follower's disk may be full or hung"
    )]
    NoCommit,
    #[error("no majority can forward requests to it")]
    NoForwarding,
    #[error("its links stall or are cut, and the other voters have good links to each other")]
    BadLinks,
    #[error("its disk hangs")]
    HungDisk,
}

/// Why a leader hands over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Motive {
    #[error("{0}")]
    Ailing(Ailment),
    #[error("another voter has a higher priority")]
    Priority,
    #[error(
        "another replica reaches a majority much faster than this leader, in {theirs:.1?} instead of {ours:.1?}"
    )]
    Links { ours: Duration, theirs: Duration },
}

/// What keeps a replica from taking entries as fast as it should.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Ailment {
    #[error("{}", match free < needed {
        true => format!("the disk is full: it has {free} bytes free and needs {needed}"),
        false => "the log cannot grow now, although the disk is not known to be full: the replica's log says why".to_owned(),
    })]
    FullDisk { free: u64, needed: u64 },
    #[error("the disk is slow: the log has been waiting for {} ms", .wait.as_millis())]
    SlowDisk { wait: Duration, sync: Duration },
    #[error(
        "a snapshot has been throttling writes for {lasted:.0?}, because this replica is near its memory limit"
    )]
    Memory { lasted: Duration },
}

/// This replica has been unable to keep its state current for longer than an election takes. Its clients
/// should use another replica. It displays as a human-readable sentence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Outage {
    /// What is wrong.
    pub cause: OutageCause,
    /// The outage has lasted for several seconds, so even clients that can wait should switch to another
    /// replica.
    pub is_lasting: bool,
}

/// Why a replica cannot keep its state current.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OutageCause {
    /// It knows no leader.
    NoLeader,
    /// It has a leader, but cannot write the entries to its disk.
    Disk,
    /// It has a leader, but the committed entries do not arrive.
    MissingEntries,
    /// It has a leader, but is near its memory limit, and falls behind until it has written a snapshot.
    Memory,
}

impl Outage {
    /// Whether the replica has a leader but is not applying entries. In that case the rest of the cell is
    /// probably healthy.
    pub fn is_stall(&self) -> bool {
        self.cause != OutageCause::NoLeader
    }
}

impl fmt::Display for Outage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self.cause {
            OutageCause::NoLeader => "this replica knows no leader",
            OutageCause::Disk => "this replica is not applying entries, because its disk is stalled or full",
            OutageCause::Memory => {
                "this replica is behind, because it is writing a snapshot near its memory limit"
            }
            OutageCause::MissingEntries => {
                "this replica is not applying entries, because it is waiting for them or for a snapshot from \
                 the leader"
            }
        })
    }
}
