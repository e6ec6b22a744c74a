//! Reads and validates the text of a table.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use bramah_wire::registry::{valid_name, valid_tag};
use http::{HeaderName, HeaderValue, StatusCode};
use serde::Deserialize;
use toml::Spanned;

use crate::path::{is_dots, readings};
use crate::route::{Backend, Redirect, Route, Target, cookie_name, host_and_port};
use crate::table::Table;

/// Maximum number of routes in a table.
pub const MAX_ROUTES: usize = 20_000;
/// Maximum size of a table's text.
pub const MAX_TEXT_BYTES: usize = 8 << 20;
/// The names of the load balancing policies. Those from `maglev` on hash a key.
pub const POLICIES: [&str; 12] = [
    "automatic",
    "round-robin",
    "random",
    "smooth-weighted",
    "weighted-random",
    "least-request",
    "p2c",
    "ewma",
    "maglev",
    "ring",
    "bounded-maglev",
    "bounded-ring",
];

const MAX_TARGETS: usize = 256;
const MAX_WEIGHT: u32 = 1_000_000;
const MAX_PATH_BYTES: usize = 1_024;
const MAX_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3_600);
/// Headers that frame a message or belong to one connection, and those that instances must be able to trust.
const RESERVED_HEADERS: [&str; 12] = [
    "connection",
    "content-length",
    "expect",
    "keep-alive",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "x-forwarded-for",
    "x-forwarded-sequencer",
    "x-forwarded-client-subject",
];

/// Why a table is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}{problem}", line.map_or_else(String::new, |line| format!("line {line}: ")))]
#[non_exhaustive]
pub struct TableError {
    /// The line of the mistake, counted from 1.
    pub line: Option<usize>,
    /// What is wrong, and what to write instead.
    pub problem: String,
}

impl TableError {
    pub(crate) fn of_all(problem: impl Into<String>) -> Self {
        TableError { line: None, problem: problem.into() }
    }
}

type Text = Option<Spanned<String>>;
type Headers = BTreeMap<String, Spanned<String>>;
/// A problem, and its position in the text.
type Mistake = (usize, String);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    route: Vec<Spanned<WrittenRoute>>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct WrittenRoute {
    name: Text,
    host: Text,
    path: Text,
    to: Vec<Spanned<WrittenTarget>>,
    redirect: Text,
    redirect_status: Option<u16>,
    strip_prefix: bool,
    request_headers: Headers,
    response_headers: Headers,
    policy: Text,
    hash_by: Text,
    affinity_cookie: Text,
    timeout: Text,
    try_timeout: Text,
    stream_timeout: Text,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a target such as { service = \"web\" }")]
struct WrittenTarget {
    service: Option<String>,
    tag: Option<String>,
    leader: Option<String>,
    address: Option<String>,
    weight: Option<u32>,
}

impl Table {
    /// Parses the TOML text of a table.
    ///
    /// # Errors
    /// For the first mistake.
    pub fn parse(text: &str) -> Result<Table, TableError> {
        if text.len() > MAX_TEXT_BYTES {
            return Err(TableError::of_all(format!("a table can have at most {} MiB", MAX_TEXT_BYTES >> 20)));
        }
        let line_ends: Vec<usize> = text.match_indices('\n').map(|(at, _)| at).collect();
        let line_of = |at: usize| line_ends.partition_point(|end| *end < at) + 1;
        let located = |(at, problem): Mistake| TableError { line: Some(line_of(at)), problem };
        let file: File = toml::from_str(text).map_err(|error| TableError {
            line: error.span().map(|span| line_of(span.start)),
            problem: error.message().into(),
        })?;
        match file.route.len() {
            0 => return Err(TableError::of_all("the table has no route; begin each with [[route]]")),
            1..=MAX_ROUTES => {}
            count => {
                return Err(TableError::of_all(format!(
                    "the table has {count} routes; at most {MAX_ROUTES} are allowed"
                )));
            }
        }
        let (mut table, mut names) = (Table::default(), HashMap::new());
        for written in file.route {
            let at = written.span().start;
            let route = Route { line: line_of(at), ..route(written.get_ref(), at).map_err(located)? };
            let same_name = names.insert(route.name.clone(), route.line);
            let repeated = table
                .add(route)
                .err()
                .map(|line| (line, "host and path"))
                .or(same_name.map(|line| (line, "name")));
            if let Some((line, what)) = repeated {
                return Err(located((at, format!("the route at line {line} has the same {what}"))));
            }
        }
        Ok(table)
    }
}

