//! The errors of calls. etcd's Go client recognises them by their text, and others by their code.

use std::borrow::Cow;

use bramah_machine::keyspace::Error;
use http::{HeaderMap, HeaderValue};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode, utf8_percent_encode};
pub use tonic::Code;

/// What gRPC escapes in the text of an error, besides all that is not ASCII.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Status {
    /// The gRPC status code.
    pub code: Code,
    /// The error message.
    pub message: Cow<'static, str>,
}

/// The errors of etcd that the keyspace itself does not have.
#[allow(missing_docs, reason = "the texts describe them")]
impl Status {
    pub const VALUE_PROVIDED: Status = Status::of(Code::InvalidArgument, "etcdserver: value is provided");
    pub const LEASE_PROVIDED: Status = Status::of(Code::InvalidArgument, "etcdserver: lease is provided");
    pub const INVALID_SORT: Status = Status::of(Code::InvalidArgument, "etcdserver: invalid sort option");
    pub const NO_PERMISSION_GIVEN: Status =
        Status::of(Code::InvalidArgument, "etcdserver: permission not given");
    pub const AUTH_FAILED: Status =
        Status::of(Code::InvalidArgument, "etcdserver: authentication failed, invalid user ID or password");
    pub const NO_PASSWORD: Status =
        Status::of(Code::Unknown, "auth: authentication failed, password was given for no password user");
    pub const AUTH_NOT_ENABLED: Status =
        Status::of(Code::FailedPrecondition, "etcdserver: authentication is not enabled");
    pub const NO_LEADER: Status = Status::of(Code::Unavailable, "etcdserver: no leader");
    pub const TIMED_OUT: Status = Status::of(Code::Unavailable, "etcdserver: request timed out");
    pub const STOPPED: Status = Status::of(Code::Unavailable, "etcdserver: server stopped");
    pub const NOT_LEADER: Status = Status::of(Code::FailedPrecondition, "etcdserver: not leader");
    pub const BAD_TRANSFEREE: Status =
        Status::of(Code::FailedPrecondition, "etcdserver: bad leader transferee");
    pub const MEMBER_NOT_FOUND: Status = Status::of(Code::NotFound, "etcdserver: member not found");
    pub const BAD_MEMBER_URLS: Status =
        Status::of(Code::InvalidArgument, "etcdserver: given member URLs are invalid");
    pub const PEER_URL_EXISTS: Status =
        Status::of(Code::FailedPrecondition, "etcdserver: Peer URLs already exists");
    pub const NOT_A_LEARNER: Status =
        Status::of(Code::FailedPrecondition, "etcdserver: can only promote a learner member");
    pub const LEARNER_NOT_READY: Status = Status::of(
        Code::FailedPrecondition,
        "etcdserver: can only promote a learner member which is in sync with leader",
    );
}

impl Status {
    /// Creates an error with a static message.
    pub const fn of(code: Code, message: &'static str) -> Status {
        Status { code, message: Cow::Borrowed(message) }
    }

    /// Creates an error.
    pub fn new(code: Code, message: impl ToString) -> Status {
        Status { code, message: Cow::Owned(message.to_string()) }
    }

    /// Adds the headers that report this error to a gRPC client.
    pub fn add_to(&self, headers: &mut HeaderMap) {
        headers.insert("grpc-status", HeaderValue::from(self.code as i32));
        if let Ok(message) = HeaderValue::try_from(utf8_percent_encode(&self.message, ESCAPED).to_string()) {
            headers.insert("grpc-message", message);
        }
    }

    /// The result that headers or trailers contain, if they end a call.
    pub(crate) fn in_headers(headers: &HeaderMap) -> Option<Result<(), Status>> {
        Some(match Code::from_bytes(headers.get("grpc-status")?.as_bytes()) {
            Code::Ok => Ok(()),
            code => {
                let message = headers.get("grpc-message").map_or(&[][..], HeaderValue::as_bytes);
                Err(Status::new(code, percent_decode(message).decode_utf8_lossy()))
            }
        })
    }
}

impl From<Error> for Status {
    fn from(error: Error) -> Status {
        let code = match error {
            Error::EmptyKey
            | Error::KeyNotFound
            | Error::TooManyOperations
            | Error::DuplicateKey
            | Error::TooLarge
            | Error::UserEmpty
            | Error::RoleEmpty
            | Error::InvalidAuthChange
            | Error::OutOfOrder => Code::InvalidArgument,
            Error::Compacted | Error::FutureRevision | Error::TtlTooLarge => Code::OutOfRange,
            Error::NoSpace | Error::TooManyRequests => Code::ResourceExhausted,
            Error::LeaseNotFound => Code::NotFound,
            Error::LeaseExists
            | Error::NoRootUser
            | Error::NoRootRole
            | Error::UserExists
            | Error::UserNotFound
            | Error::RoleExists
            | Error::RoleNotFound
            | Error::RoleNotGranted
            | Error::PermissionNotGranted
            | Error::NotEmpty
            | Error::ImportAbandoned => Code::FailedPrecondition,
            Error::PermissionDenied => Code::PermissionDenied,
            Error::InvalidToken => Code::Unauthenticated,
            Error::Corrupt => Code::DataLoss,
            Error::Importing => Code::Unavailable,
        };
        Status::new(code, format_args!("etcdserver: {error}"))
    }
}
