//! Finds what is valid in a table, but would not do what its author means. A stored table is not held to this, so it keeps loading.

use crate::open_guards::{denied_though_allowed, key_among_headers, repeated_user, way_around};
use crate::parse::TableError;
use crate::route::Route;
use crate::rules::{PLACEHOLDERS, fill};
use crate::table::Table;

const CHALLENGES: &str = "/.well-known/acme-challenge";
/// All keys of the first release. Its proxies refuse a table with any other.
const FIRST_KEYS: [&str; 21] = [
    "route",
    "name",
    "host",
    "path",
    "to",
    "redirect",
    "redirect_status",
    "strip_prefix",
    "request_headers",
    "response_headers",
    "policy",
    "hash_by",
    "affinity_cookie",
    "timeout",
    "try_timeout",
    "stream_timeout",
    "service",
    "tag",
    "leader",
    "address",
    "weight",
];

/// A new table, and what its author should know.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Review {
    /// The table.
    pub table: Table,
    /// What may be a mistake.
    pub warnings: Vec<TableError>,
    /// Whether it has something that proxies of release 0.1.0 do not know.
    pub needs_new_proxies: bool,
    /// The latest release whose proxies do not understand it.
    pub too_new_for: Option<&'static str>,
}

impl Table {
    /// Parses the text of a table that somebody wants to store.
    ///
    /// # Errors
    /// As [`Table::parse`], and for the syntax of other proxies, which would be taken literally.
    pub fn review(text: &str) -> Result<Review, TableError> {
        let table = Table::parse(text)?;
        let at = |route: &Route, problem| TableError { line: Some(route.line), problem };
        if let Some(error) = table
            .routes()
            .iter()
            .find_map(|route| Some(at(route, key_among_headers(route).or_else(|| mistake(&table, route))?)))
        {
            return Err(error);
        }
        let warnings = table
            .routes()
            .iter()
            .flat_map(|route| {
                let checks =
                    [hidden_challenges, loop_over_https, way_around, denied_though_allowed, repeated_user];
                checks.map(|check| Some(at(route, check(&table, route)?)))
            })
            .flatten()
            .collect();
        let file = text.parse::<toml::Table>().unwrap_or_default();
        let needs_new_proxies =
            table.routes().iter().any(Route::has_placeholders) || file.len() > 1 || has_new_key(&file);
        let too_new_for = if has_fraction_in_size(&file) {
            Some("0.1.2")
        } else if table.routes().iter().any(|it| it.max_body.is_some() || !it.condition.is_empty()) {
            Some("0.1.1")
        } else {
            needs_new_proxies.then_some("0.1.0")
        };
        Ok(Review { table, warnings, needs_new_proxies, too_new_for })
    }
}

impl Route {
    /// Whether the proxy fills something into one of its headers.
    pub fn has_placeholders(&self) -> bool {
        let mut values =
            self.request_headers.iter().chain(&self.response_headers).map(|(_, value)| value.as_bytes());
        values.any(|value| fill(value, |_, _| ()).len() != value.len())
    }
}

fn has_fraction_in_size(file: &toml::Table) -> bool {
    let routes = file.get("route").and_then(toml::Value::as_array).into_iter().flatten();
    routes.filter_map(|route| route.get("max_body")?.as_str()).any(|size| size.contains('.'))
}

fn has_new_key(table: &toml::Table) -> bool {
    table.iter().any(|(key, value)| {
        let is_new = |item: &toml::Value| item.as_table().is_none_or(has_new_key);
        !FIRST_KEYS.contains(&&**key) || value.as_array().is_some_and(|items| items.iter().any(is_new))
    })
}