fn field<T>(text: &Text, read: impl Fn(&str) -> Result<T, String>) -> Result<Option<T>, Mistake> {
    text.as_ref().map(|text| read(text.get_ref()).map_err(|problem| (text.span().start, problem))).transpose()
}

fn route(written: &WrittenRoute, at: usize) -> Result<Route, Mistake> {
    let (host, path) =
        (field(&written.host, host)?.unwrap_or_default(), field(&written.path, prefix)?.unwrap_or_default());
    let default_name = || format!("{}{path}", if host.is_empty() { "*" } else { &host });
    let status = written.redirect_status.unwrap_or(307);
    let status = StatusCode::from_u16(status).ok().filter(|_| matches!(status, 301..=303 | 307 | 308));
    let status = status.ok_or((at, "`redirect_status` must be 301, 302, 303, 307 or 308".to_owned()))?;
    let targets =
        written.to.iter().map(|it| target(it.get_ref()).map_err(|problem| (it.span().start, problem)));
    let route = Route {
        name: field(&written.name, name)?.unwrap_or_else(default_name).into(),
        line: 0,
        to: targets.collect::<Result<_, _>>()?,
        redirect: field(&written.redirect, template)?.map(|template| Redirect { template, status }),
        strip_prefix: written.strip_prefix,
        request_headers: headers(&written.request_headers)?,
        response_headers: headers(&written.response_headers)?,
        policy: field(&written.policy, policy)?,
        hash_by: field(&written.hash_by, str::parse)?,
        affinity_cookie: field(&written.affinity_cookie, cookie_name)?,
        timeout: field(&written.timeout, timeout)?,
        try_timeout: field(&written.try_timeout, timeout)?,
        stream_timeout: field(&written.stream_timeout, timeout)?,
        host,
        path,
    };
    contradiction(&route, written).map_or(Ok(route), |problem| Err((at, problem.to_owned())))
}

fn contradiction(route: &Route, written: &WrittenRoute) -> Option<&'static str> {
    let hashes = route.policy.is_some_and(|policy| policy.ends_with("maglev") || policy.ends_with("ring"));
    let for_instances = [
        &written.policy,
        &written.affinity_cookie,
        &written.timeout,
        &written.try_timeout,
        &written.stream_timeout,
    ];
    let forwards = for_instances.iter().any(|it| it.is_some()) || !route.request_headers.is_empty();
    Some(match (&route.redirect, route.to.len()) {
        (None, 0) => "the route needs a target, such as to = [{ service = \"web\" }], or a `redirect`",
        (Some(_), 1..) => "a route has either `to` or `redirect`",
        (Some(_), _) if forwards => {
            "a redirect reaches no instance, so it takes no policy, cookie, timeout or request header"
        }
        (None, _) if written.redirect_status.is_some() => "`redirect_status` needs `redirect`",
        (None, count) if count > MAX_TARGETS => "a route can have at most 256 targets",
        (None, _) if route.to.iter().all(|target| target.weight == 0) => {
            "at least one target needs a weight above 0"
        }
        _ if hashes && route.hash_by.is_none() => "this policy needs `hash_by`",
        _ if !hashes && route.hash_by.is_some() => {
            "`hash_by` needs a policy that hashes, such as policy = \"maglev\""
        }
        _ => return None,
    })
}

fn target(WrittenTarget { service, tag, leader, address, weight }: &WrittenTarget) -> Result<Target, String> {
    let backend = match (service, tag, leader, address) {
        (Some(service), tag, None, None) => {
            valid_name("service", service)
                .and(tag.as_deref().map_or(Ok(()), valid_tag))
                .map_err(|it| it.to_string())?;
            Backend::Service { service: service.clone(), tag: tag.clone() }
        }
        (None, None, Some(path), None) => {
            let is_part = |part: &str| {
                !part.is_empty() && !is_dots(part.as_bytes()) && !part.contains(char::is_control)
            };
            if !path.strip_prefix('/').is_some_and(|rest| rest.split('/').all(is_part))
                || path.len() > MAX_PATH_BYTES
            {
                return Err(format!("{path:?} is not the path of an election, such as /db/primary"));
            }
            Backend::Leader(path.clone())
        }
        (None, None, None, Some(address))
            if host_and_port(address).is_some() && !address.contains(['/', '@']) =>
        {
            Backend::Address(address.trim().to_owned())
        }
        (None, None, None, Some(address)) => {
            return Err(format!("{address:?} is not an address; write HOST:PORT"));
        }
        _ => {
            return Err(
                "a target has one of `service`, `leader` and `address`, and only a service has a `tag`"
                    .into(),
            );
        }
    };
    match weight.unwrap_or(1) {
        weight @ ..=MAX_WEIGHT => Ok(Target { backend, weight }),
        weight => Err(format!("the weight {weight} is more than {MAX_WEIGHT}")),
    }
}

