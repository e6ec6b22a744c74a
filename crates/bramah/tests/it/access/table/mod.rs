//! Sends each route and method of each protocol as an anonymous caller, as another team, and as the owner `pay`
//! (guarantee A-2). The rows are compared with the product's own lists, so a new route fails until it has one.

mod consul;
mod etcd;
mod grpc;
mod http;
mod http2;

use std::collections::BTreeSet;

use self::Allowed::{Admins, Everybody, Filtered, Identified, Owner};
use super::Site;

/// All data of `pay` has this in its name or its contents, and no request that reads it has.
const SECRET: &str = "classified";

/// Who may make a call about the data of `pay`.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Allowed {
    Owner,
    /// Only the owner's answer has the secret.
    Filtered,
    /// None of the three.
    Admins,
    /// Both teams. The call tells nothing secret, and changes no store.
    Identified,
    /// Like `Identified`, but also anonymous callers.
    Everybody,
}

#[derive(Debug, PartialEq)]
enum Verdict {
    Done,
    Denied,
    Failed,
}

#[derive(Debug)]
struct Seen(Verdict, String);

impl Seen {
    fn over_http(status: u16, body: String) -> Seen {
        match status {
            200..300 => Seen(Verdict::Done, body),
            401 | 403 => Seen(Verdict::Denied, body),
            _ => Seen(Verdict::Failed, body),
        }
    }
}

struct Table<'a> {
    site: &'a Site,
    tried: BTreeSet<String>,
    mistakes: Vec<String>,
}

impl Table<'_> {
    /// The revisions of the three stores.
    fn revisions(&self) -> [u64; 3] {
        let admin = self.site.signed(&self.site.consul.native(0), "admin");
        let of = |route: &str| admin.get(route).ok()["revision"].as_u64().unwrap();
        [of("directories/"), of("keyspace"), self.site.api("admin").get("kv/?keys").index()]
    }

    /// `send` gets the name of the caller.
    fn row(&mut self, route: &str, allowed: Allowed, send: impl Fn(&str) -> Seen) {
        self.tried.insert(route.to_owned());
        let before = self.revisions();
        for caller in ["", "web", "pay"] {
            let is_owner = caller == "pay";
            if is_owner && self.revisions() != before {
                self.mistakes.push(format!("{route}: a stranger has changed a store"));
            }
            let Seen(verdict, text) = send(caller);
            let is_right = match allowed {
                Owner if is_owner => verdict == Verdict::Done,
                Filtered => text.contains(SECRET) == is_owner,
                Owner | Admins => verdict == Verdict::Denied,
                Identified => (verdict == Verdict::Denied) == caller.is_empty(),
                Everybody => verdict != Verdict::Denied,
            };
            if !is_right || (!is_owner && text.contains(SECRET)) {
                self.mistakes.push(format!(
                    "{route} is for {allowed:?}, but {caller:?} got {verdict:?}: {:.300}",
                    text.escape_debug().to_string()
                ));
            }
        }
    }

    /// Ends a protocol that has these routes.
    fn cover(&mut self, routes: impl IntoIterator<Item = String>) {
        let routes = BTreeSet::from_iter(routes);
        let tried = std::mem::take(&mut self.tried);
        self.mistakes.extend(routes.difference(&tried).map(|route| format!("{route} has no row")));
        self.mistakes.extend(tried.difference(&routes).map(|route| format!("{route} is no route")));
    }
}

#[test]
fn no_protocol_allows_what_another_denies() {
    let dns = crate::consul::Api::free().address;
    let site = Site::with_teams(&["--dns-listen", &dns]);
    // Teams can look up each other's services unless these have an ACL of their own.
    site.admin("acl set /services/pay --read read:pay");
    let mut table = Table { site: &site, tried: BTreeSet::new(), mistakes: Vec::new() };
    consul::rows(&mut table, &dns);
    etcd::rows(&mut table);
    http::rows(&mut table);
    grpc::rows(&mut table);
    assert!(table.mistakes.is_empty(), "{}", table.mistakes.join("\n"));
}
