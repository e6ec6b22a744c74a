//! The status of the whole cell, its members, backups, and the description of the API.

use bramah_server::TestCell;
use serde_json::json;

use super::client::Api;
use crate::raw::{alone, member};

#[tokio::test]
async fn the_status_shows_all_replicas_even_without_a_majority() {
    let mut cell = TestCell::start(3).await.expect("a cell");
    let api = Api::of_member(&cell, 1).await;
    api.until("GET /v1/status", |status| {
        status["replicas"][2]["figures"]["applied_index"].as_u64() > Some(0)
    })
    .await;
    cell.kill(3).await;
    api.until("GET /v1/status", |status| {
        let problem = &status["problems"][0];
        let names_links = |detail: &str| detail.contains("cannot reach replica 3 at 127.0.0.1:");
        problem["what"] == "replica 3 does not answer" && problem["detail"].as_str().is_some_and(names_links)
    })
    .await;
    cell.kill(2).await;
    api.until("GET /v1/history", |history| {
        history["samples"].as_array().and_then(|all| all.last()).is_some_and(|last| last["up"] == json!([1]))
    })
    .await;
    api.until("GET /v1/status", |status| status["health"] == "unavailable").await;
    let read = api.with("Bramah-Timeout: 100").ask("GET /v1/nodes/").await;
    assert!(matches!(read.status, 503 | 504) && read.json()["may_have_been_done"] == false, "{read:?}");
}

#[tokio::test]
async fn members_change_and_backups_contain_the_data() {
    let replica = alone().await;
    let api = Api::of(&replica).await;
    let new = member();
    let add = json!({ "add": { "replica": 2, "peer_address": new.peer_address, "client_address": new.client_address } });
    assert_eq!(
        api.send("POST /v1/members", add.to_string().as_bytes()).await.ok()["members"][1]["voter"],
        false
    );
    assert!(api.send("POST /v1/members", br#"{"remove":[2]}"#).await.ok()["members"][1].is_null());
    api.send("PUT /v1/files/a", b"in the backup").await.ok();
    assert!(String::from_utf8_lossy(&api.ask("GET /v1/backup").await.body).contains("in the backup"));
}

#[tokio::test]
async fn the_manual_lists_every_route_of_the_description() {
    let replica = alone().await;
    let api = Api::of(&replica).await;
    let (document, manual) =
        (api.ask("GET /openapi.json").await.ok(), include_str!("../../../../../docs/http.md"));
    assert_eq!(document["paths"]["/v1/files/{path}"]["put"]["parameters"][1]["in"], "query");
    assert_eq!(document["components"]["schemas"]["Counter"]["properties"]["revision"]["format"], "int64");
    for (template, operations) in document["paths"].as_object().expect("paths") {
        let row = manual.lines().find(|line| line.starts_with(&format!("| `{template}` |"))).expect(template);
        assert!(
            operations
                .as_object()
                .expect("methods")
                .keys()
                .all(|method| row.contains(&method.to_uppercase())),
            "{row}"
        );
    }
}
