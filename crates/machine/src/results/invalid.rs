//! Reasons why a command is invalid whatever the state, and their texts.
//!
//! The state keeps the reason, and the text is made where somebody reads it. So the text can change in a
//! later program: otherwise the replicas of two programs would hold different states.

use std::fmt;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::limits::{
    MAX_CACHED_SUBTREES, MAX_CACHED_SUBTREES_BYTES, MAX_CLIENT_BYTES, MAX_COUNTED, MAX_DELETED,
    MAX_KEY_BYTES, MAX_LEASE_MS, MAX_LOCK_DELAY_MS, MAX_QUOTAS, MAX_TXN_PARTS, MIN_LEASE_MS,
};
use crate::names::id::HandleId;
use crate::names::path::{MAX_COMPONENT_BYTES, Path};
use crate::results::stat::NodeKind;
use crate::rules::CACHING_VERSION;

/// Why a command is invalid. The order of variants and fields is part of the durable format
/// (docs/formats.md). Under the rules of version 1, the state keeps the texts themselves, so the texts of the
/// variants that existed then must not change.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Invalid {
    /// Only sessions can have handles and locks.
    #[error("handles and locks belong to a session; open one for this")]
    NoSession,
    /// A transaction contains a transaction.
    #[error("a transaction holds no transactions")]
    TxnInTxn,
    /// A session sent `OpenSession`.
    #[error("a session can't open another one; use a key")]
    SessionOpensSession,
    /// A session sent `EndSession` for another session.
    #[error("a session can end only itself")]
    EndsAnother,
    /// Only the leader may send the command.
    #[error("only the leader sends this, and it does so in nobody's name")]
    LeadersAlone,
    /// The number of a command is 0.
    #[error("a session's commands are numbered from 1, so 0 is no number")]
    NumberZero,
    /// An idempotency key has this many bytes.
    #[error("an idempotency key has 1 to {MAX_KEY_BYTES} bytes, not {0}")]
    KeyLength(u64),
    /// A lease has this many milliseconds.
    #[error("a lease lasts {MIN_LEASE_MS} to {MAX_LEASE_MS} ms, not {0}")]
    Lease(u32),
    /// The name of a client has this many bytes.
    #[error("a client's name has at most {MAX_CLIENT_BYTES} bytes, not {0}")]
    ClientName(u64),
    /// The floor is above the ceiling.
    #[error("the floor {floor} is above the ceiling {ceiling}; no value fits")]
    FloorAboveCeiling {
        /// The minimum allowed result.
        floor: i64,
        /// The maximum allowed result.
        ceiling: i64,
    },
    /// A handle is to be opened without any right.
    #[error("a handle is opened for something: to read, to write or lock, or to change the ACL")]
    NoMode,
    /// A lock-delay has this many milliseconds.
    #[error("a lock-delay lasts at most {MAX_LOCK_DELAY_MS} ms, not {0}")]
    LockDelay(u32),
    /// Contents were given for a kind of node that has none.
    #[error("a {0} has no contents; leave them empty")]
    NoContents(NodeKind),
    /// The node is not below the directory within which it should be opened.
    #[error("{path} is not below {directory}, which handle {within} is on")]
    NotWithin {
        /// The node.
        path: Path,
        /// The directory.
        directory: Path,
        /// The handle on the directory.
        within: HandleId,
    },
    /// No file in `/acl` can have the name that begins like this.
    #[error(
        "{0:?} is no ACL's name: that is the name of a file in /acl, one component of at most {MAX_COMPONENT_BYTES} bytes"
    )]
    AclName(String),
    /// There are more nodes below this one than a command can delete.
    #[error(
        "at most {MAX_DELETED} nodes below others are deleted in one step, and with those below {0} there are more; delete parts of it first"
    )]
    TooManyDeleted(Path),
    /// There are more nodes in this directory than a command can count.
    #[error(
        "{0} holds more than {MAX_COUNTED} nodes, the most that are counted in one step to set a quota; set it while there are fewer, or set one on parts of it, or on / for the whole cell"
    )]
    TooManyCounted(Path),
    /// The cell has the maximum number of quotas.
    #[error(
        "the cell has {MAX_QUOTAS} quotas, the most it can; lift one first, or set one higher up in the tree"
    )]
    TooManyQuotas,
    /// A transaction has too many guards or operations.
    #[error("a transaction has at most {MAX_TXN_PARTS} {what}, not {parts}; split it, or guard less")]
    TxnTooLong {
        /// Which of them are too many.
        what: TxnPart,
        /// Their number.
        parts: u64,
    },
    /// This binary does not support a version of the rules.
    #[error("this program knows the cell's rules up to version {known}, not {to}; run the newer program")]
    UnknownRules {
        /// The newest version that it supports.
        known: u32,
        /// The requested version.
        to: u32,
    },
    /// After this change of ACL names, nobody could ever change the ACL of the node again. The rules of
    /// version 1 allow that.
    #[error(
        "nobody could change the ACL of {path} ever again: /acl/{acl} lists nobody, and nobody could write it then; write that file first"
    )]
    NobodyLeft {
        /// The node.
        path: Path,
        /// The ACL that lists nobody.
        acl: String,
    },
    /// The cell version does not support caching.
    #[error(
        "caching needs version {CACHING_VERSION} of the cell, which works at version {version}; upgrade all replicas, or read without a cache"
    )]
    NoCaching {
        /// The cell version.
        version: u32,
    },
    /// A session has declared as many subtrees as it may.
    #[error(
        "a session caches at most {MAX_CACHED_SUBTREES} subtrees, whose paths have at most {MAX_CACHED_SUBTREES_BYTES} bytes together; cache a directory further up instead"
    )]
    TooManyCachedSubtrees,
}

/// The parts of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum TxnPart {
    /// The guards.
    Guards,
    /// The operations if all guards hold.
    Then,
    /// The operations if a guard does not hold.
    Otherwise,
}

impl fmt::Display for TxnPart {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            TxnPart::Guards => "guards",
            TxnPart::Then => "operations to do then",
            TxnPart::Otherwise => "operations to do otherwise",
        })
    }
}
