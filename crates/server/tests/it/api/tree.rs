//! A directory with everything below it.

use serde_json::{Value, json};

use super::client::Api;
use crate::principals::{guarded, token};

fn paths(tree: &Value) -> Vec<&str> {
    tree["nodes"].as_array().expect("nodes").iter().filter_map(|node| node["path"].as_str()).collect()
}

#[tokio::test]
async fn a_tree_ends_at_its_depth_its_size_and_what_the_caller_may_read() {
    let replica = guarded().await;
    let api = Api::of(&replica).await;
    let ann = api.with(&format!("Authorization: Bearer {}", token("ann")));
    for file in ["a/b/c", "closed/d", "e"] {
        ann.ask(&format!("PUT /v1/files/top/{file}")).await.ok();
    }
    ann.send("PUT /v1/acls/top/closed", br#"{"read":"ann","write":"ann","change_acl":"ann"}"#).await.ok();
    let tree = api.ask("GET /v1/tree/top").await.ok();
    assert_eq!(paths(&tree), ["/top/a", "/top/a/b", "/top/a/b/c", "/top/closed", "/top/e"]);
    let tree = ann.ask("GET /v1/tree/top?depth=2").await.ok();
    assert_eq!(paths(&tree), ["/top/a", "/top/a/b", "/top/closed", "/top/closed/d", "/top/e"]);
    assert_eq!(json!([tree["nodes"][4]["kind"], tree["more"]]), json!(["file", false]));
    api.ask("GET /v1/tree/top/closed").await.fails(403, "permission_denied");

    for directory in 0..10 {
        let set = |file| json!({ "set": { "path": format!("/large/{directory}/{file}"), "contents": "" } });
        let transaction = json!({ "then": Vec::from_iter((0..100).map(set)) });
        ann.send("POST /v1/transactions", transaction.to_string().as_bytes()).await.ok();
    }
    let tree = ann.ask("GET /v1/tree/large").await.ok();
    assert_eq!((paths(&tree).len(), &tree["more"]), (1_000, &json!(true)));
}
