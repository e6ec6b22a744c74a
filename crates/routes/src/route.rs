//! One route.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use http::uri::{Authority, PathAndQuery};
use http::{HeaderName, HeaderValue, StatusCode};
use ipnet::IpNet;

use crate::condition::Condition;
use crate::rules::{ErrorPages, FailureStatuses, Page, RateLimit, TargetTls};

/// Which requests a route matches, and what happens to them. A missing option means the proxy's own setting.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Route {
    /// Its name in metrics and logs, which is unique in its table.
    pub name: Arc<str>,
    /// The line at which it begins.
    pub line: usize,
    /// Whether it is for the TCP connections of the listener with its name. It then matches no request.
    pub is_tcp: bool,
    /// The first of its hosts.
    pub host: String,
    /// In lower case. One may begin with `*.`, and is empty for all hosts.
    pub hosts: Vec<String>,
    /// The prefix of the path, without a slash at its end, or the exact path. It is empty for `/`.
    pub path: String,
    /// Whether it matches only this path, and nothing below it.
    pub is_exact: bool,
    /// The methods and headers that it matches.
    pub condition: Condition,
    /// Where requests go. It is empty if the proxy responds by itself.
    pub to: Vec<Target>,
    /// The response, if the proxy redirects.
    pub redirect: Option<Redirect>,
    /// The response, if it is a fixed one.
    pub respond: Option<Page>,
    /// Whether the prefix is removed from the path.
    pub strip_prefix: bool,
    /// What takes the place of the removed prefix.
    pub new_prefix: String,
    /// Headers that are set in requests, including those of the whole table. An empty value removes the header.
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
    /// The responses that count as a failure of an instance.
    pub failure_statuses: Option<FailureStatuses>,
    /// Whether a critical instance loses its connections, and gets no new ones.
    pub close_on_down: Option<bool>,
    /// Whether plain HTTP is served, although the proxy could redirect it to HTTPS.
    pub allow_http: bool,
    /// Whether its hosts need no certificate by ACME.
    pub skips_acme: bool,
    /// Whether responses are compressed for clients that accept it.
    pub compress: bool,
    /// The pages for the proxy's own errors.
    pub error_pages: Arc<ErrorPages>,
    /// The proxies in front, whose word on the client's address counts.
    pub trusted_proxies: Arc<[IpNet]>,
    /// If set, only clients in these networks are served.
    pub allow: Option<Vec<IpNet>>,
    /// Clients in these networks are refused.
    pub deny: Vec<IpNet>,
    /// The bcrypt hash of each user's password. If there are any, clients must sign in.
    pub basic_auth: BTreeMap<String, String>,
    /// The service that must approve each request.
    pub forward_auth: Option<ForwardAuth>,
    /// The limit for each client at each proxy.
    pub rate_limit: Option<RateLimit>,
    /// The largest request body in bytes.
    pub max_body: Option<u64>,
    /// A user whom `basic_auth` lists twice.
    pub(crate) repeated_user: Option<String>,
}

/// A service that approves or refuses requests.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ForwardAuth {
    /// Its instances.
    pub target: Target,
    /// The path and query at which it is asked.
    pub path: PathAndQuery,
    /// The headers of its approval that the request gets. Those that a client sends are removed.
    pub copy_headers: Vec<HeaderName>,
}

/// A share of a route's requests.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Target {
    /// Its instances.
    pub backend: Backend,
    /// Its share in proportion to the other targets.
    pub weight: u32,
    /// `None` means the proxy's own setting.
    pub tls: Option<Arc<TargetTls>>,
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
        let prefix = match &*self.new_prefix {
            "" if path.is_empty() => "/",
            prefix if path.is_empty() => prefix,
            prefix => prefix.trim_end_matches('/'),
        };
        [prefix, path, if query.is_some() { "?" } else { "" }, query.unwrap_or_default()].concat()
    }

    /// The reverse: the path and query by which a client reaches what an instance calls `inner`. `None` if they are the same, or if
    /// the instance has already added the prefix.
    pub fn outer_path(&self, inner: &str) -> Option<String> {
        let below = |prefix: &str| {
            inner
                .strip_prefix(prefix.trim_end_matches('/'))
                .filter(|rest| rest.is_empty() || rest.starts_with(['/', '?', '#']))
        };
        let has_prefix = !self.path.is_empty() && self.new_prefix.is_empty() && below(&self.path).is_some();
        let rest = below(&self.new_prefix).filter(|_| self.strip_prefix && !self.is_exact && !has_prefix)?;
        // Browsers take what follows two slashes for a host.
        Some(format!("/{}", [&self.path, rest].concat().trim_start_matches(['/', '\\'])))
    }

    /// The keys by which it may refuse a client.
    pub fn guards(&self) -> Vec<&'static str> {
        let all = [
            ("allow", self.allow.is_some()),
            ("deny", !self.deny.is_empty()),
            ("rate_limit", self.rate_limit.is_some()),
            ("basic_auth", !self.basic_auth.is_empty()),
            ("forward_auth", self.forward_auth.is_some()),
        ];
        all.into_iter().filter_map(|(key, is_set)| is_set.then_some(key)).collect()
    }

    /// Whether it keeps some clients from the instances.
    pub(crate) fn is_closed(&self) -> bool {
        let refuses_all = self.respond.as_ref().is_some_and(|page| page.status.is_client_error());
        refuses_all
            || self.allow.is_some()
            || !self.deny.is_empty()
            || !self.basic_auth.is_empty()
            || self.forward_auth.is_some()
    }

    /// Whether it refuses some requests for any reason.
    pub(crate) fn is_restricted(&self) -> bool {
        self.refuses_any_size() || self.max_body.is_some()
    }

    /// Whether it may refuse a request that another route lets through.
    pub(crate) fn is_stricter_than(&self, other: &Route) -> bool {
        let takes_less = self.max_body.is_some_and(|own| other.max_body.is_none_or(|other| own < other));
        self.refuses_any_size() || takes_less || other.allow_http && !self.allow_http
    }

    fn refuses_any_size(&self) -> bool {
        let is_out_of_service = self.respond.as_ref().is_some_and(|page| page.status.is_server_error());
        self.is_closed() || is_out_of_service || self.rate_limit.is_some()
    }

    /// Whether `allow` and `deny` let this client in.
    pub fn admits(&self, client: IpAddr) -> bool {
        let contains = |networks: &Vec<IpNet>| networks.iter().any(|it| it.contains(&client.to_canonical()));
        self.allow.as_ref().is_none_or(contains) && !contains(&self.deny)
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
