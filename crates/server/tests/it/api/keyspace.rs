//! The routes and the metrics that show the keyspace.

use base64::prelude::{BASE64_STANDARD, Engine};
use bramah_server::ServerOptions;
use serde_json::{Value, json};

use super::client::Api;
use crate::principals::{guarded, token};
use crate::raw::{alone, alone_with_options, eventually};

/// A new cell refuses writes until it has the version for them, which may take longer than one call.
async fn gateway(api: &Api, call: &str, request: Value) {
    let ask = async || {
        let answer = api.send(&format!("POST /v3/{call}"), request.to_string().as_bytes()).await;
        (!answer.json()["message"].to_string().contains("has no keyspace")).then_some(answer)
    };
    eventually("the cell has a keyspace", ask).await.ok();
}

async fn put(api: &Api, key: &[u8], value: &[u8], lease: i64) {
    let [key, value] = [key, value].map(|bytes| BASE64_STANDARD.encode(bytes));
    gateway(api, "kv/put", json!({ "key": key, "value": value, "lease": lease })).await;
}

#[tokio::test]
async fn the_quota_of_an_embedded_replica_follows_from_the_memory_of_its_machine() {
    let (replica, limit) = (alone().await, ServerOptions::default().memory_limit.expect("Linux tells it"));
    let api = Api::of(&replica).await;
    let quota = async || {
        let metrics = String::from_utf8_lossy(&api.ask("GET /metrics").await.body).into_owned();
        let quota = metrics.lines().find_map(|line| line.strip_prefix("bramah_keyspace_quota_bytes "))?;
        quota.parse::<u64>().ok().filter(|quota| *quota != 2 << 30)
    };
    assert!(eventually("the cell has a capacity", quota).await < limit);
}

#[tokio::test]
async fn keys_are_listed_by_prefix_and_read_with_their_history() {
    let mut options = ServerOptions::default();
    options.memory_limit = None;
    let replica = alone_with_options(options).await;
    let api = Api::of(&replica).await;
    gateway(&api, "lease/grant", json!({ "ID": 26, "TTL": 600 })).await;
    for value in ["one", "two", "three"] {
        put(&api, b"/a", value.as_bytes(), 0).await;
    }
    put(&api, b"/a\0\xff", b"\x1b\n", 26).await;
    put(&api, b"/b", &[b'x'; 70_000], 0).await;
    gateway(&api, "kv/compaction", json!({ "revision": 3 })).await;

    let figures = api.ask("GET /v1/keyspace").await.ok();
    assert_eq!(
        json!(["revision", "compacted", "keys", "leases"].map(|name| &figures[name])),
        json!([6, 3, 3, 1])
    );
    for (query, key, more) in [
        ("limit=1", "/a", true),
        ("prefix=/a&after=/a", r"/a\x00\xff", false),
        ("after=/a%5Cx00%5Cxff", "/b", false),
    ] {
        let page = api.ask(&format!("GET /v1/keyspace/keys?{query}")).await.ok();
        assert_eq!(json!([page["keys"][0]["key"], page["keys"][1], page["more"]]), json!([key, null, more]));
    }
    assert_eq!(api.ask("GET /v1/keyspace/keys?prefix=/a&after=/z").await.ok()["keys"], json!([]));

    let read = |query: &str| api.ask(&format!("GET /v1/keyspace/key?key={query}"));
    let versions = read("/a").await.ok()["versions"].clone();
    assert_eq!(json!([0, 1, 2].map(|index| &versions[index]["mod_revision"])), json!([4, 3, null]));
    assert_eq!(read("/a&revision=3").await.ok()["value"], "two");
    let leased = read("/a%5Cx00%5Cxff").await.ok();
    let facts = ["value", "lease", "lease_ttl"].map(|name| &leased[name]);
    assert_eq!(json!(facts), json!(["\\x1b\n", "000000000000001a", 600]));
    assert_eq!(read("/b").await.ok()["truncated"], true);
    read("/a&revision=2").await.fails(410, "compacted");
    read("/a&revision=7").await.fails(400, "not reached");
    read("/c").await.fails(404, "does not exist");

    let metrics = String::from_utf8_lossy(&api.ask("GET /metrics").await.body).into_owned();
    for sample in ["revision 6", "compacted_revision 3", "keys 3", "leases 1", "quota_bytes 2147483648"] {
        assert!(metrics.contains(&format!("\nbramah_keyspace_{sample}\n")), "{sample} is not in {metrics}");
    }
}

#[tokio::test]
async fn keys_are_shown_only_to_those_who_may_read_them() {
    let replica = guarded().await;
    let api = Api::of(&replica).await;
    let [ann, ben] = ["ann", "ben"].map(|name| api.with(&format!("Authorization: Bearer {}", token(name))));
    ann.send("PUT /v1/files/acl/etcd", b"ann").await.ok();
    put(&ann, b"a1", b"", 0).await;
    for route in ["", "/keys", "/key?key=a1"] {
        ann.ask(&format!("GET /v1/keyspace{route}")).await.ok();
        ben.ask(&format!("GET /v1/keyspace{route}")).await.fails(403, "permission_denied");
    }

    gateway(&ann, "auth/role/add", json!({ "name": "a" })).await;
    gateway(&ann, "auth/role/grant", json!({ "name": "a", "perm": { "key": "YQ==", "range_end": "Yg==" } }))
        .await;
    for (user, role) in [("root", "root"), ("ben", "a")] {
        gateway(&ann, "auth/user/add", json!({ "name": user, "options": { "no_password": true } })).await;
        gateway(&ann, "auth/user/grant", json!({ "user": user, "role": role })).await;
    }
    gateway(&ann, "auth/enable", json!({})).await;
    assert_eq!(ben.ask("GET /v1/keyspace/keys?prefix=a").await.ok()["keys"][0]["key"], "a1");
    for (caller, route) in
        [(&ben, "keys"), (&ben, "key?key=b"), (&ann, "key?key=a1"), (&api, "keys?prefix=a")]
    {
        caller.ask(&format!("GET /v1/keyspace/{route}")).await.fails(403, "permission_denied");
    }
}
