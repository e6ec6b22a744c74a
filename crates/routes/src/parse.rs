//! Builds a table from its text.

use std::collections::HashMap;
use std::sync::Arc;

use http::{HeaderName, HeaderValue, StatusCode};
use toml::Spanned;

use crate::condition::Condition;
use crate::route::{HashKey, Redirect, Route, cookie_name};
use crate::rules::{FailureStatuses, network};
use crate::table::Table;
use crate::values;
use crate::written::{File, Map, Text, Texts, WrittenRoute, in_plain_words};

/// Maximum number of routes in a table.
pub const MAX_ROUTES: usize = 20_000;
/// Maximum size of a table's text.
pub const MAX_TEXT_BYTES: usize = 8 << 20;
const MAX_TARGETS: usize = 256;
/// Each route has a copy of these.
const MAX_TABLE_HEADERS: usize = 100;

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

/// A problem, and its position in the text.
type Mistake = (usize, String);
type Headers = Vec<(HeaderName, HeaderValue)>;

impl Table {
    /// Parses the TOML text of a table. Before you store a new one, also [review](Table::review) it.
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
            problem: in_plain_words(error.message()),
        })?;
        if let Some(problem) = wrong_size(&file) {
            return Err(TableError::of_all(problem));
        }
        let defaults = defaults(&file).map_err(located)?;
        let mut table = Table::default();
        let mut names = HashMap::new();
        table.error_pages = Arc::clone(&defaults.error_pages);
        let http = file
            .route
            .into_iter()
            .map(|it| (it.span().start, http_route(it.get_ref(), it.span().start, &defaults)));
        let tcp = file
            .tcp
            .into_iter()
            .map(|it| (it.span().start, it))
            .map(|(at, it)| (at, tcp_route(&it.into_inner().into(), at)));
        for (at, route) in http.chain(tcp) {
            let mut route = Route { line: line_of(at), ..route.map_err(located)? };
            // A default name lacks the values of headers, in which alone two routes may differ.
            if !route.condition.headers.is_empty() && names.contains_key(&route.name) {
                route.name = format!("{} at line {}", route.name, route.line).into();
            }
            let same_name = names.insert(route.name.clone(), route.line);
            let repeated = table
                .add(route)
                .err()
                .map(|line| (line, "host and path"))
                .or(same_name.map(|line| (line, "name; give one of them another `name`")));
            if let Some((line, what)) = repeated {
                return Err(located((at, format!("the route at line {line} has the same {what}"))));
            }
        }
        table.index_spellings();
        Ok(table)
    }
}

fn wrong_size(file: &File) -> Option<String> {
    match file.route.len() + file.tcp.len() {
        0 => Some("the table has no route; begin each with [[route]]".into()),
        count if count > MAX_ROUTES => {
            Some(format!("the table has {count} routes; at most {MAX_ROUTES} are allowed"))
        }
        _ if file.request_headers.len() + file.response_headers.len() > MAX_TABLE_HEADERS => {
            Some(format!("at most {MAX_TABLE_HEADERS} headers can be set for the whole table"))
        }
        _ => None,
    }
}

fn spanned<W, T>(
    written: &Option<Spanned<W>>,
    read: impl Fn(&W) -> Result<T, String>,
) -> Result<Option<T>, Mistake> {
    written.as_ref().map(|it| read(it.get_ref()).map_err(|problem| (it.span().start, problem))).transpose()
}

fn field<T>(text: &Text, read: impl Fn(&str) -> Result<T, String>) -> Result<Option<T>, Mistake> {
    spanned(text, |text| read(text))
}

fn list<T, L: FromIterator<T>>(
    texts: &Texts,
    read: impl Fn(&str) -> Result<T, String>,
) -> Result<Option<L>, Mistake> {
    spanned(texts, |list| list.items().iter().map(|text| read(text)).collect())
}

