//! Outcomes: the answer to a command, or why it was refused.

mod nesting;

use std::fmt;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::names::id::{HandleId, SessionId};
use crate::names::path::Path;
use crate::names::principal::{Principal, Right};
use crate::names::sequencer::Sequencer;
use crate::results::invalid::Invalid;
use crate::results::stat::NodeKind;

/// Maximum length of the text in an `InvalidArgument`; longer ones are cut off.
const MAX_WHY_BYTES: usize = 1024;

/// The outcome of a command. A refused command changed nothing.
///
/// The replicated state keeps outcomes for retries (guarantee S-6). The order of variants and fields is
/// therefore part of the durable format: add new ones at the end, and never reorder them (docs/formats.md).
pub type Outcome = Result<Answer, Refusal>;

/// The result of a successful command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Answer {
    /// The session is open.
    SessionOpened {
        /// The session.
        session: SessionId,
        /// Its lease in milliseconds.
        lease_ms: u32,
    },
    /// The session has ended.
    SessionEnded,
    /// The file was written, or the directory exists.
    Written {
        /// The content generation of the node.
        generation: u64,
        /// The revision that last changed the node: the revision of this change, unless nothing had to
        /// change.
        revision: u64,
        /// Whether the command created the node.
        created: bool,
    },
    /// The node was deleted.
    Deleted {
        /// The revision of the change.
        revision: u64,
    },
    /// The counter was changed. For a keyspace lease renewal, the value is the lease's time to live, or 0 if
    /// it has expired, and the revision is the keyspace revision.
    Counter {
        /// Its value.
        value: i64,
        /// The revision of the change.
        revision: u64,
    },
    /// The command succeeded and has no further result.
    Done,
    /// The handle is open.
    NodeOpened {
        /// The handle.
        handle: HandleId,
        /// The instance of the node.
        instance: u64,
        /// Whether the command created the node.
        created: bool,
    },
    /// The handle holds the lock.
    LockAcquired {
        /// The lock generation with which it holds the lock.
        generation: u64,
        /// Whether other handles can hold the lock, too.
        shared: bool,
    },
    /// The handle is in the queue. An event tells when it gets the lock.
    LockWaiting {
        /// The length of the queue, including this handle.
        waiters: u64,
    },
    /// The handle neither holds the lock nor waits for it.
    LockApart,
    /// The transaction was executed.
    Txn {
        /// Whether all guards held, so that the operations of `then` were done.
        held: bool,
        /// The answer to each operation that was done.
        #[serde(deserialize_with = "nesting::parts_of_txn")]
        answers: Vec<Answer>,
    },
    /// The ACL names were set.
    AclSet {
        /// The new ACL generation.
        generation: u64,
        /// The revision of the change.
        revision: u64,
    },
}

