//! Errors as gRPC messages. No other code translates refusals to codes.

use bramah_cell::ProposeError;
use bramah_machine::internal::access::{ADMINS, ADMINS_AND_READERS};
use bramah_machine::internal::{Notice, Rejection};
use bramah_machine::{BatchError, Invalid, Path, Refusal, Right};
use bramah_wire::v1;
use bramah_wire::v1::failure::{Code, Reason};
use bramah_wire::v1::outcome::Outcome as Reply;

use crate::denial::Denial;

/// When the client should retry after a refusal for lack of space, in milliseconds.
const RETRY_AFTER_MS: u32 = 100;

/// A failure as an outcome.
pub fn failed(failure: v1::Failure) -> v1::Outcome {
    v1::Outcome { outcome: Some(Reply::Failure(failure)) }
}

/// A failure because of an invalid argument.
pub fn invalid(message: &str) -> v1::Failure {
    failure(Code::InvalidArgument, message.to_owned())
}

pub fn unavailable(why: impl Into<String>) -> v1::Failure {
    failure(Code::Unavailable, why.into())
}

/// A failure because this cell does not own a path, or the client's map is out of date.
pub fn wrong_cell(why: &str) -> v1::Failure {
    refused_for(Rejection::WrongCell { why: why.to_owned() })
}

/// A failure because the request does not fit into a log entry.
pub fn batch_failure(error: &BatchError) -> v1::Failure {
    let code = match error {
        BatchError::RequestTooLarge { .. } | BatchError::Full { .. } => Code::TooLarge,
        _ => Code::InvalidArgument,
    };
    failure(code, error.to_string())
}

/// A failure without further details.
pub fn failure(code: Code, message: String) -> v1::Failure {
    v1::Failure { code: code.into(), message, ..v1::Failure::default() }
}

/// The same as [`refused_for`], for a refusal in its released form.
pub fn refused(refusal: &Refusal) -> v1::Failure {
    refused_for(Rejection::of_released(refusal.clone()))
}

/// A refusal of the state machine: the command was not done.
pub fn refused_for(cause: Rejection) -> v1::Failure {
    let (code, reason) = match &cause {
        Rejection::Plain(refusal) => return detailed(refusal, failure(code(refusal), refusal.to_string())),
        Rejection::WrongCell { .. } => (Code::InvalidArgument, Reason::WrongCell),
        Rejection::TokenRevoked => (Code::Unauthenticated, Reason::TokenRevoked),
        // A new leader may begin a step before it has applied the last one of its predecessor.
        Rejection::MirrorOvertaken => (Code::Unavailable, Reason::MirrorOvertaken),
        Rejection::Withheld { path, notice, .. } => return withheld(path, notice),
    };
    v1::Failure { reason: reason.into(), ..failure(code, Refusal::from(cause).to_string()) }
}

/// The failure of a lock that is withheld.
pub fn withheld(path: &Path, notice: &Notice) -> v1::Failure {
    let code = if notice.embargo.refuses() { Code::InvalidArgument } else { Code::LockHeld };
    v1::Failure {
        reason: Reason::LockWithheld.into(),
        retry_after_ms: notice.left_ms().map_or(0, |left_ms| left_ms.try_into().unwrap_or(u32::MAX)),
        ..failure(code, format!("the lock {path} is {notice}"))
    }
}

/// The code of a refusal that means what its variant says.
fn code(refusal: &Refusal) -> Code {
    match refusal {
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
        Refusal::Invalid(Invalid::TooManyDeleted(_)) => {
            v1::Failure { reason: Reason::TreeTooLarge.into(), ..failure }
        }
        Refusal::NotPermitted { path, right, principal, acl } => {
            let remedy = Denial::of_node(path.as_str(), *right).remedy(principal.name());
            // Whatever was not granted has these ACLs. To name them would invite making an application an administrator.
            let explained = match &**acl {
                ADMINS | ADMINS_AND_READERS => format!("{principal} may not {right} {path}: {remedy}"),
                _ => format!("{refusal}; {remedy}"),
            };
            let denied_right = match right {
                Right::Read => v1::failure::Right::Read,
                Right::Write => v1::failure::Right::Write,
                Right::ChangeAcl => v1::failure::Right::ChangeAcl,
            };
            // The message of a transaction has more around it.
            let message = failure.message.replace(&refusal.to_string(), &explained);
            v1::Failure {
                message,
                denied_path: path.as_str().to_owned(),
                denied_right: denied_right.into(),
                ..failure
            }
        }
        Refusal::TxnRefused { part, why } => v1::Failure { part: Some(*part), ..detailed(why, failure) },
        _ => failure,
    }
}

/// Why the cell has no outcome.
pub fn propose_failure(error: &ProposeError) -> v1::Failure {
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Older clients go by these codes and texts.
    #[test]
    fn a_reason_comes_with_the_released_code_and_text() {
        for (text, code, reason) in [
            ("wrong cell: /a belongs to the cell west", Code::InvalidArgument, Reason::WrongCell),
            ("the token was revoked; ask for a new one", Code::Unauthenticated, Reason::TokenRevoked),
            ("the mirror was changed in the meantime; try again", Code::Unavailable, Reason::MirrorOvertaken),
            ("the data for the mirror is malformed", Code::InvalidArgument, Reason::Unspecified),
        ] {
            let sent = refused(&Refusal::InvalidArgument { why: text.into() });
            assert_eq!((sent.code(), sent.reason(), &*sent.message), (code, reason, text));
        }
    }

    #[test]
    fn a_name_in_another_cell_has_the_reason_and_the_released_text() {
        let sent = crate::translate::parse_name("/ls/west/a", "east").unwrap_err();
        assert!(sent.reason() == Reason::WrongCell && sent.message.starts_with("wrong cell: "), "{sent:?}");
    }
}
