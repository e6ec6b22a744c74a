//! Failed requests. As in Consul, the answer is a status and a line of text, parts of which programs look for.

use std::fmt::Display;

use bytes::Bytes;
use http::header::{ALLOW, CONTENT_TYPE};
use http::{HeaderValue, Response, StatusCode};

/// On the answer of a replica that cannot serve now: whether the request may have been done nevertheless.
pub const MAY_HAVE_BEEN_DONE: &str = "bramah-may-have-been-done";

pub type Result<T> = std::result::Result<T, Problem>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub kind: Kind,
    pub text: String,
    /// With [`Kind::Denied`] at a replica: what the caller has asked for.
    pub denied: Option<Box<Denied>>,
}

/// Something that a caller may not read or write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denied {
    pub subject: Subject,
    pub writes: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    Key(String),
    /// A file of the catalog, by its path.
    File(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Invalid,
    Denied,
    NotFound,
    WrongMethod {
        allowed: &'static str,
    },
    TooLarge,
    Overloaded,
    /// The data does not allow it.
    Refused,
    /// Another replica may be able to serve it.
    Unavailable {
        may_have_been_done: bool,
    },
    Unsupported,
}

impl Kind {
    pub fn because(self, text: impl Display) -> Problem {
        Problem { kind: self, text: text.to_string(), denied: None }
    }
}

pub fn invalid(text: impl Display) -> Problem {
    Kind::Invalid.because(text)
}

pub fn denied(what: impl Display) -> Problem {
    Kind::Denied.because(format_args!("Permission denied: the caller may not {what}"))
}

pub fn unavailable(text: impl Display) -> Problem {
    Kind::Unavailable { may_have_been_done: false }.because(text)
}

pub fn unsupported(what: impl Display) -> Problem {
    Kind::Unsupported.because(format_args!("Bramah does not support {what}"))
}

impl Problem {
    pub fn response(self) -> Response<Bytes> {
        let mut response = Response::new(Bytes::from(self.text));
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
        *response.status_mut() = match self.kind {
            Kind::Invalid => StatusCode::BAD_REQUEST,
            Kind::Denied => StatusCode::FORBIDDEN,
            Kind::NotFound => StatusCode::NOT_FOUND,
            Kind::WrongMethod { allowed } => {
                headers.insert(ALLOW, HeaderValue::from_static(allowed));
                StatusCode::METHOD_NOT_ALLOWED
            }
            Kind::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Kind::Overloaded => StatusCode::TOO_MANY_REQUESTS,
            Kind::Refused => StatusCode::INTERNAL_SERVER_ERROR,
            // Go's client retries only this status, and not 503.
            Kind::Unavailable { may_have_been_done } => {
                headers.insert(
                    MAY_HAVE_BEEN_DONE,
                    HeaderValue::from_static(if may_have_been_done { "true" } else { "false" }),
                );
                StatusCode::INTERNAL_SERVER_ERROR
            }
            Kind::Unsupported => StatusCode::NOT_IMPLEMENTED,
        };
        response
    }
}
