//! Errors as gRPC messages. No other code translates refusals to codes.

use bramah_cell::ProposeError;
use bramah_machine::{BatchError, Refusal};
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use bramah_wire::v1::outcome::Outcome as Reply;

/// When the client should retry after a refusal for lack of space, in milliseconds.
const RETRY_AFTER_MS: u32 = 100;

/// A failure as an outcome.
pub(crate) fn failed(failure: v1::Failure) -> v1::Outcome {
    v1::Outcome { outcome: Some(Reply::Failure(failure)) }
}

/// A failure because of an invalid argument.
pub(crate) fn invalid(message: &str) -> v1::Failure {
    failure(Code::InvalidArgument, message.to_owned())
}

/// A failure because the request does not fit into a log entry.
pub(crate) fn batch_failure(error: &BatchError) -> v1::Failure {
    let code = match error {
        BatchError::RequestTooLarge { .. } | BatchError::Full { .. } => Code::TooLarge,
        _ => Code::InvalidArgument,
    };
    failure(code, error.to_string())
}

/// A failure without further details.
pub(crate) fn failure(code: Code, message: String) -> v1::Failure {
    v1::Failure { code: code.into(), message, ..v1::Failure::default() }
}

/// A refusal of the state machine: the command was not done.
pub(crate) fn refused(refusal: &Refusal) -> v1::Failure {
    let failure = failure(code(refusal), refusal.to_string());
    detailed(refusal, failure)
}

/// The code of each refusal.
fn code(refusal: &Refusal) -> Code {
    match refusal {
        Refusal::InvalidArgument { why } if why == bramah_machine::TOKEN_REVOKED => Code::Unauthenticated,
        Refusal::InvalidArgument { .. } | Refusal::Invalid(_) | Refusal::RootImmutable => {
            Code::InvalidArgument
        }
        Refusal::NotFound { .. } | Refusal::ParentNotFound { .. } => Code::NotFound,
        Refusal::AlreadyExists { .. } => Code::AlreadyExists,
        Refusal::WrongKind { .. } => Code::WrongKind,
        Refusal::NotEmpty { .. } => Code::NotEmpty,
        Refusal::GenerationMismatch { .. } => Code::GenerationMismatch,
        Refusal::ValueMismatch { .. } => Code::ValueMismatch,
        Refusal::OutOfRange { .. } => Code::OutOfRange,
        Refusal::TooLarge { .. } => Code::TooLarge,
        Refusal::SessionExpired { .. } => Code::SessionExpired,
        Refusal::StaleDuplicate { .. } => Code::StaleDuplicate,
        Refusal::TooManyUnconfirmed { .. }
        | Refusal::TooManyAnswers { .. }
        | Refusal::TooManyKeys { .. }
        | Refusal::TooManySessions { .. }
        | Refusal::EntryFull => Code::Overloaded,
        Refusal::Deposed { .. } => Code::Internal,
        Refusal::UnknownHandle { .. } => Code::UnknownHandle,
        Refusal::NodeDeleted { .. } => Code::NodeDeleted,
        Refusal::HandleLacksRight { .. } => Code::HandleLacksRight,
        Refusal::NotPermitted { .. } => Code::PermissionDenied,
        Refusal::LockHeld { .. } => Code::LockHeld,
        Refusal::LockInUse { .. } => Code::LockInUse,
        Refusal::LockNotHeld { .. } => Code::LockNotHeld,
        Refusal::SequencerInvalid { .. } => Code::SequencerInvalid,
        Refusal::TooManyWaiters { .. } | Refusal::TooManyHandles { .. } => Code::TooMany,
        Refusal::QuotaExceeded { .. } => Code::QuotaExceeded,
        Refusal::TxnRefused { why, .. } => code(why),
    }
}

/// Adds details for programs, so that they need not parse the message.
fn detailed(refusal: &Refusal, failure: v1::Failure) -> v1::Failure {
    match refusal {
        Refusal::GenerationMismatch { current, .. } => {
            v1::Failure { current_generation: Some(*current), ..failure }
        }
        Refusal::ValueMismatch { current, .. } | Refusal::OutOfRange { current, .. } => {
            v1::Failure { current_value: Some(*current), ..failure }
        }
        Refusal::TooManyKeys { retry_after_ms, .. } => {
            v1::Failure { retry_after_ms: u32::try_from(*retry_after_ms).unwrap_or(u32::MAX), ..failure }
        }
        Refusal::TooManyUnconfirmed { .. }
        | Refusal::TooManyAnswers { .. }
        | Refusal::TooManySessions { .. }
        | Refusal::EntryFull => v1::Failure { retry_after_ms: RETRY_AFTER_MS, ..failure },
        // The first copy was done.
        Refusal::StaleDuplicate { .. } => v1::Failure { may_have_been_done: true, ..failure },
        Refusal::TxnRefused { part, why } => v1::Failure { part: Some(*part), ..detailed(why, failure) },
        _ => failure,
    }
}

/// Why the cell has no outcome.
pub(crate) fn propose_failure(error: &ProposeError) -> v1::Failure {
    let (code, retry_after_ms) = match error {
        ProposeError::Overloaded { retry_after_ms, .. } => (Code::Overloaded, *retry_after_ms),
        ProposeError::TooLarge { .. } => (Code::TooLarge, 0),
        ProposeError::NoSpace { .. } => (Code::NoSpace, 1_000),
        ProposeError::NoLeader { .. } | ProposeError::NotLeader | ProposeError::LeaderLost => {
            (Code::Unavailable, 50)
        }
        ProposeError::Stopping { .. } => (Code::Unavailable, 1),
        ProposeError::Deadline { .. } => (Code::DeadlineExceeded, 0),
        ProposeError::Unreadable { .. } => (Code::Internal, 0),
        ProposeError::Uncertain(last) => {
            let last = propose_failure(last);
            (last.code(), last.retry_after_ms)
        }
    };
    let may_have_been_done = error.may_have_been_done();
    v1::Failure { may_have_been_done, retry_after_ms, ..failure(code, error.to_string()) }
}