/// Why a command or a read was refused.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Refusal {
    /// The command is invalid, whatever the state.
    #[error("{why}")]
    InvalidArgument {
        /// What is wrong, and what to do.
        why: String,
    },
    /// The node does not exist.
    #[error("the node {path} does not exist; create it first, or check the name")]
    NotFound {
        /// The requested node.
        path: Path,
    },
    /// The parent directory does not exist.
    #[error(
        "{path} cannot be created because the directory {parent} does not exist; create it first, or ask for missing ancestors to be made"
    )]
    ParentNotFound {
        /// The node to create.
        path: Path,
        /// The missing ancestor.
        parent: Path,
    },
    /// The node already exists.
    #[error("{path} already exists; delete it first, or use another name")]
    AlreadyExists {
        /// The node.
        path: Path,
    },
    /// The node is of another kind.
    #[error("{path} is a {is}, but this operation needs a {wanted}; use the name of a {wanted}")]
    WrongKind {
        /// The node.
        path: Path,
        /// Its kind.
        is: NodeKind,
        /// The kind that the command needs.
        wanted: NodeKind,
    },
    /// A directory with children cannot be deleted.
    #[error(
        "{path} cannot be deleted because it has {}; delete its contents first",
        children_shown(*children)
    )]
    NotEmpty {
        /// The directory.
        path: Path,
        /// The number of children; 0 if it is hidden from the caller.
        children: u64,
    },
    /// The content generation of the node, or the ACL generation for `SetAcl`, is not the expected one.
    #[error("{path} {}; read it again before you retry", generation_shown(*current))]
    GenerationMismatch {
        /// The node.
        path: Path,
        /// This generation. A node that does not exist has the content generation 0.
        current: u64,
    },
    /// The value of the counter is not the expected one.
    #[error(
        "the counter {path} has the value {current}, not the expected one; read it again before you retry"
    )]
    ValueMismatch {
        /// The counter.
        path: Path,
        /// Its value.
        current: i64,
    },
    /// The counter would exceed a limit.
    #[error(
        "adding {delta} to the counter {path}, which has the value {current}, would {limit}; use a smaller delta"
    )]
    OutOfRange {
        /// The counter.
        path: Path,
        /// Its value; 0 if it does not exist.
        current: i64,
        /// The number that was to be added.
        delta: i64,
        /// The limit.
        limit: RangeLimit,
    },
    /// The contents are too long.
    #[error("{bytes} bytes for {path} are too many; a file holds at most {limit}, so split them")]
    TooLarge {
        /// The file.
        path: Path,
        /// The number of bytes.
        bytes: u64,
        /// Maximum size of a file.
        limit: u64,
    },
    /// The root directory cannot be deleted.
    #[error("the root directory / cannot be deleted; delete its contents instead")]
    RootImmutable,
    /// The session has ended.
    #[error("session {session} has ended or expired; open another one")]
    SessionExpired {
        /// The session.
        session: SessionId,
    },
    /// A stale duplicate of a command: the client has already confirmed the response, so the original was
    /// executed long ago.
    #[error(
        "command {number} of session {session} is a stale duplicate: the client has already confirmed the responses up to {confirmed}; use the response to the original command"
    )]
    StaleDuplicate {
        /// The session.
        session: SessionId,
        /// The number of the command.
        number: u64,
        /// The client has confirmed the answers to all commands up to this number.
        confirmed: u64,
    },
    /// The number of the command is too far ahead of the confirmed ones. The command was not executed, and
    /// the state did not record it.
    #[error(
        "session {session} can't run command {number} while it has confirmed answers only up to {confirmed}; confirm answers, then send it again"
    )]
    TooManyUnconfirmed {
        /// The session.
        session: SessionId,
        /// The number of the command.
        number: u64,
        /// The client has confirmed the answers to all commands up to this number.
        confirmed: u64,
    },
    /// The cell keeps too many answers for its sessions. The command was not executed, and the state did not
    /// record it.
    #[error(
        "the cell keeps {kept} unconfirmed answers for its sessions, the most it can; send the command again later"
    )]
    TooManyAnswers {
        /// The number of kept answers.
        kept: u64,
    },
    /// The table of idempotency keys, or the table of keys for opening sessions, is full. The command was not
    /// executed, and the state did not record it.
    #[error(
        "the cell remembers the keys of {kept} commands of this kind, the most it can; send the command again in {retry_after_ms} ms"
    )]
    TooManyKeys {
        /// The number of kept keys.
        kept: u64,
        /// When the oldest key expires, in milliseconds from now.
        retry_after_ms: u64,
    },
    /// There are too many sessions. The command was not executed, and the state did not record it.
    #[error("the cell has {sessions} sessions, the most it can; end some, or try again later")]
    TooManySessions {
        /// The number of sessions.
        sessions: u64,
    },
    /// The leader that saw the lease run out has been replaced (guarantee S-8).
    #[error(
        "the leader of term {term} cannot expire session {session}, because term {newer} has begun; only the new leader can"
    )]
    Deposed {
        /// The session, which continues.
        session: SessionId,
        /// The term of the leader that saw the lease run out.
        term: u64,
        /// The newest term that the state has seen.
        newer: u64,
    },
    /// The handle was closed, or was never opened in this session.
    #[error(
        "session {session} has no handle {handle}: it was closed, or belongs to another session; open the node again"
    )]
    UnknownHandle {
        /// The session.
        session: SessionId,
        /// The handle.
        handle: HandleId,
    },
    /// The node on which the handle was opened no longer exists (guarantee H-3).
    #[error(
        "the node {path}, on which handle {handle} was opened, was deleted; if a new node has this name, open that one"
    )]
    NodeDeleted {
        /// The name of the node.
        path: Path,
        /// The handle.
        handle: HandleId,
    },
    /// The handle was opened without this right (guarantee H-2).
    #[error(
        "the handle on {path} was not opened with the right to {right} it; open another one with this right"
    )]
    HandleLacksRight {
        /// The node.
        path: Path,
        /// The missing right.
        right: Right,
    },
    /// The ACL does not allow this to the principal (guarantee A-1).
    #[error("{principal} may not {right} {path}: the ACL /acl/{acl} does not list {principal}")]
    NotPermitted {
        /// The node.
        path: Path,
        /// The missing right.
        right: Right,
        /// The principal.
        principal: Principal,
        /// The ACL that governs the right.
        acl: String,
    },
    /// The lock is not free.
    #[error(
        "the lock {path} is not free: {holders} hold it and {waiters} wait for it, or its lock-delay has not ended; wait for it"
    )]
    LockHeld {
        /// The node.
        path: Path,
        /// The number of holders.
        holders: u64,
        /// The number of waiting handles.
        waiters: u64,
    },
    /// The handle holds the lock or waits for it in the other mode.
    #[error(
        "handle {handle} holds or waits for the lock {path} in the other mode; release or cancel that first"
    )]
    LockInUse {
        /// The node.
        path: Path,
        /// The handle.
        handle: HandleId,
    },
    /// The handle does not hold the lock.
    #[error("handle {handle} does not hold the lock {path}, so it cannot release it")]
    LockNotHeld {
        /// The node.
        path: Path,
        /// The handle.
        handle: HandleId,
    },
    /// The lock of the sequencer is no longer held (guarantee L-4).
    #[error("the sequencer {sequencer} is no longer valid; its holder must acquire the lock again")]
    SequencerInvalid {
        /// The sequencer.
        sequencer: Sequencer,
    },
    /// The queue of the lock is full. The command was not executed, and the state did not record it.
    #[error("{waiters} handles wait for the lock {path}, which is the maximum; try again later")]
    TooManyWaiters {
        /// The node.
        path: Path,
        /// The number of waiting handles.
        waiters: u64,
    },
    /// There are too many handles. The command was not executed, and the state did not record it.
    #[error("{} {handles} handles open, the most it can; close some first", whose.map_or("the cell has".to_owned(), |session| format!("session {session} has")))]
    TooManyHandles {
        /// The number of handles.
        handles: u64,
        /// The session that has them; `None`: all sessions together.
        whose: Option<SessionId>,
    },
    /// An operation of a transaction was refused, so none of its operations took effect.
    #[error(
        "operation {} of the transaction was refused, so nothing was changed: {why}",
        u64::from(*part) + 1
    )]
    TxnRefused {
        /// The index of the operation in its list, from 0.
        part: u32,
        /// Why it was refused.
        #[serde(deserialize_with = "nesting::parts_of_txn")]
        why: Box<Refusal>,
    },
    /// A quota does not allow the change (guarantee N-10).
    #[error("{path} would take {}", past_quota(directory, *would_be, *allowed, *what))]
    QuotaExceeded {
        /// The node to write.
        path: Path,
        /// The directory with the quota.
        directory: Path,
        /// The limited quantity.
        what: QuotaKind,
        /// The usage after the change; 0 if it is hidden from the caller.
        would_be: u64,
        /// The limit.
        allowed: u64,
    },
    /// The command is invalid, whatever the state. Under the rules of version 1, this is an
    /// `InvalidArgument`.
    #[error("{0}")]
    Invalid(Invalid),
    /// The commands before this one in the same log entry already used all the time that an entry may take.
    /// The command was not executed, and the state did not record it.
    #[error("the log entry had reached its work limit, so the command was not executed; send it again")]
    EntryFull,
}