fn mistake(table: &Table, route: &Route) -> Option<String> {
    let is_pattern = |path: &str| {
        path.contains(['|', '{', '}', '^'])
            || path.ends_with('$')
            || path.contains("/:")
            || path.contains("/(")
    };
    if let Some(path) = [&route.path, &route.new_prefix].into_iter().find(|path| is_pattern(path)) {
        return Some(format!(
            "{path:?} would be taken literally, because paths have no patterns; write a route for each prefix, or percent-encode the character"
        ));
    }
    let headers = route.request_headers.iter().chain(&route.response_headers);
    let mut values = headers.map(|(name, value)| {
        (name, String::from_utf8_lossy(&fill(value.as_bytes(), |_, _| ())).into_owned())
    });
    if let Some((name, variable)) = values.find_map(|(name, value)| Some((name, foreign_variable(&value)?))) {
        let known = PLACEHOLDERS.map(|(name, _)| name).join(", ");
        return Some(format!(
            "{variable} in the header {name} would be sent literally; the proxy fills in only {known}"
        ));
    }
    let redirect = route.redirect.as_ref()?;
    if let Some(variable) = foreign_variable(&redirect.location("", "")) {
        return Some(format!(
            "{variable} in the redirect would be sent literally; the proxy fills in only {{host}} and {{path}}"
        ));
    }
    let host = route.host.replace('*', "x");
    let own = if route.path.is_empty() { "/" } else { &route.path };
    let location = redirect.location(&host, &route.forwarded_path(own, "", None));
    let again = table.find(&host, location.split(['?', '#']).next()?).ok()?;
    (table.routes()[again.index].line == route.line)
        .then(|| format!("the redirect to {location} matches this route again; use `exact_path`, or give {location} a route of its own"))
}

/// A variable of nginx, Caddy, HAProxy, Apache or Envoy.
fn foreign_variable(value: &str) -> Option<String> {
    let is_word = |it: char| it.is_ascii_alphanumeric() || matches!(it, '_' | '.' | '-');
    value.match_indices(['$', '{', '%']).find_map(|(at, mark)| {
        let rest = &value[at + 1..];
        let (word, after) = rest.split_at(rest.find(|it| !is_word(it)).unwrap_or(rest.len()));
        let is_lower = word.split(['.', '-']).next().is_some_and(|name| {
            name.bytes().all(|it| it.is_ascii_lowercase() || it == b'_')
                && (name.contains('_') || matches!(name, "host" | "scheme" | "uri" | "args"))
        });
        match mark {
            "$" if is_lower => Some(format!("${word}")),
            "{" if word.starts_with(char::is_alphabetic) && after.starts_with('}') => {
                Some(format!("{{{word}}}"))
            }
            "%" if rest.starts_with('[') => Some(format!("%{}", rest.split_inclusive(']').next()?)),
            "%" if word.contains('_')
                && word.bytes().all(|it| it.is_ascii_uppercase() || it == b'_')
                && after.starts_with('%') =>
            {
                Some(format!("%{word}%"))
            }
            _ => None,
        }
    })
}

/// It is right for a proxy that has only port 80.
fn loop_over_https(table: &Table, route: &Route) -> Option<String> {
    let location =
        route.redirect.as_ref()?.location(&route.host, &route.forwarded_path(&route.path, "", None));
    let rest = location.strip_prefix("https://")?;
    let (host, path) = rest.find('/').map_or((rest, "/"), |at| rest.split_at(at));
    let again = table.find(host, path.split(['?', '#']).next()?).ok().filter(|_| host == route.host)?;
    (table.routes()[again.index].line == route.line).then(|| {
        "over HTTPS, this route redirects to itself; a proxy with --listen-tls needs no such route".into()
    })
}

fn hidden_challenges(table: &Table, route: &Route) -> Option<String> {
    let others = table.routes().iter().filter(|_| route.path == CHALLENGES && route.host.is_empty());
    let host = others.flat_map(|other| &other.hosts).find(|host| {
        let found = table.find(&host.replace('*', "x"), CHALLENGES);
        found.is_ok_and(|found| table.routes()[found.index].path != CHALLENGES)
    })?;
    Some(format!(
        "this route does not apply to {host}, whose own routes come first; list that in `host`, or use `bramah proxy --acme`"
    ))
}
