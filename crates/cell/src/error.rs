//! Why the cell did not do what was asked, and whether it is certain that nothing was done.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Why a request has no outcome, or why a read barrier failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum ProposeError {
    /// Too many requests are waiting already.
    #[error("overloaded: {waiting} requests are waiting at this replica; try again in {retry_after_ms} ms")]
    Overloaded {
        /// Requests that wait or are in progress.
        waiting: usize,
        /// When to try again.
        retry_after_ms: u32,
    },
    /// The requests would not fit in one log entry.
    #[error(
        "the requests in one message total {bytes} bytes, more than the {limit} that fit into a log entry; send fewer at once"
    )]
    TooLarge {
        /// The size of the requests.
        bytes: usize,
        /// The largest size allowed.
        limit: usize,
    },
    /// The leader's disk is full.
    #[error(
        "no space: the leader's disk has {free} bytes free{}. Reads and deletions continue, and writes resume automatically once there is space",
        lack_of_space(*free, *needed)
    )]
    NoSpace {
        /// Free bytes on the leader's disk.
        free: u64,
        /// The free bytes that the leader needs before it accepts writes again.
        needed: u64,
    },
    /// No leader was found in time. Nothing was done.
    #[error(
        "unavailable: no leader, members {members}; waited {waited:.1?} for one: a majority of the members must be running and must be able to reach each other"
    )]
    NoLeader {
        /// How long the request waited for a leader.
        waited: Duration,
        /// The members and their addresses.
        members: String,
    },
    /// The replica that was asked is not the leader. Nothing was done.
    #[error("this replica is not the leader")]
    NotLeader,
    /// The deadline passed while the request was in progress.
    #[error(
        "the deadline passed after {waited:.1?} before a majority had confirmed; the leader may have lost its connection to the members {members}"
    )]
    Deadline {
        /// How long the request waited.
        waited: Duration,
        /// The members and their addresses.
        members: String,
    },
    /// The leader was lost while a request without an identity was in progress.
    #[error(
        "the leader was lost while the request was in progress; use an idempotency key or a session, so that requests can be retried safely"
    )]
    LeaderLost,
    /// An earlier attempt may have succeeded. Contains the error of the last attempt.
    #[error("an earlier attempt may have succeeded, but its response was lost; the last attempt failed: {0}")]
    Uncertain(#[serde(deserialize_with = "never_sent")] Box<ProposeError>),
    /// Requests from another replica that can't be decoded. Nothing was done.
    #[error("the requests cannot be decoded: {why}; do all replicas run the same version?")]
    Unreadable {
        /// What is wrong with them.
        why: String,
    },
    /// This replica is stopping or has failed.
    #[error("this replica is stopping: {why}; use another one")]
    Stopping {
        /// Why it stopped.
        why: String,
        /// Whether the request was already in progress.
        under_way: bool,
    },
}

/// Only the replica that made an earlier attempt knows what that attempt may have done, so this variant never
/// comes from another replica. A message that nested such errors deeply would also exhaust the reader's
/// stack.
fn never_sent<'de, D: serde::Deserializer<'de>>(_: D) -> Result<Box<ProposeError>, D::Error> {
    Err(serde::de::Error::custom("an uncertain failure, which no replica sends"))
}

impl ProposeError {
    /// The error of a replica that was asked to stop.
    pub(crate) fn stopping(under_way: bool) -> Self {
        Self::Stopping { why: "it was asked to stop".to_owned(), under_way }
    }

    /// The same error, for a request that an earlier attempt may have carried out.
    pub(crate) fn uncertain(self) -> Self {
        if self.may_have_been_done() { self } else { ProposeError::Uncertain(Box::new(self)) }
    }

    /// False if it is certain that nothing was done.
    pub fn may_have_been_done(&self) -> bool {
        match self {
            ProposeError::Deadline { .. } | ProposeError::LeaderLost | ProposeError::Uncertain(_) => true,
            ProposeError::Stopping { under_way, .. } => *under_way,
            _ => false,
        }
    }
}