impl Refusal {
    /// Limits the length of the text, which may contain what the caller sent: refusals are kept for retries.
    pub(crate) fn invalid(why: impl Into<String>) -> Refusal {
        let mut why = why.into();
        if why.len() > MAX_WHY_BYTES {
            why.truncate(why.floor_char_boundary(MAX_WHY_BYTES));
            why.push('…');
        }
        Refusal::InvalidArgument { why }
    }

    /// Whether a retry with the same identity may still succeed: the command was refused for lack of space,
    /// and the state did not record it.
    pub fn is_overload(&self) -> bool {
        match self {
            Refusal::TooManyUnconfirmed { .. }
            | Refusal::TooManyAnswers { .. }
            | Refusal::TooManyKeys { .. }
            | Refusal::TooManySessions { .. }
            | Refusal::TooManyWaiters { .. }
            | Refusal::TooManyHandles { .. }
            | Refusal::EntryFull => true,
            Refusal::TxnRefused { why, .. } => why.is_overload(),
            _ => false,
        }
    }
}

fn children_shown(children: u64) -> String {
    match children {
        0 => "children".to_owned(),
        1 => "1 child".to_owned(),
        _ => format!("{children} children"),
    }
}

fn generation_shown(current: u64) -> String {
    match current {
        0 => "has generation 0, as before the first change, not the expected one".to_owned(),
        _ => format!("has generation {current}, not the expected one"),
    }
}

