//! Finds guards that do not do what their author means.

use crate::route::Route;
use crate::rules::network;
use crate::table::Table;

/// The keys of a route that have a text as their value, and that no real header is named like.
const KEYS: [&str; 16] = [
    "affinity_cookie",
    "basic_auth",
    "deny",
    "exact_path",
    "forward_auth",
    "hash_by",
    "max_body",
    "method",
    "path",
    "policy",
    "rate_limit",
    "redirect",
    "replace_prefix",
    "stream_timeout",
    "trusted_proxies",
    "try_timeout",
];

/// In TOML, a key that is appended after `[route.response_headers]` belongs to that table.
pub(crate) fn key_among_headers(route: &Route) -> Option<String> {
    let set = route.request_headers.iter().chain(&route.response_headers);
    let set = set.map(|(name, value)| (name.as_str(), value.to_str().unwrap_or_default()));
    let mut all =
        set.chain(route.condition.headers.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    let (key, _) =
        all.find(|(name, value)| KEYS.contains(name) || *name == "allow" && network(value).is_ok())?;
    Some(format!(
        "`{key}` stands in a table of headers, and so would be a header; move it up, to just below [[route]]"
    ))
}

/// Looks for a request that the guard seems to be meant for, but that an open route gets.
pub(crate) fn way_around(table: &Table, guard: &Route) -> Option<String> {
    if !guard.is_closed() {
        return None;
    }
    let open = table.routes().iter().filter(|it| !it.is_closed() && !it.to.is_empty());
    // A route with a condition comes first. The author of a guard for POST expects the other warning, which must not hide this one.
    let (plain, conditional): (Vec<_>, Vec<_>) = open.partition(|it| it.condition.is_empty());
    conditional.into_iter().chain(plain).find_map(|open| way_through(table, guard, open))
}

fn way_through(table: &Table, guard: &Route, open: &Route) -> Option<String> {
    let has_same_target = open.to.iter().any(|one| guard.to.iter().any(|other| one.backend == other.backend));
    let is_longer =
        !guard.is_exact && open.path.strip_prefix(&guard.path).is_some_and(|rest| rest.starts_with('/'));
    // A site of its own may stand below a guard, or beside a refusal of all unknown hosts.
    if !has_same_target && (is_longer || guard.path.is_empty() && guard.condition.is_empty()) {
        return None;
    }
    let path =
        Some(if is_longer { &*open.path } else { &guard.path }).filter(|it| !it.is_empty()).unwrap_or("/");
    let is_same_site =
        (has_same_target || guard.to.is_empty()) && open.hosts.iter().any(|it| guard.hosts.contains(it));
    let meant = open.hosts.iter().filter(|host| is_same_site || covers(guard, host));
    let host = meant.chain(guard.hosts.iter().filter(|host| covers(open, host))).find(|host| {
        let (method, headers) = open.condition.example();
        let found = table.find_request(&method, &host.replace('*', "x"), path, &headers);
        found.is_ok_and(|found| table.routes()[found.index].line == open.line)
    })?;
    let (whom, advice) = if !open.condition.is_empty() {
        (format!(" who sends {}", open.condition), "repeat the guard there")
    } else if is_longer {
        (String::new(), "repeat the guard there")
    } else if guard.hosts.contains(host) && !guard.condition.is_empty() {
        (format!(" who does not send {}", guard.condition), "guard all requests for this path")
    } else {
        (String::new(), "list it in `host` of this route too")
    };
    let host = if host.is_empty() { "every host" } else { host };
    Some(format!(
        "{host} serves {path} to anyone{whom}, by the route at line {}; unless you mean that, {advice}",
        open.line
    ))
}

fn covers(route: &Route, host: &str) -> bool {
    route.hosts.iter().any(|own| {
        own.is_empty() || own == host || own.strip_prefix('*').is_some_and(|end| host.ends_with(end))
    })
}

/// nginx takes the first rule that matches, so its users end a list with "deny all".
pub(crate) fn denied_though_allowed(_: &Table, route: &Route) -> Option<String> {
    let allowed =
        route.allow.as_ref()?.iter().find(|allowed| route.deny.iter().any(|it| it.contains(*allowed)))?;
    Some(format!("`deny` wins over `allow`, and so refuses {allowed} too; `allow` alone refuses all others"))
}

pub(crate) fn repeated_user(_: &Table, route: &Route) -> Option<String> {
    Some(format!(
        "`basic_auth` lists {} twice, and only the last password works",
        route.repeated_user.as_ref()?
    ))
}