fn name(text: &str) -> Result<String, String> {
    let is_valid = (1..=256).contains(&text.len()) && !text.contains(char::is_control);
    is_valid
        .then(|| text.to_owned())
        .ok_or_else(|| "a name has 1 to 256 bytes, and no control characters".into())
}

fn host(text: &str) -> Result<String, String> {
    let host = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
    };
    let bracketed = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    match host.strip_prefix("*.").unwrap_or(&host) {
        _ if host == "*" => Ok(String::new()),
        _ if bracketed.is_some_and(|address| address.parse::<std::net::Ipv6Addr>().is_ok()) => Ok(host),
        name if name.len() <= 253 && name.split('.').all(is_label) => Ok(host),
        name if !name.is_ascii() => {
            Err(format!("{text:?} is not ASCII; write the name as clients send it, with xn--"))
        }
        _ => Err(format!(
            "{text:?} is not a host; write a name without scheme, port or path, such as shop.example or *.example"
        )),
    }
}

fn prefix(text: &str) -> Result<String, String> {
    let [others @ .., literal] = readings(text);
    if !text.starts_with('/') || text.len() > MAX_PATH_BYTES {
        Err(format!("{text:?} is not a path; it begins with / and has at most {MAX_PATH_BYTES} bytes"))
    } else if text.contains(['*', '?', '#']) || text.contains(char::is_control) || text.ends_with(' ') {
        Err(format!(
            "{text:?} is not a plain prefix; /api matches /api and all below it, without a wildcard or a query"
        ))
    } else if others.iter().any(|reading| *reading != literal)
        || literal.iter().any(|segment| is_dots(segment))
    {
        Err(format!("servers read {text:?} in different ways; a prefix has no %2F, \\, ; or segment of dots"))
    } else {
        Ok(text.trim_end_matches('/').to_owned())
    }
}

fn template(text: &str) -> Result<String, String> {
    let filled = text.replace("{host}", "host").replace("{path}", "/path");
    let is_location =
        ["/", "http://", "https://"].iter().any(|start| filled.starts_with(start)) && !text.starts_with("//");
    if !is_location || filled.contains(['{', '}']) || !filled.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(format!(
            "{text:?} is not a location; write a path or a URL in ASCII, such as https://{{host}}{{path}}"
        ));
    }
    Ok(text.to_owned())
}

fn headers(written: &Headers) -> Result<Vec<(HeaderName, HeaderValue)>, Mistake> {
    let header = |name: &str, value: &str| match (name.parse::<HeaderName>(), value.trim().parse()) {
        (Ok(name), _) if RESERVED_HEADERS.contains(&name.as_str()) => {
            Err(format!("only the proxy can set {name}"))
        }
        (Ok(name), _) if name == "host" && value.parse::<http::uri::Authority>().is_err() => {
            Err(format!("{value:?} is not a host"))
        }
        (Ok(name), Ok(value)) => Ok((name, value)),
        (Ok(_), Err(_)) => Err(format!("the value of {name} contains a control character")),
        (Err(_), _) => Err(format!("{name:?} is not a valid header name")),
    };
    written
        .iter()
        .map(|(name, value)| header(name, value.get_ref()).map_err(|problem| (value.span().start, problem)))
        .collect()
}

fn policy(text: &str) -> Result<&'static str, String> {
    let known = POLICIES.into_iter().find(|name| name.eq_ignore_ascii_case(text));
    known.ok_or_else(|| format!("{text:?} is not a policy; write one of {}", POLICIES.join(", ")))
}

fn timeout(text: &str) -> Result<Duration, String> {
    let time = humantime::parse_duration(text)
        .ok()
        .filter(|time| (Duration::from_millis(1)..=MAX_TIMEOUT).contains(time));
    time.ok_or_else(|| format!("{text:?} is not a timeout; write 1ms to 365d with its unit, such as \"30s\""))
}
