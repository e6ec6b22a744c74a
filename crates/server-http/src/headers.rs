//! The request headers of the API.

use std::fmt;

use bramah_machine::{SECRET_BYTES, SessionId};
use http::HeaderMap;

use crate::problem::{Problem, Result};

/// A header, with its description for OpenAPI and for errors.
#[derive(Clone, Copy)]
pub(crate) struct Header {
    pub(crate) name: &'static str,
    pub(crate) about: &'static str,
    /// A regular expression for its values.
    pub(crate) pattern: &'static str,
    /// The same for people.
    form: &'static str,
}

pub(crate) const TIMEOUT: Header = Header {
    name: "Bramah-Timeout",
    about: "The request timeout in milliseconds. The default is 10000, or 2000 for a keep-alive. The maximum is 60000.",
    pattern: "^[0-9]{1,19}$",
    form: "a number of milliseconds",
};

pub(crate) const IDEMPOTENCY_KEY: Header = Header {
    name: "Idempotency-Key",
    about: "For ten minutes, a request with the same key, method and path receives the original response again.",
    pattern: "^[\\t -~]{1,255}$",
    form: "1 to 255 ASCII characters, such as a UUID",
};

pub(crate) const SESSION: Header = Header {
    name: "Bramah-Session",
    about: "The `session` field from `POST /v1/sessions`.",
    pattern: "^[0-9]{1,19}-[0-9a-fA-F]{32}$",
    form: "the `session` field from `POST /v1/sessions`",
};

pub(crate) const ETCD_TOKEN: Header = Header {
    name: "Bramah-Etcd-Token",
    about: "A token of etcd's Auth, whose user then counts for etcd's keys.",
    pattern: "^[!-~]+$",
    form: "the token that etcd's `Authenticate` returns",
};

pub(crate) const CALL: Header = Header {
    name: "Bramah-Call",
    about: "The sequence number of this write in a numbered session, starting at 1. A retry uses the same number.",
    pattern: "^[0-9]{1,19}$",
    form: "a number from 1",
};

pub(crate) const CONFIRMED: Header = Header {
    name: "Bramah-Confirmed",
    about: "Acknowledges the responses to all writes up to this number. Default: all writes before this one.",
    pattern: "^[0-9]{1,19}$",
    form: "a number lower than the one in `Bramah-Call`",
};

pub(crate) const IF_MATCH: Header = Header {
    name: "If-Match",
    about: "The `ETag` that the node must have. A generation alone also matches a later node of the same name.",
    pattern: r#"^(W/)?"?[0-9]{1,19}(-[0-9]{1,19})?"?$"#,
    form: "one generation, or one tag from the `ETag` header",
};

pub(crate) const IF_NONE_MATCH: Header = Header {
    name: "If-None-Match",
    about: "With `*`, the node must not exist.",
    pattern: "^[*]$",
    form: "`*`",
};

pub(crate) const SEQUENCER: Header = Header {
    name: "Bramah-Sequencer",
    about: "The write is applied only while the lock of this sequencer is held. Escape it like a path.",
    pattern: "^/[!-~]*$",
    form: "the `sequencer` from the response that granted a lock",
};

pub(crate) const LAST_EVENT_ID: Header = Header {
    name: "Last-Event-ID",
    about: "Resumes after this event, on any replica.",
    pattern: "^([0-9]{1,19}(-[0-9]{1,19})?(@[0-9a-f]{16})?)?$",
    form: "the id of an event",
};

/// The headers that make the retry of a write safe.
pub(crate) const EXACTLY_ONCE: &[Header] = &[IDEMPOTENCY_KEY, SESSION, CALL, CONFIRMED];

impl Header {
    /// The value, if the request has this header.
    pub(crate) fn read<'a, T>(
        &self,
        headers: &'a HeaderMap,
        parse: impl FnOnce(&'a str) -> Option<T>,
    ) -> Result<Option<T>> {
        let mut values = headers.get_all(self.name).iter();
        let Some(value) = values.next() else { return Ok(None) };
        if values.next().is_some() {
            return Err(Problem::invalid(format!("the request has the header `{}` twice", self.name)));
        }
        value.to_str().ok().and_then(parse).map(Some).ok_or_else(|| self.wrong())
    }

    pub(crate) fn wrong(&self) -> Problem {
        Problem::invalid(format!("the header `{}` must contain {}", self.name, self.form))
    }
}

/// Up to 19 digits, without a sign.
pub(crate) fn number(text: &str) -> Option<u64> {
    text.parse().ok().filter(|_| text.len() <= 19 && !text.starts_with('+'))
}

/// The generation in `If-Match`, and the revision at which the node had it.
pub(crate) fn required_tag(headers: &HeaderMap) -> Result<Option<(u64, Option<u64>)>> {
    // Shells remove the quotes, and proxies that compress mark the tag as weak.
    IF_MATCH.read(headers, |text| {
        let text = text.strip_prefix("W/").unwrap_or(text);
        let text = text.strip_prefix('"').unwrap_or(text);
        let text = text.strip_suffix('"').unwrap_or(text);
        match text.split_once('-') {
            Some((generation, revision)) => Some((number(generation)?, Some(number(revision)?))),
            None => Some((number(text)?, None)),
        }
    })
}

/// The generation that a write requires; 0: the node must not exist.
pub(crate) fn required_generation(headers: &HeaderMap) -> Result<Option<u64>> {
    let matching = required_tag(headers)?.map(|(generation, _)| generation);
    match (matching, IF_NONE_MATCH.read(headers, |text| (text == "*").then_some(0))?) {
        (Some(_), Some(_)) => Err(Problem::invalid("send either `If-Match` or `If-None-Match`, not both")),
        (matching, absent) => Ok(matching.or(absent)),
    }
}

/// The value of `Bramah-Session`. Any replica can check it against the state.
#[derive(Clone, Copy)]
pub(crate) struct SessionKey {
    pub(crate) id: SessionId,
    pub(crate) secret: [u8; SECRET_BYTES],
}

impl SessionKey {
    /// The last bit says who numbers the commands of the session, so that a client cannot change it.
    pub(crate) fn new_secret(numbered: bool) -> [u8; SECRET_BYTES] {
        (rand::random::<u128>() << 1 | u128::from(numbered)).to_be_bytes()
    }

    /// Whether the client numbers the commands. Otherwise replicas do.
    pub(crate) fn is_numbered(&self) -> bool {
        u128::from_be_bytes(self.secret) & 1 == 1
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (id, secret) = text.split_once('-').filter(|(_, secret)| secret.len() == 2 * SECRET_BYTES)?;
        Some(Self {
            id: SessionId(number(id)?),
            secret: u128::from_str_radix(secret, 16).ok()?.to_be_bytes(),
        })
    }
}

impl fmt::Display for SessionKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{:032x}", self.id.0, u128::from_be_bytes(self.secret))
    }
}