fn map<T, M: FromIterator<T>>(
    written: &Map,
    read: impl Fn(&str, &str) -> Result<T, String>,
) -> Result<M, Mistake> {
    written
        .iter()
        .map(|(key, value)| read(key, value.get_ref()).map_err(|problem| (value.span().start, problem)))
        .collect()
}

/// A route's own headers replace those of the table.
fn headers(written: &Map, of_table: &Headers) -> Result<Headers, Mistake> {
    let own: Headers = map(written, values::header)?;
    let inherited = of_table.iter().filter(|(name, _)| own.iter().all(|(other, _)| other != name));
    Ok(inherited.chain(&own).cloned().collect())
}

fn defaults(file: &File) -> Result<Route, Mistake> {
    Ok(Route {
        request_headers: map(&file.request_headers, values::header)?,
        response_headers: map(&file.response_headers, values::header)?,
        error_pages: Arc::new(map(&file.error_pages, values::error_page)?),
        trusted_proxies: list(&file.trusted_proxies, network)?.unwrap_or_default(),
        compress: file.compress.unwrap_or_default(),
        ..Route::default()
    })
}

/// The keys that both kinds of routes have.
fn common(written: &WrittenRoute) -> Result<Route, Mistake> {
    let targets = written
        .to
        .iter()
        .map(|it| values::target(it.get_ref()).map_err(|problem| (it.span().start, problem)));
    Ok(Route {
        name: field(&written.name, values::name)?.unwrap_or_default().into(),
        to: targets.collect::<Result<_, _>>()?,
        policy: field(&written.policy, values::policy)?,
        hash_by: field(&written.hash_by, str::parse)?,
        stream_timeout: field(&written.stream_timeout, values::timeout)?,
        close_on_down: written.close_on_down,
        allow: list(&written.allow, network)?,
        deny: list(&written.deny, network)?.unwrap_or_default(),
        ..Route::default()
    })
}

fn tcp_route(written: &WrittenRoute, at: usize) -> Result<Route, Mistake> {
    checked(Route { is_tcp: true, ..common(written)? }, written, at)
}

fn http_route(written: &WrittenRoute, at: usize, defaults: &Route) -> Result<Route, Mistake> {
    let hosts: Vec<String> = list(&written.host, values::host)?.unwrap_or_else(|| vec![String::new()]);
    let host = hosts
        .first()
        .ok_or((at, "`host` is an empty list; leave it out to match every host".to_owned()))?
        .clone();
    let exact = field(&written.exact_path, values::whole_path)?;
    let is_exact = exact.is_some();
    let path = exact.or(field(&written.path, values::prefix)?).unwrap_or_default();
    let status = written.redirect_status.unwrap_or(307);
    let status = StatusCode::from_u16(status).ok().filter(|_| matches!(status, 301..=303 | 307 | 308));
    let status = status.ok_or((at, "`redirect_status` must be 301, 302, 303, 307 or 308".to_owned()))?;
    let mut error_pages = Arc::clone(&defaults.error_pages);
    let own_pages: Vec<_> = map(&written.error_pages, values::error_page)?;
    if !own_pages.is_empty() {
        Arc::make_mut(&mut error_pages).extend(own_pages);
    }
    let mut users: Vec<_> = list(&written.basic_auth, values::user)?.unwrap_or_default();
    users.sort_by(|one, other| one.0.cmp(&other.0));
    let mut route = Route {
        condition: condition(written)?,
        max_body: spanned(&written.max_body, values::body_limit)?,
        repeated_user: users.windows(2).find(|pair| pair[0].0 == pair[1].0).map(|pair| pair[0].0.clone()),
        redirect: field(&written.redirect, values::template)?.map(|template| Redirect { template, status }),
        respond: spanned(&written.respond, values::response)?,
        strip_prefix: written.strip_prefix || written.replace_prefix.is_some(),
        new_prefix: field(&written.replace_prefix, values::new_prefix)?.unwrap_or_default(),
        request_headers: headers(&written.request_headers, &defaults.request_headers)?,
        response_headers: headers(&written.response_headers, &defaults.response_headers)?,
        affinity_cookie: field(&written.affinity_cookie, cookie_name)?,
        timeout: field(&written.timeout, values::timeout)?,
        try_timeout: field(&written.try_timeout, values::timeout)?,
        failure_statuses: spanned(&written.failure_statuses, |all| FailureStatuses::of(all.iter().copied()))?,
        allow_http: written.allow_http.unwrap_or_default(),
        skips_acme: written.acme == Some(false),
        compress: written.compress.unwrap_or(defaults.compress),
        trusted_proxies: list(&written.trusted_proxies, network)?
            .unwrap_or_else(|| Arc::clone(&defaults.trusted_proxies)),
        basic_auth: users.into_iter().collect(),
        forward_auth: spanned(&written.forward_auth, values::forward_auth)?,
        rate_limit: field(&written.rate_limit, str::parse)?,
        error_pages,
        host,
        hosts,
        path,
        is_exact,
        ..common(written)?
    };
    if route.name.is_empty() {
        let host = if route.host.is_empty() { "*" } else { &route.host };
        let path = &route.path;
        route.name = if is_exact {
            format!("{host}=/{}", path.trim_start_matches('/'))
        } else {
            format!("{host}{path}")
        }
        .into();
        if !route.condition.is_empty() {
            route.name = format!("{} [{}]", route.name, route.condition).into();
        }
    }
    checked(route, written, at)
}

