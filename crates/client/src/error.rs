//! Why a call failed, and whether it may have been done.

use std::time::Duration;

use bramah_wire::v1;
use bramah_wire::v1::failure::{Code as Wire, Reason};

/// Marks a call that went to the wrong cell. Programs expect an [`Error::InvalidArgument`] for it, which can get no field
/// for the reason. Only [`Error::in_wrong_cell`] sets this mark, whatever text the cell has sent.
const WRONG_CELL: &str = "wrong cell: ";
/// The same for [`Error::is_tree_too_large`].
const TREE_TOO_LARGE: &str = "too many nodes: ";

/// The reason of a failure.
fn reason_of(failure: &v1::Failure) -> Reason {
    // The fallback for older replicas and session proxies, which send no reason.
    match failure.reason {
        0 if failure.message.starts_with("wrong cell: ") => Reason::WrongCell,
        0 if failure.message.starts_with("at most 100000 nodes below others are deleted") => {
            Reason::TreeTooLarge
        }
        _ => failure.reason(),
    }
}

/// Why a call failed. The message says what happened, what was affected, and what to do next.
///
/// [`Error::may_have_been_done`] distinguishes calls that definitely had no effect from calls whose outcome
/// is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The call is invalid, for example because of a malformed path or an out-of-range option.
    #[error("{message}")]
    InvalidArgument {
        /// What is wrong.
        message: String,
    },
    /// The node does not exist, or its parent does not.
    #[error("{message}")]
    NotFound {
        /// What is missing.
        message: String,
    },
    /// The node already exists.
    #[error("{message}")]
    AlreadyExists {
        /// What exists.
        message: String,
    },
    /// The call needs a node of another kind.
    #[error("{message}")]
    WrongKind {
        /// The node and its actual kind.
        message: String,
    },
    /// The directory has children.
    #[error("{message}")]
    NotEmpty {
        /// Which directory.
        message: String,
    },
    /// The node's content generation is not the one that the caller expected.
    #[error("{message}")]
    GenerationMismatch {
        /// Which node.
        message: String,
        /// The current generation. 0 means that the node does not exist.
        current: Option<u64>,
    },
    /// The counter's value is not the one that the caller expected.
    #[error("{message}")]
    ValueMismatch {
        /// Which counter.
        message: String,
        /// The current value.
        current: Option<i64>,
    },
    /// The result would be below the floor or above the ceiling, or would overflow 64 bits.
    #[error("{message}")]
    OutOfRange {
        /// Which counter.
        message: String,
        /// The current value.
        current: Option<i64>,
    },
    /// The contents or the whole request exceed a size limit.
    #[error("{message}")]
    TooLarge {
        /// Which limit.
        message: String,
    },
    /// The session ended before the call's outcome was known.
    #[error("{message}")]
    SessionExpired {
        /// Which session, and why it ended.
        message: String,
        /// Whether the call may have been executed.
        may_have_been_done: bool,
    },
    /// The command is a duplicate of one that was already executed, and the cell no longer has its response.
    #[error("{message}")]
    StaleDuplicate {
        /// Which command.
        message: String,
    },
    /// The cell is overloaded, and the client's retry budget is exhausted.
    #[error("{message}")]
    Overloaded {
        /// What is overloaded.
        message: String,
        /// Whether the call may have been executed.
        may_have_been_done: bool,
        /// How long to wait before the next attempt, or zero if unknown.
        retry_after: Duration,
    },
    /// A replica's disk is full, or the cell has run out of space.
    #[error("{message}")]
    NoSpace {
        /// What is full.
        message: String,
        /// Whether another copy of the call may have been executed.
        may_have_been_done: bool,
    },
    /// The cell has no leader or no majority, or the client cannot reach any replica.
    #[error("{message}")]
    Unavailable {
        /// What is missing.
        message: String,
        /// Whether the call may have been executed.
        may_have_been_done: bool,
        /// How long to wait before the next attempt, or zero if unknown.
        retry_after: Duration,
    },
    /// The deadline passed before a response arrived.
    #[error("{message}")]
    DeadlineExceeded {
        /// What the client tried, and the results.
        message: String,
        /// Whether the call may have been executed.
        may_have_been_done: bool,
    },
    /// An internal error in the cell or in this client. Please report it.
    #[error("{message}")]
    Internal {
        /// What is broken.
        message: String,
        /// Whether the call may have been executed.
        may_have_been_done: bool,
    },
    /// The client was closed.
    #[error("{message}")]
    Closed {
        /// Whether the client was closed before the call or during it.
        message: String,
        /// Whether the call may have been executed.
        may_have_been_done: bool,
    },
    /// The ACL denies this call to the client's principal. Add the principal to the node's ACL file, or use
    /// another token.
    #[error("{message}")]
    PermissionDenied {
        /// The principal and the denied operation.
        message: String,
    },
    /// The token is missing, malformed, expired or for another cell, or the session belongs to another
    /// principal. A write that may have been executed before the token expired fails with [`Error::Unavailable`]
    /// or [`Error::SessionExpired`] instead.
    #[error("{message}")]
    Unauthenticated {
        /// What is wrong.
        message: String,
    },
    /// The handle is closed: open another one. The cell closes a handle when a changed ACL no longer allows it.
    #[error("{message}")]
    UnknownHandle {
        /// Which handle.
        message: String,
    },
    /// The node on which the handle was opened was deleted. A new node with the same name is a different node.
    #[error("{message}")]
    NodeDeleted {
        /// Which node.
        message: String,
    },
    /// The handle was opened without the right that this call needs: open another one.
    #[error("{message}")]
    HandleLacksRight {
        /// Which right is missing.
        message: String,
    },
    /// Another session holds the lock, or the previous holder's lock-delay has not ended.
    #[error("{message}")]
    LockHeld {
        /// Which lock.
        message: String,
    },
    /// The handle holds the lock, or waits for it, in the other mode: release it first.
    #[error("{message}")]
    LockInUse {
        /// Which lock.
        message: String,
    },
    /// The handle does not hold the lock.
    #[error("{message}")]
    LockNotHeld {
        /// Which lock.
        message: String,
    },
    /// The sequencer is no longer valid: its sender has lost the lock.
    #[error("{message}")]
    SequencerInvalid {
        /// Which sequencer.
        message: String,
    },
    /// The limit on handles, waiters or watches has been reached: close some first.
    #[error("{message}")]
    TooMany {
        /// Which limit was reached.
        message: String,
    },
    /// A node or byte quota is exhausted: delete something, or raise the quota.
    #[error("{message}")]
    QuotaExceeded {
        /// Which quota, and how much of it is used.
        message: String,
    },
    /// The cell no longer keeps the requested revision: start again at the newest revision.
    #[error("{message}")]
    RevisionGone {
        /// Which revision.
        message: String,
    },
    /// The handle was poisoned. All calls on it fail until it is closed.
    #[error("{message}")]
    Poisoned {
        /// Which handle.
        message: String,
    },
    /// An operation of a transaction was refused, so the transaction changed nothing.
    #[error("{error}")]
    InTransaction {
        /// The zero-based index of the operation.
        part: u32,
        /// Why it was refused.
        error: Box<Error>,
    },
}

