//! The rows of the HTTP API.

use std::collections::BTreeMap;

use http::Request;
use serde_json::json;

use super::Allowed::{self, Admins, Everybody, Filtered, Identified, Overseers, Owner, Readers};
use super::{CALLERS, SECRET, Seen, Table, http2};

/// The route, what takes the place of its placeholders, and the body.
const ROWS: &[(Allowed, &str, &str, &str)] = &[
    (Owner, "PUT files/{path}", "pay/file", "classified"),
    (Readers, "GET files/{path}", "pay/file", ""),
    (Readers, "GET nodes/{path}", "pay/file", ""),
    (Readers, "GET acls/{path}", "pay/file", ""),
    (Admins, "PUT acls/{path}", "pay/file", r#"{"read":"","write":"","change_acl":""}"#),
    (Readers, "GET quotas/{path}", "pay", ""),
    (Admins, "PUT quotas/{path}", "pay", r#"{"nodes":1}"#),
    (Readers, "GET directories/{path}", "pay?contents=true", ""),
    (Readers, "GET tree/{path}", "pay", ""),
    (Readers, "GET watch/{path}", "pay?recursive=true", ""),
    (Owner, "DELETE files/{path}", "pay/file", ""),
    (Owner, "PUT directories/{path}", "pay/directory", ""),
    (Owner, "DELETE directories/{path}", "pay/directory", ""),
    (Owner, "POST counters/{path}", "pay/counter", ""),
    (Owner, "PUT counters/{path}", "pay/counter?value=1", ""),
    (Readers, "GET counters/{path}", "pay/counter", ""),
    (Owner, "DELETE counters/{path}", "pay/counter", ""),
    (Owner, "POST transactions", "", r#"{"then":[{"set":{"path":"/pay/file","contents":""}}]}"#),
    (Readers, "POST transactions", "", r#"{"if":[{"exists":"/pay/file"}]}"#),
    (Owner, "DELETE nodes/{path}", "pay/file", ""),
    (Owner, "POST locks/{path}", "pay/lock", ""),
    (Filtered, "GET locks/{path}", "pay", ""),
    (Everybody, "DELETE locks/{path}", "pay/lock", ""),
    (Readers, "POST sequencers/check", "", r#"{"sequencer":SEQUENCER}"#),
    (Owner, "POST elections/{path}", "pay/leader", "classified"),
    (Readers, "GET elections/{path}", "pay/leader", ""),
    (Everybody, "DELETE elections/{path}", "pay/leader", ""),
    (
        Owner,
        "PUT services/{service}/{instance}",
        "pay/a",
        r#"{"address":"127.0.0.1","port":1,"tags":["classified"]}"#,
    ),
    (Readers, "GET services/{service}", "pay", ""),
    (Identified, "GET services", "", ""),
    (Filtered, "GET prometheus/targets", "", ""),
    (Owner, "DELETE services/{service}/{instance}", "pay/a", ""),
    (Owner, "GET routes", "", ""),
    (Owner, "GET routes/{table}", "pay", ""),
    (Identified, "GET keyspace", "", ""),
    (Readers, "GET keyspace/key", "?key=/pay/a", ""),
    (Readers, "GET keyspace/keys", "?prefix=/pay/", ""),
    (Everybody, "GET consul", "", ""),
    (Readers, "GET consul/key", "?key=pay/a", ""),
    (Filtered, "GET consul/keys", "", ""),
    (Filtered, "GET consul/sessions", "", ""),
    (Identified, "GET consul/hosts", "", ""),
    (Readers, "GET stores/usage", "?store=tree&prefix=/pay", ""),
    (Filtered, "GET stores/usage", "?store=etcd&prefix=/pay/", ""),
    (Filtered, "GET stores/usage", "?store=consul&prefix=pay/", ""),
    (Filtered, "GET stores/locks", "?store=tree", ""),
    (Filtered, "GET stores/locks", "?store=etcd", ""),
    (Filtered, "GET stores/locks", "?store=consul", ""),
    (Filtered, "GET stores/sessions", "?store=tree", ""),
    (Filtered, "GET stores/sessions", "?store=etcd", ""),
    (Filtered, "GET stores/sessions", "?store=consul", ""),
    (Filtered, "GET stores/quotas", "?store=etcd", ""),
    (Filtered, "GET stores/quotas", "?store=consul", ""),
    (Admins, "PUT stores/quotas", "", r#"{"store":"etcd","prefix":"/pay/"}"#),
    (Admins, "PUT stores/quotas", "", r#"{"store":"consul","prefix":"pay/"}"#),
    (Overseers, "GET principals", "", ""),
    (Identified, "GET rights", "", ""),
    (Owner, "GET rights", "?principal=pay", ""),
    (Admins, "POST groups", "", ""),
    (Admins, "GET callers", "", ""),
    (Admins, "GET backup", "", ""),
    (Admins, "POST members", "", r#"{"remove":[9]}"#),
    (Admins, "POST tokens/revoke", "", r#"{"token":"00000000000000000000000000000000"}"#),
    (Everybody, "GET members", "", ""),
    (Everybody, "GET cells", "", ""),
    (Everybody, "GET mirrors", "", ""),
    (Everybody, "GET status", "", ""),
    (Everybody, "GET history", "", ""),
    (Everybody, "GET identity", "", ""),
    (Identified, "POST sign-in", "", ""),
    (Everybody, "POST sign-out", "", ""),
    (Everybody, "POST sessions", "", ""),
    (Everybody, "GET sessions", "", ""),
    (Filtered, "GET sessions/{id}", "HOLDER", ""),
    (Owner, "DELETE sessions/{id}", "SHORT", ""),
    (Everybody, "POST session/keep-alive", "", ""),
    (Everybody, "GET session/events", "", ""),
    (Everybody, "DELETE session", "", ""),
];

pub(super) fn rows(table: &mut Table<'_>) {
    let site = table.site;
    let api = |caller: &str| site.signed(&site.consul.native(0), caller);
    let open = |caller: &str, lease_ms: u32| {
        api(caller).send("POST", &format!("/v1/sessions?lease_ms={lease_ms}"), "").json()
    };
    api("pay").put("files/routes/pay", "");
    let of_consul = site.api("pay").session(json!({ "Name": SECRET }));
    site.api("pay").put(&format!("kv/pay/{SECRET}-lock?acquire={of_consul}"), "").ok();
    api("pay").contend_in_etcd(&format!("/pay/{SECRET}"), 0xabc);
    site.admin(&format!("quota set --keys /pay/{SECRET} --bytes 1MiB"));
    site.admin(&format!("quota set --consul pay/{SECRET} --bytes 1MiB"));
    let sessions = BTreeMap::from(CALLERS.map(|caller| (caller, open(caller, 60_000))));
    let session = |caller: &str| sessions[caller]["session"].as_str().unwrap();
    let holder = api("pay").with(&format!("Bramah-Session: {}", session("pay")));
    let [_, held] =
        [SECRET, "held"].map(|name| holder.send("POST", &format!("/v1/locks/pay/{name}"), "").ok());
    for &(allowed, route, rest, body) in ROWS {
        let (method, template) = route.split_once(' ').unwrap();
        let rest = match rest {
            "HOLDER" => sessions["pay"]["id"].to_string(),
            // Ending a session waits for its lease.
            "SHORT" => open("pay", 4_000)["id"].to_string(),
            rest => rest.to_owned(),
        };
        let target = format!("/v1/{}{}", template.split('{').next().unwrap(), rest.trim_matches('"'));
        let body = body.replace("SEQUENCER", &held["sequencer"].to_string());
        table.row(route, allowed, |caller| {
            let mut request = Request::builder().method(method);
            if matches!(template.split('/').next(), Some("locks" | "elections" | "session")) {
                request = request.header("bramah-session", session(caller));
            }
            let (status, _, text) = http2::send(site, caller, request, &target, body.clone().into());
            Seen::over_http(status, text)
        });
    }
    let document = api("").send("GET", "/openapi.json", "").ok();
    table.cover(document["paths"].as_object().unwrap().iter().flat_map(|(path, methods)| {
        methods
            .as_object()
            .unwrap()
            .keys()
            .map(move |method| format!("{} {}", method.to_uppercase(), &path["/v1/".len()..]))
    }));
}