fn condition(written: &WrittenRoute) -> Result<Condition, Mistake> {
    let mut headers: Vec<_> = map(&written.match_headers, values::header_pattern)?;
    headers.sort_by(|one, other| one.0.as_str().cmp(other.0.as_str()));
    Ok(Condition { methods: list(&written.method, values::method)?.unwrap_or_default(), headers })
}

fn checked(route: Route, written: &WrittenRoute, at: usize) -> Result<Route, Mistake> {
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
    let forwards = for_instances.iter().any(|it| it.is_some()) || !written.request_headers.is_empty();
    let own_responses = usize::from(route.redirect.is_some()) + usize::from(route.respond.is_some());
    Some(match (own_responses, route.to.len()) {
        (0, 0) if route.is_tcp => "the route needs a target, such as to = [{ service = \"db\" }]",
        (0, 0) => {
            "the route needs a target, such as to = [{ service = \"web\" }], a `redirect`, or `respond`"
        }
        (1, 1..) | (2.., _) => "a route has either `to`, `redirect` or `respond`",
        (1, _) if forwards => {
            "this route reaches no instance, so it takes no policy, cookie, timeout or request header"
        }
        (0, count) if count > MAX_TARGETS => "a route can have at most 256 targets",
        (0, _) if route.to.iter().all(|target| target.weight == 0) => {
            "at least one target needs a weight above 0"
        }
        _ if written.redirect_status.is_some() && route.redirect.is_none() => {
            "`redirect_status` needs `redirect`"
        }
        _ if written.path.is_some() && route.is_exact => "a route has either `path` or `exact_path`",
        _ if written.strip_prefix && written.replace_prefix.is_some() => {
            "a route has either `strip_prefix` or `replace_prefix`"
        }
        _ if written.basic_auth.is_some() && route.basic_auth.is_empty() => {
            "`basic_auth` needs at least one user"
        }
        _ if written.method.is_some() && route.condition.methods.is_empty() => {
            "`method` is an empty list; leave it out to match every method"
        }
        _ if hashes && route.hash_by.is_none() => "this policy needs `hash_by`",
        _ if !hashes && route.hash_by.is_some() => {
            "`hash_by` needs a policy that hashes, such as policy = \"maglev\""
        }
        _ if route.is_tcp && route.hash_by.as_ref().is_some_and(|key| *key != HashKey::Source) => {
            "a TCP connection has no headers or cookies; write hash_by = \"source\""
        }
        _ => return None,
    })
}
