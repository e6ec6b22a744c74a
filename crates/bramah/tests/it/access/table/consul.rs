//! The rows of Consul's API at a replica and at an agent, and those of DNS.

use bramah_server::internal::consul_routes;
use serde_json::json;

use super::Allowed::{self, Admins, Everybody, Filtered, Identified, Owner, Readers};
use super::{SECRET, Seen, Table};
use crate::consul::dns::{A, resolve, until_resolved};

/// The route, the rest of the path, and the body. Later rows use what the owner has made in earlier ones.
const ROWS: &[(Allowed, &str, &str, &str)] = &[
    (Owner, "PUT kv/", "pay/a?acquire=SESSION", "classified"),
    (Readers, "GET kv/", "pay/a?raw", ""),
    (Filtered, "GET kv/", "?keys", ""),
    (Filtered, "GET kv/", "?recurse", ""),
    (Owner, "PUT txn", "", r#"[{"KV":{"Verb":"set","Key":"pay/b"}}]"#),
    (Readers, "PUT txn", "", r#"[{"KV":{"Verb":"get","Key":"pay/b"}}]"#),
    (Filtered, "PUT txn", "", r#"[{"KV":{"Verb":"get-tree","Key":"p"}}]"#),
    (Owner, "DELETE kv/", "pay/b?recurse", ""),
    (Identified, "PUT session/create", "", ""),
    (Filtered, "GET session/info/", "SESSION", ""),
    (Filtered, "GET session/list", "", ""),
    (Filtered, "GET session/node/", "NODE", ""),
    (Owner, "PUT session/renew/", "SESSION", ""),
    (Owner, "PUT session/destroy/", "SESSION", ""),
    (Owner, "PUT agent/service/register", "", r#"{"Name":"pay","Port":1,"Tags":["classified"]}"#),
    (Owner, "PUT agent/check/register", "", r#"{"Name":"beat","ServiceID":"pay","TTL":"1h"}"#),
    (Owner, "PUT agent/check/warn/", "beat", ""),
    (Owner, "PUT agent/check/fail/", "beat", ""),
    (Owner, "PUT agent/check/update/", "beat", r#"{"Status":"passing"}"#),
    (Owner, "PUT agent/check/pass/", "beat", ""),
    (Filtered, "GET health/service/", "pay", ""),
    (Filtered, "GET health/checks/", "pay", ""),
    (Filtered, "GET health/node/", "NODE", ""),
    (Filtered, "GET health/state/", "any", ""),
    (Filtered, "GET agent/service/", "pay", ""),
    (Filtered, "GET agent/services", "", ""),
    (Filtered, "GET agent/checks", "", ""),
    (Filtered, "GET agent/health/service/name/", "pay", ""),
    (Filtered, "GET agent/health/service/id/", "pay", ""),
    (Filtered, "GET catalog/node/", "NODE", ""),
    (Filtered, "GET catalog/node-services/", "NODE", ""),
    (Filtered, "GET catalog/services", "", ""),
    (Filtered, "GET catalog/service/", "pay", ""),
    (Everybody, "GET health/connect/", "pay", ""),
    (Everybody, "GET catalog/connect/", "pay", ""),
    (Everybody, "GET agent/self", "", ""),
    (Everybody, "GET agent/members", "", ""),
    (Everybody, "GET catalog/datacenters", "", ""),
    (Everybody, "GET catalog/nodes", "", ""),
    (Everybody, "GET status/leader", "", ""),
    (Everybody, "GET status/peers", "", ""),
    (Admins, "PUT agent/maintenance", "?enable=true", ""),
    (Admins, "PUT agent/reload", "", ""),
    (Admins, "PUT agent/leave", "", ""),
    (Admins, "PUT agent/force-leave/", "host", ""),
    (Admins, "PUT bramah/join", "", "{}"),
    (Admins, "GET bramah/holdings", "", ""),
    (Admins, "PUT bramah/findings", "", "{}"),
    (Admins, "PUT bramah/prune", "", "[]"),
    (Admins, "PUT bramah/change", "", r#"{"put_check":{"id":"disk","service":null,"check":{}}}"#),
    (Everybody, "PUT bramah/dns", "", ""),
    (Admins, "PUT catalog/register", "", r#"{"Node":"new","Address":"127.0.0.5"}"#),
    (Admins, "PUT catalog/deregister", "", r#"{"Node":"host"}"#),
    (Owner, "PUT agent/service/maintenance/", "pay?enable=true", ""),
    (Owner, "PUT agent/check/deregister/", "beat", ""),
    (Owner, "PUT agent/service/deregister/", "pay", ""),
    (
        Owner,
        "PUT catalog/register",
        "",
        r#"{"Node":"NODE","SkipNodeUpdate":true,"Service":{"Service":"pay"}}"#,
    ),
    (Owner, "PUT catalog/deregister", "", r#"{"Node":"NODE","ServiceID":"pay"}"#),
];

pub(super) fn rows(table: &mut Table<'_>, dns_of_replica: &str) {
    let site = table.site;
    let (agent, local, dns_of_agent) = site.agent();
    site.api("pay").put(&format!("kv/pay/{SECRET}"), "").ok();
    for (node, api) in [("test", &site.api("")), ("host", &local)] {
        let session = site.signed(api, "pay").session(json!({ "Name": SECRET, "LockDelay": "0s" }));
        let fill = |text: &str| text.replace("NODE", node).replace("SESSION", &session);
        for &(allowed, route, rest, body) in ROWS {
            let (method, path) = route.split_once(' ').unwrap();
            // An agent refuses its own calls to all. At a replica, the callers pose as one.
            let is_of_agent = path.starts_with("bramah/") || path == "agent/leave";
            let api = if is_of_agent { api.with("bramah-consul-node: host") } else { api.clone() };
            table.row(route, if is_of_agent && node == "host" { Admins } else { allowed }, |caller| {
                let answer =
                    site.signed(&api, caller).send(method, &fill(&format!("/v1/{path}{rest}")), &fill(body));
                // A transaction reports each failed step with 409.
                let is_denied = answer.status == 409 && answer.body.contains("Permission denied");
                Seen::over_http(if is_denied { 403 } else { answer.status }, answer.body)
            });
        }
        table.cover(consul_routes());
    }

    // DNS knows no callers. It has seen the closed service once it names the public one, which is registered later.
    site.admin("acl grant web --no-token --service web --public");
    for team in ["pay", "web"] {
        site.api(team).put("agent/service/register", json!({ "Name": team, "Port": 1 })).ok();
    }
    for server in [dns_of_replica, &dns_of_agent] {
        until_resolved(server, "web", A, (1, [127, 0, 0, 1]));
        assert_eq!(resolve(server, "pay", A).0, 0);
    }
    site.signed(&local, "admin").put("agent/leave", "").ok();
    agent.wait();
}
