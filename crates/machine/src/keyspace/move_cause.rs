//! Why a live move is in its phase, makes no progress, or has two sides that differ.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::rules::Rules;

use super::Alarm;

/// The order is part of the durable format. A `String` is the error of a call, for people to read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[allow(missing_docs, reason = "the texts describe them")]
#[non_exhaustive]
pub enum MoveCause {
    /// Cell version 6 records only the text.
    #[error("{0}")]
    Untyped(String),

    // A switch was given up.
    #[error("{0}")]
    FailedStep(String),
    #[error(
        "no fence keeps out a certificate for the name root; give the replicas another one, and a password"
    )]
    RootCertificate,
    #[error("_etcd/fence-password has changed since the replicas compared it; try again")]
    ChangedPassword,
    #[error("the fence was lifted meanwhile, or belongs to another cell")]
    TakenFence,
    #[error("etcd did not get the last writes in time; try again with fewer writes")]
    LateWrites,
    #[error("etcd did not renew a lease in time")]
    LateRenewal,
    #[error(
        "a lease of {ttl} s could expire while etcd hashes passwords with cost {cost}; stop the clients whose leases are shorter than {safe} s, or restart etcd's members with a lower --bcrypt-cost and give that to this command"
    )]
    SlowHashes { ttl: i64, safe: i64, cost: u32 },
    #[error(
        "a lease of {ttl} s could expire, because the replicas are far from each other or from etcd; stop the clients whose leases are shorter than {safe} s"
    )]
    Distance { ttl: i64, safe: i64 },

    // The standby has ended.
    #[error("it has lost its fence")]
    LostFence,
    #[error("etcd has a revision {0} of its own; perhaps a lease has expired there")]
    OwnRevision(i64),
    #[error("etcd fell behind the history that the cell keeps")]
    LostHistory,
    #[error("the revision {0} has no changes, which etcd cannot repeat")]
    EmptyRevision(i64),
    #[error("etcd refuses the revision {0}: {1}")]
    RefusedRevision(i64, String),

    // Trouble that may pass.
    #[error("the copy does not follow etcd: {0}")]
    StalledCopy(String),
    #[error("the standby is not being updated: {0}")]
    StalledStandby(String),
    #[error(
        "the standby falls behind, because clients write faster than it can follow; `bramah etcd switch --back` needs fewer writes"
    )]
    SlowStandby,
    #[error("etcd has the alarm {}, and refuses writes; see `etcdctl alarm list`, and cure it at etcd's own members", if .0.iter().any(|it| it.is_corruption) { "CORRUPT" } else { "NOSPACE" })]
    Alarms(Vec<Alarm>),
    #[error("the fence cannot be lifted: {0}")]
    StuckFence(String),
    #[error("etcd accepts writes, so stop it: {0}")]
    Writable(String),
    #[error(
        "etcd runs without a fence, so the cell has blocked its writes with the alarm CORRUPT: stop etcd, which still answers reads"
    )]
    Blocked,

    // The sides differ.
    #[error("etcd and the cell have different keys at revision {0}")]
    DifferentKeys(i64),
    #[error("etcd and the cell answer a read at revision {0} differently")]
    DifferentRead(i64),
    #[error("etcd has lost its revision {0}, so it was restored or replaced")]
    LostRevision(i64),
    #[error(
        "etcd has compacted revisions that the copy lacks; point the clients at etcd, run `bramah etcd finish --discard`, and follow again"
    )]
    Compacted,
    /// The text is a rule of cell version 6.
    #[error("another cell has taken over mirrored keys, and etcd cannot repeat the end of their locks{}", if *.is_copy { "; run `bramah etcd finish --discard --force`, and follow again" } else { "" })]
    YieldedKeys { is_copy: bool },
}

impl MoveCause {
    /// The cause as a cell of this version records it.
    #[must_use]
    pub fn in_version(self, version: u32) -> MoveCause {
        if Rules::of(version).types_move_causes() { self } else { MoveCause::Untyped(self.to_string()) }
    }

    pub(crate) fn of_text(text: String) -> Option<MoveCause> {
        (!text.is_empty()).then_some(MoveCause::Untyped(text))
    }
}

/// The form in the record of a move. A typed cause is an addition of the snapshot.
pub(super) fn serialize<S: Serializer>(cause: &Option<MoveCause>, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(if let Some(MoveCause::Untyped(text)) = cause { text } else { "" })
}

pub(super) fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<Option<MoveCause>, D::Error> {
    String::deserialize(from).map(MoveCause::of_text)
}