/// The kind of an [`Error`], for tables and exit codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
#[allow(missing_docs, reason = "each is the variant of `Error` with its name")]
pub enum Code {
    InvalidArgument,
    NotFound,
    AlreadyExists,
    WrongKind,
    NotEmpty,
    GenerationMismatch,
    ValueMismatch,
    OutOfRange,
    TooLarge,
    SessionExpired,
    StaleDuplicate,
    Overloaded,
    NoSpace,
    Unavailable,
    DeadlineExceeded,
    Internal,
    Closed,
    PermissionDenied,
    Unauthenticated,
    UnknownHandle,
    NodeDeleted,
    HandleLacksRight,
    LockHeld,
    LockInUse,
    LockNotHeld,
    SequencerInvalid,
    TooMany,
    QuotaExceeded,
    RevisionGone,
    Poisoned,
}

impl Error {
    /// The kind of this error.
    #[must_use]
    pub fn code(&self) -> Code {
        match self {
            Self::InvalidArgument { .. } => Code::InvalidArgument,
            Self::NotFound { .. } => Code::NotFound,
            Self::AlreadyExists { .. } => Code::AlreadyExists,
            Self::WrongKind { .. } => Code::WrongKind,
            Self::NotEmpty { .. } => Code::NotEmpty,
            Self::GenerationMismatch { .. } => Code::GenerationMismatch,
            Self::ValueMismatch { .. } => Code::ValueMismatch,
            Self::OutOfRange { .. } => Code::OutOfRange,
            Self::TooLarge { .. } => Code::TooLarge,
            Self::SessionExpired { .. } => Code::SessionExpired,
            Self::StaleDuplicate { .. } => Code::StaleDuplicate,
            Self::Overloaded { .. } => Code::Overloaded,
            Self::NoSpace { .. } => Code::NoSpace,
            Self::Unavailable { .. } => Code::Unavailable,
            Self::DeadlineExceeded { .. } => Code::DeadlineExceeded,
            Self::Internal { .. } => Code::Internal,
            Self::Closed { .. } => Code::Closed,
            Self::PermissionDenied { .. } => Code::PermissionDenied,
            Self::Unauthenticated { .. } => Code::Unauthenticated,
            Self::UnknownHandle { .. } => Code::UnknownHandle,
            Self::NodeDeleted { .. } => Code::NodeDeleted,
            Self::HandleLacksRight { .. } => Code::HandleLacksRight,
            Self::LockHeld { .. } => Code::LockHeld,
            Self::LockInUse { .. } => Code::LockInUse,
            Self::LockNotHeld { .. } => Code::LockNotHeld,
            Self::SequencerInvalid { .. } => Code::SequencerInvalid,
            Self::TooMany { .. } => Code::TooMany,
            Self::QuotaExceeded { .. } => Code::QuotaExceeded,
            Self::RevisionGone { .. } => Code::RevisionGone,
            Self::Poisoned { .. } => Code::Poisoned,
            Self::InTransaction { error, .. } => error.code(),
        }
    }