/// An internal path in place of the directory names the resource that limits the capacity.
fn past_quota(directory: &Path, would_be: u64, allowed: u64, what: QuotaKind) -> String {
    if directory.is_internal() {
        let resource = directory.name();
        return format!(
            "the cell past its capacity of {allowed} bytes, which the {resource} of its smallest voter sets; delete data, \
             or enlarge that {resource}"
        );
    }
    let excess = match would_be {
        0 => format!("past its quota of {allowed} {what}"),
        _ => format!("to {would_be} {what}, but its quota allows {allowed}"),
    };
    let capacity = match directory.is_root() && what == QuotaKind::Bytes {
        true => ". The capacity of the replicas also limits /: see `bramah status`",
        false => "",
    };
    format!("{directory} {excess}; delete something in that directory, or raise the quota{capacity}")
}

/// What a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum QuotaKind {
    /// The number of nodes.
    Nodes,
    /// The bytes of their contents.
    Bytes,
}

impl fmt::Display for QuotaKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            QuotaKind::Nodes => "nodes",
            QuotaKind::Bytes => "bytes",
        })
    }
}

/// Why a counter cannot have a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum RangeLimit {
    /// It does not fit into 64 bits.
    Overflow,
    /// It is below the floor of the caller.
    Floor(i64),
    /// It is above the ceiling of the caller.
    Ceiling(i64),
}

impl fmt::Display for RangeLimit {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RangeLimit::Overflow => formatter.write_str("overflow 64 bits"),
            RangeLimit::Floor(floor) => write!(formatter, "take it below the floor {floor}"),
            RangeLimit::Ceiling(ceiling) => write!(formatter, "take it above the ceiling {ceiling}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::path;

    #[test]
    fn refusals_are_plain_sentences() {
        let other = |current| Refusal::GenerationMismatch { path: path("/f"), current }.to_string();
        assert!(other(3).starts_with("/f has generation 3, not the expected one;"), "{}", other(3));
        // It may also be the ACL generation of a node that exists.
        assert!(!other(0).contains("does not exist"), "{}", other(0));
        let full = |children| Refusal::NotEmpty { path: path("/d"), children }.to_string();
        assert!(full(1).contains("has 1 child;") && full(2).contains("has 2 children;"), "{}", full(1));
    }

    /// People count the operations that they typed from 1. The index for programs begins at 0.
    #[test]
    fn the_first_operation_is_operation_1() {
        let refused = Refusal::TxnRefused { part: 0, why: Box::new(Refusal::RootImmutable) }.to_string();
        assert!(refused.starts_with("operation 1 of the transaction"), "{refused}");
    }
}
