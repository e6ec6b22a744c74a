//! Keys, sessions and blocking queries at one replica.

use serde_json::json;

use super::{Answer, Api, ConsulCell};
use crate::support::{Replica, bramah, port_base};

#[test]
fn dev_serves_keys_and_transactions_and_refuses_the_rest_with_a_reason() {
    let (api, data, base) = (Api::free(), tempfile::tempdir().unwrap(), port_base().to_string());
    let _dev = Replica::spawn(
        bramah(&["dev", "--port-base", &base, "--consul-listen", &api.address, "--data"]).arg(data.path()),
    );
    api.wait_until_ready();
    assert_eq!(["one", "two"].map(|value| api.put("kv/a/b%20c/d?cas=0&flags=7", value).ok()), [true, false]);
    assert_eq!(api.get("kv/a/?keys&separator=/").ok(), json!(["a/b c/"]));
    let step = |verb, key| json!({ "KV": { "Verb": verb, "Key": key } });
    api.put("txn", json!([step("delete-tree", "a"), step("get", "a/b c/d")])).fails(409, "doesn't exist");
    let found = &api.put("txn", json!([step("get-tree", "a")])).ok()["Results"][0]["KV"];
    assert_eq!((&found["Value"], &found["Flags"]), (&json!("b25l"), &json!(7)));

    let largest = "x".repeat(512 << 10);
    api.put("kv/large", &largest).ok();
    api.put("kv/large", largest.repeat(8)).fails(413, "too large");
    assert!(api.get("kv/large?raw").body == largest);
    api.get("kv/?recurse&filter=Key==a").fails(501, "filter");
    api.get("acl/tokens").fails(501, "bramah token");
    api.get("kv/a?dc=other").fails(500, "No path to datacenter");
    api.with("Origin: http://site.example").put("kv/a", "").fails(403, "web page");
}

#[test]
fn a_query_wakes_only_for_a_change_of_its_answer() {
    let cell = ConsulCell::start(1, &[]);
    let api = &cell.apis[0];
    api.put("kv/a/old", "").ok();
    api.put("kv/a/new", "").ok();
    let names = api.watch("kv/a/?keys");
    cell.wait_for_queries(0, 1);
    api.put("kv/a/new", "changed").ok();
    let before = api.get("kv/a/?keys").index();
    api.send("DELETE", "/v1/kv/a/new", "").ok();
    let names = names.join().unwrap();
    assert!(names.ok() == json!(["a/old"]) && names.index() > before, "{names:?}");
    assert_eq!(api.get("kv/a/?keys&index=99999999").index(), names.index(), "the index of another cluster");
}

#[test]
fn waiting_queries_take_none_of_the_places_of_other_clients() {
    let cell = ConsulCell::start(1, &["--max-connections", "64"]);
    let api = &cell.apis[0];
    let target = format!("/v1/kv/a?raw&index={}", api.get("kv/a").index());
    let waiting = Vec::from_iter((0..200).map(|_| api.begin("GET", &target, "").unwrap()));
    cell.wait_for_queries(0, 200);
    api.put("kv/a", "news").ok();
    assert!(waiting.into_iter().all(|stream| Answer::read(stream).body == "news"));
    cell.wait_for_queries(0, 0);
}

#[test]
fn a_lock_is_released_when_the_check_of_its_session_expires() {
    let cell = ConsulCell::start(1, &[]);
    let api = &cell.apis[0];
    let check = |ttl| json!({ "Name": "alive", "TTL": ttl, "Status": "passing" });
    api.put("agent/check/register", check("1h")).ok();
    let (terms, other) = (json!({ "Checks": ["alive"], "LockDelay": "0s" }), api.session(""));
    let acquire = |session: &str| api.put(&format!("kv/lock?acquire={session}"), "").ok();
    assert_eq!([acquire(&api.session(&terms)), acquire(&other)], [true, false]);
    let released = api.watch("kv/lock?");
    api.put("agent/check/register", check("100ms")).ok();
    assert!(released.join().unwrap().ok()[0]["Session"].is_null());
    assert_eq!(acquire(&other), true);
    api.put("session/create", terms).fails(500, "critical state");
}