/// Why a replica could not start.
#[derive(Debug, thiserror::Error)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum StartError {
    /// The settings contradict each other.
    #[error("{0}")]
    Config(String),
    /// The data folder can't be used.
    #[error(transparent)]
    Folder(#[from] crate::storage::data_folder::FolderError),
    /// The log can't be used.
    #[error(transparent)]
    Log(#[from] crate::storage::log::LogError),
    /// The snapshot can't be used.
    #[error("the newest snapshot cannot be used: {0}")]
    Snapshot(#[source] std::io::Error),
    /// The replica can't listen on an address.
    #[error("cannot listen on {address}: {error}; {}", listen_advice(error))]
    Listen {
        /// The address.
        address: String,
        /// The operating system's error.
        error: std::io::Error,
    },
    /// openraft did not start.
    #[error("the consensus engine did not start: {0}")]
    Engine(String),
    /// No member of the cell that this replica is to join was found.
    #[error(
        "no replica of the cell answers at {asked} within {waited:.1?}: use --join with the peer addresses of running replicas, and --cell with the cell name"
    )]
    NobodyToJoin {
        /// The addresses that were asked.
        asked: String,
        /// For how long they were asked.
        waited: Duration,
    },
    /// The replica's number belongs to a member that already votes.
    #[error(
        "replica {replica} is already a voter of the cell, but no replica has used this data folder yet; if the replica lost its data, repair it with --replace; a new replica needs a new number"
    )]
    AlreadyVotes {
        /// The replica's number.
        replica: u64,
    },
    /// The replica's number belonged to a member that was removed.
    #[error(
        "replica {replica} was removed from the cell permanently; start a new replica with another number, and add it with `bramah member add`"
    )]
    RemovedReplica {
        /// The replica's number.
        replica: u64,
    },
    /// The folder was prepared for a new cell with a different member list than the current settings have.
    #[error(
        "the data folder {0} was created for a new cell with a different member list, and that cell has not started yet; start the replica with that list, or move the folder away to start again with this one"
    )]
    OtherFounders(String),
    /// The folder is empty, and no setting says that the cell is new.
    #[error(
        "the data folder {0} does not contain a cell yet. If it should, check that its volume is mounted. For a new cell, start every member with --bootstrap and the same member list; for a new replica of an existing cell, use --join; for a replica that lost its folder, use --replace, so that the others repair it"
    )]
    NotBootstrapped(String),
}

fn lack_of_space(free: u64, needed: u64) -> String {
    match free < needed {
        true => format!(" and needs {needed}: free some space"),
        false => ", but its log cannot grow now: the messages of that replica say why".to_owned(),
    }
}

fn listen_advice(error: &std::io::Error) -> &'static str {
    match error.kind() {
        std::io::ErrorKind::AddrNotAvailable => "use an address of this machine, or 0.0.0.0 for all of them",
        std::io::ErrorKind::PermissionDenied => "ports below 1024 need privileges: choose a higher one",
        _ => "is another process using the port? choose another one, or stop that process",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_rounded() {
        let error =
            ProposeError::NoLeader { waited: Duration::from_nanos(2_518_287_129), members: "1".to_owned() };
        assert!(error.to_string().contains("waited 2.5s for one"), "{error}");
    }

    #[test]
    fn the_advice_for_a_port_fits_the_cause() {
        use std::io::ErrorKind::{AddrInUse, AddrNotAvailable, PermissionDenied};
        for (kind, advice) in
            [(AddrInUse, "another process"), (AddrNotAvailable, "this machine"), (PermissionDenied, "1024")]
        {
            let text = StartError::Listen { address: "a:1".to_owned(), error: kind.into() }.to_string();
            assert!(text.contains(advice), "{text}");
        }
    }
}
