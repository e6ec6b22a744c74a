//! Sends each route and method of each protocol as an anonymous caller, as another team, as a removed administrator, as a reader,
//! and as the owner `pay` (guarantees ). The rows are compared with the product's own lists, so a new route fails until it has one.

mod consul;
mod etcd;
mod grpc;
mod http;
mod http2;

use std::collections::BTreeSet;

use self::Allowed::{Admins, Everybody, Filtered, Identified, Overseers, Owner, Readers};
use super::Site;

/// All data of `pay` has this in its name or its contents, and no request that reads it has.
const SECRET: &str = "classified";

/// The owner comes last, because its calls change the data.
const CALLERS: [&str; 5] = ["", "web", "former", "reader", "pay"];

/// Who may make a call about the data of `pay`.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Allowed {
    Owner,
    /// The owner and the reader.
    Readers,
    /// Of all these callers, only the reader.
    Overseers,
    /// Only the owner's answer has the secret.
    Filtered,
    /// None of these callers.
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
    /// `pay` has no grant, and has become an administrator after the teams were admitted.
    is_pay_administrator: bool,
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
        // The others are tried in the test with a real owner.
        for &caller in if self.is_pay_administrator { &CALLERS[4..] } else { &CALLERS } {
            let is_owner = caller == "pay";
            if is_owner && self.revisions() != before {
                self.mistakes.push(format!("{route}: a stranger has changed a store"));
            }
            // The calls of administrators would destroy the cell.
            if self.is_pay_administrator && allowed == Admins {
                continue;
            }
            let is_reader = caller == "reader";
            let Seen(verdict, text) = send(caller);
            let is_right = match allowed {
                Owner | Readers if is_owner => verdict == Verdict::Done,
                Readers | Overseers if is_reader || self.is_pay_administrator => verdict == Verdict::Done,
                // These two have been granted nothing, and the reader sees the data but not the sessions.
                Identified if is_reader || caller == "former" => true,
                Filtered if is_reader => true,
                Filtered => text.contains(SECRET) == is_owner,
                Owner | Readers | Overseers | Admins => verdict == Verdict::Denied,
                Identified => (verdict == Verdict::Denied) == caller.is_empty(),
                Everybody => verdict != Verdict::Denied,
            };
            if !is_right || (!is_owner && !is_reader && text.contains(SECRET)) {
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
    try_all(false);
}

#[test]
fn a_later_administrator_may_do_all_that_a_team_may() {
    try_all(true);
}

fn try_all(is_pay_administrator: bool) {
    let dns = crate::consul::Api::free().address;
    let site = Site::open(&["--bootstrap-admin", "admin", "--dns-listen", &dns]);
    site.admin("acl grant former --no-token --admin");
    site.admit_teams();
    site.admin("acl grant reader --no-token --reader");
    // Teams can look up each other's services unless these have an ACL of their own.
    site.admin("acl set /services/pay --read read:pay");
    site.admin("acl grant pay --no-token --directory /routes");
    if is_pay_administrator {
        site.admin("acl revoke pay");
    }
    site.admin(if is_pay_administrator { "set /acl/admins admin\npay" } else { "set /acl/admins admin" });
    let mut table = Table { site: &site, is_pay_administrator, tried: BTreeSet::new(), mistakes: Vec::new() };
    consul::rows(&mut table, &dns);
    etcd::rows(&mut table);
    http::rows(&mut table);
    grpc::rows(&mut table);
    assert!(table.mistakes.is_empty(), "{}", table.mistakes.join("\n"));
}
