//! The routes that show what was written through Consul's API.

use bramah_server::ServerOptions;
use serde_json::{Value, json};

use super::client::Api;
use crate::principals::token;
use crate::raw::{Alone, alone, alone_with_key, free_port};

const ONLY_ANN: &[u8] = br#"{"read":"ann","write":"ann","change_acl":"ann"}"#;

/// A replica, `ann` and `ben` at its client port, and `ann` at the port of Consul's API.
async fn start() -> (Alone, [Api; 3]) {
    let address = format!("127.0.0.1:{}", free_port());
    let mut options = ServerOptions::default();
    options.consul.listen = Some(address.clone());
    let replica = alone_with_key(options).await;
    let api = Api::of(&replica).await;
    let [ann, ben] = ["ann", "ben"].map(|name| api.with(&format!("Authorization: Bearer {}", token(name))));
    ann.send("PUT /v1/files/acl/ann", b"ann").await.ok();
    let mut consul = ann.clone();
    consul.address = address.parse().expect("an address");
    consul.until("GET /v1/catalog/nodes", |nodes| nodes[0].is_object()).await;
    (replica, [ann, ben, consul])
}

fn column(rows: &Value, name: &str) -> Value {
    rows.as_array().expect("a list").iter().map(|row| row[name].clone()).collect()
}

#[tokio::test]
async fn a_cell_without_the_api_has_no_keys() {
    let replica = alone().await;
    let api = Api::of(&replica).await;
    assert_eq!(api.ask("GET /v1/consul").await.ok()["opened"], false);
    assert_eq!(api.ask("GET /v1/consul/keys").await.ok(), json!({ "keys": [], "more": false }));
    api.ask("GET /v1/consul/sessions?after=1").await.fails(400, "not a session's id");
}

#[tokio::test]
async fn keys_and_sessions_come_in_pages_and_only_to_those_who_may_read_them() {
    let (_replica, [ann, ben, consul]) = start().await;
    let create =
        async || consul.send("PUT /v1/session/create", br#"{"Name":"vault"}"#).await.ok()["ID"].take();
    let mut ids = [create().await, create().await].map(|id| id.as_str().expect("an id").to_owned());
    ids.sort();
    for key in ["a/%F0%9F%94%91", "gone", &format!("lock?acquire={}", ids[0]), "secret/a"] {
        consul.send(&format!("PUT /v1/kv/{key}"), &[b'x'; 70_000]).await.ok();
    }
    consul.ask("DELETE /v1/kv/gone").await.ok();
    ann.ask("PUT /v1/directories/consul/secret").await.ok();
    for path in ["/consul/secret", "/"] {
        ann.send(&format!("PUT /v1/acls{path}"), ONLY_ANN).await.ok();
    }

    for (caller, query, expected) in [
        (&ann, "after=a/%5Cxff&limit=1", json!([["lock"], true])),
        (&ben, "after=a/%5Cxff&limit=1", json!([["lock"], false])),
        (&ann, "after=lock", json!([["secret/a"], false])),
        (&ben, "prefix=secret", json!([[], false])),
    ] {
        let page = caller.ask(&format!("GET /v1/consul/keys?{query}")).await.ok();
        assert_eq!(json!([column(&page["keys"], "key"), page["more"]]), expected, "{query}");
    }
    assert_eq!(ann.ask("GET /v1/consul/key?key=secret/a").await.ok()["truncated"], true);
    for (key, status) in [("secret/a", 403), ("secret/none", 403), ("gone", 404)] {
        ben.ask(&format!("GET /v1/consul/key?key={key}")).await.fails(status, "key");
    }
    for (caller, name, later) in [(&ann, json!("vault"), json!([ids[1]])), (&ben, json!(null), json!([]))] {
        assert_eq!(caller.ask("GET /v1/consul/key?key=lock").await.ok()["session_name"], name);
        let page = caller.ask(&format!("GET /v1/consul/sessions?after={}", ids[0])).await.ok();
        assert_eq!(column(&page["sessions"], "id"), later);
    }
}

#[tokio::test]
async fn an_instance_without_a_port_is_listed_apart_with_the_checks_that_the_caller_may_read() {
    let (_replica, [ann, ben, consul]) = start().await;
    let checks = json!([{ "Name": "disk" }, { "Name": "late", "ServiceID": "cron" }]);
    let body =
        json!({ "Node": "A b", "Address": "127.0.0.1", "Service": { "Service": "cron" }, "Checks": checks });
    consul.send("PUT /v1/catalog/register", body.to_string().as_bytes()).await.ok();
    let node = ann.ask("GET /v1/directories/services/.nodes").await.ok()["entries"][0]["name"].take();
    ann.send(&format!("PUT /v1/acls/services/.nodes/{}", node.as_str().expect("a name")), ONLY_ANN)
        .await
        .ok();
    for (caller, names) in [(&ann, json!(["disk", "late"])), (&ben, json!(["late"]))] {
        let found = caller.ask("GET /v1/services/cron").await.ok();
        assert_eq!(found["instances"], json!([]));
        assert_eq!(column(&found["hidden"][0]["failing_checks"], "name"), names);
    }
}
