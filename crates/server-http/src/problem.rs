//! Errors as problem details (RFC 9457). No other code translates error codes to HTTP statuses.

use bramah_machine::Refusal;
use bramah_server_front::admission::NoMemory;
use bramah_server_front::translate;
use bramah_wire::v1;
use bramah_wire::v1::failure::{Code, Reason};
use http::StatusCode;
use http::header::{RETRY_AFTER, WWW_AUTHENTICATE};
use schemars::JsonSchema;
use serde::Serialize;

use crate::response::{Response, json_line, respond, with_header};

pub(crate) const MEDIA_TYPE: &str = "application/problem+json";

pub(crate) type Result<T> = std::result::Result<T, Problem>;

/// Why a request failed.
#[derive(Debug)]
pub(crate) struct Problem {
    status: StatusCode,
    failure: v1::Failure,
}

/// Why a request failed, or may have failed (RFC 9457).
#[derive(Serialize, JsonSchema)]
pub(crate) struct ProblemDetails {
    status: u16,
    title: &'static str,
    /// What happened, and what to do next.
    detail: String,
    /// A machine-readable error code, such as `not_found`. The command line and gRPC use the same codes.
    code: String,
    /// Distinguishes errors with the same code: `wrong_cell`, `token_revoked`, `mirror_overtaken`, `lock_withheld` or
    /// `tree_too_large`. More may follow.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
    /// Whether the request may have taken effect. If false, it certainly did not.
    may_have_been_done: bool,
    /// With `generation_mismatch`; 0 if the node does not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    current_generation: Option<u64>,
    /// With `value_mismatch` and `out_of_range`: the value of the counter.
    #[serde(skip_serializing_if = "Option::is_none")]
    current_value: Option<i64>,
    /// How long to wait before retrying, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    retry_after_ms: Option<u32>,
    /// The zero-based index of the transaction operation that was rejected.
    #[serde(skip_serializing_if = "Option::is_none")]
    part: Option<u32>,
}

impl Problem {
    pub(crate) fn new(code: Code, detail: impl Into<String>) -> Self {
        translate::failure(code, detail.into()).into()
    }

    pub(crate) fn invalid(detail: impl ToString) -> Self {
        Self::new(Code::InvalidArgument, detail.to_string())
    }

    /// The cell gave an answer that does not fit the request. It does so for what it takes for a retry.
    pub(crate) fn answer_of_another_request() -> Self {
        Self::invalid(
            "another request has used this `Bramah-Call` or `Idempotency-Key`; give each request its own",
        )
    }

    /// For errors of HTTP itself, which has a more exact status for them.
    pub(crate) fn with_status(self, status: StatusCode) -> Self {
        Self { status, ..self }
    }

    /// Notes that an earlier step of the request may have had an effect.
    pub(crate) fn uncertain(mut self) -> Self {
        self.failure.may_have_been_done = true;
        self
    }

    /// Whether the same request may succeed later.
    pub(crate) fn is_temporary(&self) -> bool {
        self.status.is_server_error() || self.code() == Code::Overloaded
    }

    pub(crate) fn is_wrong_cell(&self) -> bool {
        self.failure.reason() == Reason::WrongCell && !self.failure.may_have_been_done
    }

    pub(crate) fn failure(&self) -> &v1::Failure {
        &self.failure
    }

    pub(crate) fn code(&self) -> Code {
        self.failure.code()
    }

    pub(crate) fn details(self) -> ProblemDetails {
        let Self { status, failure } = self;
        let reason = failure.reason();
        ProblemDetails {
            status: status.as_u16(),
            title: status.canonical_reason().unwrap_or_default(),
            code: failure.code().as_str_name().to_ascii_lowercase(),
            reason: (reason != Reason::Unspecified).then(|| reason.as_str_name().to_ascii_lowercase()),
            detail: failure.message,
            may_have_been_done: failure.may_have_been_done,
            current_generation: failure.current_generation,
            current_value: failure.current_value,
            retry_after_ms: (failure.retry_after_ms > 0).then_some(failure.retry_after_ms),
            part: failure.part,
        }
    }

    pub(crate) fn into_response(self) -> Response {
        let status = self.status;
        let retry_after_s = self.failure.retry_after_ms.div_ceil(1_000).max(1);
        let response = respond(status, MEDIA_TYPE, json_line(&self.details()));
        match status {
            StatusCode::UNAUTHORIZED => with_header(response, WWW_AUTHENTICATE, "Bearer"),
            StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => {
                with_header(response, RETRY_AFTER, &retry_after_s.to_string())
            }
            _ => response,
        }
    }
}

/// The answer in an outcome of this kind. Any other kind answers another request.
macro_rules! answer {
    ($kind:ident, $outcome:expr) => {
        match $outcome {
            bramah_wire::v1::outcome::Outcome::$kind(answer) => Ok(answer),
            _ => Err($crate::problem::Problem::answer_of_another_request()),
        }
    };
}
pub(crate) use answer;

/// The answer to a request for which, or for whose response, its connection has no memory.
pub(crate) fn no_memory(was_done: bool) -> Response {
    Problem::from(v1::Failure { may_have_been_done: was_done, ..NoMemory.into() }).into_response()
}

impl From<v1::Failure> for Problem {
    fn from(failure: v1::Failure) -> Self {
        Self { status: status_of(failure.code()), failure }
    }
}

impl From<Refusal> for Problem {
    fn from(refusal: Refusal) -> Self {
        translate::refused(&refusal).into()
    }
}

fn status_of(code: Code) -> StatusCode {
    match code {
        Code::InvalidArgument => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied | Code::HandleLacksRight => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists
        | Code::WrongKind
        | Code::NotEmpty
        | Code::ValueMismatch
        | Code::OutOfRange
        | Code::StaleDuplicate
        | Code::UnknownHandle
        | Code::NodeDeleted
        | Code::LockHeld
        | Code::LockInUse
        | Code::LockNotHeld
        | Code::SequencerInvalid
        | Code::QuotaExceeded => StatusCode::CONFLICT,
        Code::SessionExpired | Code::RevisionGone => StatusCode::GONE,
        Code::GenerationMismatch => StatusCode::PRECONDITION_FAILED,
        Code::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        Code::Overloaded | Code::TooMany => StatusCode::TOO_MANY_REQUESTS,
        Code::Internal | Code::Unspecified => StatusCode::INTERNAL_SERVER_ERROR,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::NoSpace => StatusCode::INSUFFICIENT_STORAGE,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_decides_on_a_redirect_and_is_shown() {
        let reason_of = |problem: Problem| {
            (problem.is_wrong_cell(), serde_json::json!(problem.details()).get("reason").cloned())
        };
        let reworded = v1::Failure { message: "ask somebody else".into(), ..translate::wrong_cell("") };
        assert_eq!(reason_of(reworded.into()), (true, Some("wrong_cell".into())));
        assert_eq!(reason_of(Problem::invalid("wrong cell: only the text")), (false, None));
    }
}