    /// Whether the call may have taken effect. If this is `false`, it definitely had no effect.
    #[must_use]
    pub fn may_have_been_done(&self) -> bool {
        match self {
            Self::SessionExpired { may_have_been_done, .. }
            | Self::Overloaded { may_have_been_done, .. }
            | Self::NoSpace { may_have_been_done, .. }
            | Self::Unavailable { may_have_been_done, .. }
            | Self::DeadlineExceeded { may_have_been_done, .. }
            | Self::Internal { may_have_been_done, .. }
            | Self::Closed { may_have_been_done, .. } => *may_have_been_done,
            Self::StaleDuplicate { .. } => true,
            Self::InTransaction { error, .. } => error.may_have_been_done(),
            _ => false,
        }
    }

    /// Whether the same call may succeed later, without any other change.
    ///
    /// If [`Error::may_have_been_done`] returns true, a retry may apply the change twice.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        matches!(
            self,
            Self::SessionExpired { .. }
                | Self::Overloaded { .. }
                | Self::Unavailable { .. }
                | Self::DeadlineExceeded { .. }
                | Self::LockHeld { .. }
                | Self::RevisionGone { .. }
        ) || matches!(self, Self::InTransaction { error, .. } if error.is_retryable())
    }

    /// Whether the cell could not be reached, or could not serve the call for now.
    pub(crate) fn is_outage(&self) -> bool {
        matches!(self, Self::Overloaded { .. } | Self::Unavailable { .. } | Self::DeadlineExceeded { .. })
    }

    /// The error for a failure that the cell reported. `uncertain`: another copy of the call may have been done.
    pub(crate) fn from_failure(mut failure: v1::Failure, uncertain: bool) -> Self {
        if let Some(part) = failure.part.take() {
            let error = Box::new(Self::from_failure(failure, uncertain));
            return Self::InTransaction { part, error };
        }
        let code = failure.code();
        let reason = reason_of(&failure);
        let may_have_been_done = failure.may_have_been_done || uncertain;
        let retry_after = Duration::from_millis(failure.retry_after_ms.into());
        let message = failure.message;
        match code {
            Wire::InvalidArgument => match (reason, message.trim_start_matches(WRONG_CELL)) {
                (Reason::WrongCell, why) => Self::in_wrong_cell(why),
                (Reason::TreeTooLarge, why) => {
                    Self::InvalidArgument { message: [TREE_TOO_LARGE, why].concat() }
                }
                (_, why) => Self::InvalidArgument { message: why.to_owned() },
            },
            Wire::NotFound => Self::NotFound { message },
            Wire::AlreadyExists => Self::AlreadyExists { message },
            Wire::WrongKind => Self::WrongKind { message },
            Wire::NotEmpty => Self::NotEmpty { message },
            Wire::GenerationMismatch => {
                Self::GenerationMismatch { message, current: failure.current_generation }
            }
            Wire::ValueMismatch => Self::ValueMismatch { message, current: failure.current_value },
            Wire::OutOfRange => Self::OutOfRange { message, current: failure.current_value },
            Wire::TooLarge => Self::TooLarge { message },
            Wire::SessionExpired => Self::SessionExpired { message, may_have_been_done },
            Wire::StaleDuplicate => Self::StaleDuplicate { message },
            Wire::Overloaded => Self::Overloaded { message, may_have_been_done, retry_after },
            Wire::NoSpace => Self::NoSpace { message, may_have_been_done },
            Wire::Unavailable => Self::Unavailable { message, may_have_been_done, retry_after },
            Wire::DeadlineExceeded => Self::DeadlineExceeded { message, may_have_been_done },
            Wire::PermissionDenied => Self::PermissionDenied { message },
            // This refusal says nothing about earlier copies, and `Unauthenticated` would deny their effect.
            Wire::Unauthenticated if may_have_been_done => {
                Self::Unavailable { message, may_have_been_done, retry_after }
            }
            Wire::Unauthenticated => Self::Unauthenticated { message },
            Wire::UnknownHandle => Self::UnknownHandle { message },
            Wire::NodeDeleted => Self::NodeDeleted { message },
            Wire::HandleLacksRight => Self::HandleLacksRight { message },
            Wire::LockHeld => Self::LockHeld { message },
            Wire::LockInUse => Self::LockInUse { message },
            Wire::LockNotHeld => Self::LockNotHeld { message },
            Wire::SequencerInvalid => Self::SequencerInvalid { message },
            Wire::TooMany => Self::TooMany { message },
            Wire::QuotaExceeded => Self::QuotaExceeded { message },
            Wire::RevisionGone => Self::RevisionGone { message },
            Wire::Internal | Wire::Unspecified => Self::Internal { message, may_have_been_done },
        }
    }

    /// Whether a recursive deletion was refused because the subtree has too many nodes for one step.
    #[must_use]
    pub fn is_tree_too_large(&self) -> bool {
        matches!(self, Self::InvalidArgument { message } if message.starts_with(TREE_TOO_LARGE))
    }

    /// The call belongs to another cell, or the client's map is out of date.
    pub(crate) fn in_wrong_cell(why: &str) -> Self {
        Self::InvalidArgument { message: [WRONG_CELL, why].concat() }
    }

    /// The explanation, if the call was refused because it belongs to another cell.
    pub(crate) fn wrong_cell(&self) -> Option<&str> {
        match self {
            Self::InvalidArgument { message } => message.strip_prefix(WRONG_CELL),
            Self::InTransaction { error, .. } => error.wrong_cell(),
            _ => None,
        }
    }

    /// Names the cell in errors that concern it, and not just a node.
    pub(crate) fn of_cell(mut self, cell: &str) -> Self {
        if self.wrong_cell().is_none()
            && !self.is_tree_too_large()
            && let Self::InvalidArgument { message }
            | Self::Unavailable { message, .. }
            | Self::DeadlineExceeded { message, .. }
            | Self::PermissionDenied { message }
            | Self::Unauthenticated { message } = &mut self
        {
            *message = format!("cell {cell}: {message}");
        }
        self
    }

    /// The cell sent an answer that does not fit the call.
    pub(crate) fn unexpected(asked: &str) -> Self {
        Self::Internal {
            message: format!(
                "the cell answered {asked} with a response that this client does not recognise: check that their versions are compatible"
            ),
            may_have_been_done: true,
        }
    }

    /// The session has ended before the call was sent.
    pub(crate) fn session_over(session: u64) -> Self {
        let message =
            format!("session {session} has ended, and with it its handles and locks: open them again");
        Self::SessionExpired { message, may_have_been_done: false }
    }

    /// The session's task has ended.
    pub(crate) fn closed(may_have_been_done: bool) -> Self {
        let message = if may_have_been_done {
            "the client was closed while the call was in flight"
        } else {
            "the client is closed: connect another one"
        };
        Self::Closed { message: message.into(), may_have_been_done }
    }
}

/// Formats an error followed by its causes. This helps with libraries such as tonic, whose top-level message
/// is only "transport error". A cause that already appears in the text is omitted.
#[must_use]
pub fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let more = error.to_string();
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
        cause = error.source();
    }
    text
}
