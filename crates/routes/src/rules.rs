//! The values of a route's keys that are more than a text or a number.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use ipnet::IpNet;

/// A response that the proxy sends by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Page {
    /// Its status.
    pub status: StatusCode,
    /// Its body.
    pub body: Arc<[u8]>,
    /// The media type that the body seems to have. A response header of the route can replace it.
    pub content_type: &'static str,
}

impl Page {
    pub(crate) fn new(status: StatusCode, body: &str) -> Page {
        let content_type = match body.trim_start().as_bytes() {
            [b'<', b'?', ..] => "application/xml",
            [b'<', ..] => "text/html; charset=utf-8",
            _ if serde_json::from_str::<serde_json::Value>(body)
                .is_ok_and(|it| it.is_object() || it.is_array()) =>
            {
                "application/json"
            }
            _ => "text/plain; charset=utf-8",
        };
        Page { status, body: body.as_bytes().into(), content_type }
    }
}

/// The pages for the proxy's own errors, by their status.
pub type ErrorPages = BTreeMap<u16, Page>;

/// How many requests a client may send in a period. It may send them all at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RateLimit {
    /// At least 1.
    pub requests: u32,
    /// A second, a minute or an hour.
    pub period: Duration,
}

impl FromStr for RateLimit {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let read = || {
            let (count, unit) = text.split_once('/')?;
            // nginx writes 10r/s.
            let requests =
                count.trim().trim_end_matches('r').parse().ok().filter(|it| (1..=1_000_000).contains(it))?;
            let seconds = match &*unit.trim().to_ascii_lowercase() {
                "s" | "sec" | "second" => 1,
                "m" | "min" | "minute" => 60,
                "h" | "hour" => 3_600,
                _ => return None,
            };
            Some(RateLimit { requests, period: Duration::from_secs(seconds) })
        };
        read().ok_or_else(|| format!("{text:?} is not a rate; write 1 to 1000000 requests and a unit, as in \"10/s\", \"100/m\" or \"1000/h\""))
    }
}

/// The statuses from 500 to 599 that count as a failure of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailureStatuses(u128);

impl FailureStatuses {
    /// 502, 503 and 504. A 500 usually comes from the request, and every instance would answer it alike.
    pub const UNAVAILABLE: Self = FailureStatuses(0b11100);
    /// All but 501, which is for an unknown method.
    pub const ERRORS: Self = FailureStatuses(!0b10);

    /// Exactly these statuses.
    ///
    /// # Errors
    /// If one is not from 500 to 599.
    pub fn of(statuses: impl IntoIterator<Item = u16>) -> Result<Self, String> {
        statuses.into_iter().try_fold(FailureStatuses(0), |set, status| match status {
            500..=599 => Ok(FailureStatuses(set.0 | 1 << (status - 500))),
            _ => Err(format!("{status} cannot be a failure of an instance; write statuses from 500 to 599")),
        })
    }

    /// Whether a status is among them.
    pub fn contains(self, status: StatusCode) -> bool {
        status.is_server_error() && self.0 >> (status.as_u16() - 500) & 1 == 1
    }
}

/// TLS to the instances of one target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct TargetTls {
    /// Without it, they get plain text, whatever the proxy's own setting is.
    pub is_on: bool,
    /// The name that their certificates must contain, in place of their addresses.
    pub name: Option<String>,
    /// The authorities that sign their certificates, in DER. If there are none, those of the proxy or the system count.
    pub authorities: Vec<Vec<u8>>,
}

/// Reads a network such as `10.0.0.0/8`, or a single address.
///
/// # Errors
/// If the text is neither.
pub fn network(text: &str) -> Result<IpNet, String> {
    let network =
        text.trim().parse().or_else(|_| text.trim().parse::<IpAddr>().map(|it| it.to_canonical().into()));
    network.map_err(|_| {
        format!("{text:?} is not a network; write an IP address, or a network such as 10.0.0.0/8")
    })
}

/// What the proxy fills into the value of a header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "a proxy must know each kind")]
pub enum Placeholder {
    /// The IP address of the client.
    Client,
    /// A text that no other request has.
    RequestId,
    /// The host of the request, without its port.
    Host,
    /// `http` or `https`.
    Scheme,
}

pub(crate) const PLACEHOLDERS: [(&str, Placeholder); 4] = [
    ("{client}", Placeholder::Client),
    ("{request_id}", Placeholder::RequestId),
    ("{host}", Placeholder::Host),
    ("{scheme}", Placeholder::Scheme),
];

/// Copies a value, and lets `write` append what each placeholder stands for.
pub fn fill(mut value: &[u8], mut write: impl FnMut(Placeholder, &mut Vec<u8>)) -> Vec<u8> {
    let mut filled = Vec::with_capacity(value.len());
    while let [first, rest @ ..] = value {
        if let Some((name, placeholder)) =
            PLACEHOLDERS.iter().find(|(name, _)| value.starts_with(name.as_bytes()))
        {
            write(*placeholder, &mut filled);
            value = &value[name.len()..];
        } else {
            filled.push(*first);
            value = rest;
        }
    }
    filled
}
