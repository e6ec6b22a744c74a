//! One route.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use http::uri::Authority;
use http::{HeaderName, HeaderValue, StatusCode};

/// Which requests a route matches, and what happens to them. A missing option means the proxy's own setting.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Route {
    /// Its name in metrics and logs, which is unique in its table.
    pub name: Arc<str>,
    /// The line at which it begins.
    pub line: usize,
    /// In lower case. It may begin with `*.`, and is empty for all hosts.
    pub host: String,
    /// The prefix of the path, without a slash at its end.
    pub path: String,
    /// Where requests go. It is empty for a redirect.
    pub to: Vec<Target>,
    /// The response, if the proxy redirects.
    pub redirect: Option<Redirect>,
    /// Whether the prefix is removed from the path.
    pub strip_prefix: bool,
    /// Headers that are set in requests. An empty value removes the header.
    pub request_headers: Vec<(HeaderName, HeaderValue)>,
    /// The same for responses.
    pub response_headers: Vec<(HeaderName, HeaderValue)>,
    /// One of [`POLICIES`](crate::POLICIES).
    pub policy: Option<&'static str>,
    /// The key for a policy that hashes.
    pub hash_by: Option<HashKey>,
    /// The cookie by which the proxy keeps a client at one instance.
    pub affinity_cookie: Option<Arc<str>>,
    /// The timeout from the end of a request to the start of its response.
    pub timeout: Option<Duration>,
    /// The same for each attempt of a retryable request.
    pub try_timeout: Option<Duration>,
    /// The timeout for an idle body or tunnel.
    pub stream_timeout: Option<Duration>,
}

/// A share of a route's requests.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Target {
    /// Its instances.
    pub backend: Backend,
    /// Its share in proportion to the other targets.
    pub weight: u32,
}

/// A set of instances.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[allow(clippy::exhaustive_enums, reason = "whoever follows a table must know each kind")]
pub enum Backend {
    /// The registered instances of a service.
    Service {
        /// Its name.
        service: String,
        /// If set, only instances with this tag.
        tag: Option<String>,
    },
    /// The winner of the election at this path.
    Leader(String),
    /// A fixed `HOST:PORT`.
    Address(String),
}

impl fmt::Display for Backend {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Service { service, tag: None } => write!(formatter, "service {service}"),
            Self::Service { service, tag: Some(tag) } => {
                write!(formatter, "service {service} with tag {tag}")
            }
            Self::Leader(path) => write!(formatter, "leader of {path}"),
            Self::Address(address) => write!(formatter, "address {address}"),
        }
    }
}

/// A response that sends the client elsewhere.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Redirect {
    /// A URL or a path, which may contain `{host}` and `{path}`.
    pub template: String,
    /// The status of the response.
    pub status: StatusCode,
}

impl Redirect {
    /// The location for a request to this host, without a port, and this path, with its query.
    pub fn location(&self, host: &str, path: &str) -> String {
        let location = self.template.replace("{host}", host).replace("{path}", path);
        // Browsers take what follows two slashes for a host.
        match location.strip_prefix('/') {
            Some(rest) => format!("/{}", rest.trim_start_matches(['/', '\\'])),
            None => location,
        }
    }
}

impl Route {
    /// The path and query that an instance or a redirect gets. `rest` is what follows the prefix in `path`.
    pub fn forwarded_path(&self, path: &str, rest: &str, query: Option<&str>) -> String {
        let path = if self.strip_prefix { rest } else { path };
        let (slash, mark) = (if path.is_empty() { "/" } else { "" }, if query.is_some() { "?" } else { "" });
        [slash, path, mark, query.unwrap_or_default()].concat()
    }
}

/// The part of a request that a policy hashes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "a proxy must know each kind")]
pub enum HashKey {
    /// The value of a header.
    Header(HeaderName),
    /// The value of a cookie.
    Cookie(Arc<str>),
    /// The address of the client.
    Source,
}

impl FromStr for HashKey {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once(':') {
            None if text == "source" => Ok(Self::Source),
            Some(("header", name)) => {
                name.parse().map(Self::Header).map_err(|_| format!("{name:?} is not a valid header name"))
            }
            Some(("cookie", name)) => cookie_name(name).map(Self::Cookie),
            _ => Err("write header:NAME, cookie:NAME or source".into()),
        }
    }
}

/// Checks the name of a cookie, which has the characters of a header's name (RFC 6265 §4.1.1).
///
/// # Errors
/// If it has others.
pub fn cookie_name(name: &str) -> Result<Arc<str>, String> {
    HeaderName::from_str(name)
        .map(|_| name.into())
        .map_err(|_| format!("{name:?} is not a valid cookie name"))
}

/// The host and the port of `HOST:PORT`, or of a URL that has both. An IPv6 address loses its brackets.
pub fn host_and_port(text: &str) -> Option<(String, u16)> {
    let rest = text.trim().split_once("://").map_or(text.trim(), |(_, rest)| rest);
    let authority = Authority::from_str(rest.split('/').next()?).ok()?;
    let host = authority.host().trim_matches(['[', ']']).to_ascii_lowercase();
    Some((host, authority.port_u16().filter(|port| *port != 0)?)).filter(|(host, _)| !host.is_empty())
}
