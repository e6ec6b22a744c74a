//! Tokens, permissions, cookies, and pages of other origins.

use serde_json::json;

use super::client::Api;
use crate::principals::{guarded, token};
use crate::raw::alone;

/// Guarantee A-2.
#[tokio::test]
async fn every_route_applies_the_permissions_of_the_caller() {
    let replica = guarded().await;
    let api = Api::of(&replica).await;
    let [ann, ben] = ["ann", "ben"].map(|name| api.with(&format!("Authorization: Bearer {}", token(name))));
    for topic in ["files", "nodes", "directories", "counters", "acls", "quotas", "watch", "elections"] {
        ben.ask(&format!("GET /v1/{topic}/secret")).await.fails(403, "permission_denied");
    }
    ann.ask("GET /v1/backup").await.fails(403, "superuser");
    ben.ask("PUT /v1/files/shared").await.fails(403, "permission_denied");
    ben.session().await.ask("POST /v1/locks/shared").await.fails(403, "permission_denied");
    assert_eq!(ben.ask("GET /v1/nodes/shared").await.ok()["may_write"], false);
    assert_eq!(ann.ask("GET /v1/nodes/shared").await.ok()["may_write"], true);

    let closed = br#"{"read":"ann","write":"ann","change_acl":"ann"}"#;
    ann.ask("POST /v1/counters/d/n").await.ok();
    ann.send("PUT /v1/services/web/a", br#"{"address":"127.0.0.1","port":1}"#).await.ok();
    for path in ["/d/n", "/services/web/a"] {
        ann.send(&format!("PUT /v1/acls{path}"), closed).await.ok();
    }
    let mut events = ben.watch("/d?recursive=true&locks=true", "ready").await;
    ann.session().await.ask("POST /v1/locks/d/n").await.ok();
    let entries = json!([{ "name": "n", "kind": "counter", "stat": null, "locked": false }]);
    assert_eq!(ben.ask("GET /v1/directories/d").await.ok()["entries"], entries);
    assert_eq!(ben.ask("GET /v1/services/web").await.ok()["instances"], json!([]));
    ann.ask("PUT /v1/files/d/open").await.ok();
    assert_eq!(events.next().await.data["path"], "/d/open");
}

#[tokio::test]
async fn a_cookie_carries_a_token_until_it_is_revoked() {
    let replica = guarded().await;
    let (api, token) = (Api::of(&replica).await, token("ann"));
    api.with("Authorization: Bearer x").ask("POST /v1/sign-in").await.fails(401, "damaged");
    let signed_in = api.with(&format!("Authorization: Bearer {token}")).ask("POST /v1/sign-in").await;
    let cookie =
        signed_in.header("set-cookie").strip_suffix("; HttpOnly; SameSite=Strict").expect("its attributes");
    let browser = api.with(&format!("Cookie: other=ü; {cookie}"));
    assert_eq!(browser.ask("GET /v1/identity").await.ok()["principal"], "ann");
    let mut events = browser.watch("/secret", "ready").await;
    browser.send("POST /v1/tokens/revoke", json!({ "token": token }).to_string().as_bytes()).await.ok();
    browser.ask("GET /v1/files/shared").await.fails(401, "revoked");
    assert_eq!(events.next().await.data["code"], "unauthenticated");
    assert!(browser.ask("POST /v1/sign-out").await.header("set-cookie").contains("Max-Age=0"));
}

#[tokio::test]
async fn a_page_of_another_origin_cannot_write_or_read() {
    let replica = alone().await;
    let api = Api::of(&replica).await;
    let page =
        |host: &str, origin: &str| api.with(&format!("Host: {host}")).with(&format!("Origin: {origin}"));
    for foreign in [
        page("127.0.0.1:1", "http://other.example"),
        page("127.0.0.1:1", "http://127.0.0.1:2"),
        page("127.0.0.1:1", "null"),
        page("rebound.example:1", "http://rebound.example:1"),
        api.with("Sec-Fetch-Site: same-site"),
    ] {
        foreign.ask("POST /v1/counters/n").await.fails(403, "page");
        assert_eq!(foreign.ask("GET /v1/status").await.header("access-control-allow-origin"), "");
    }
    assert_eq!(page("localhost:1", "http://localhost:1").ask("POST /v1/counters/n").await.ok()["value"], 1);
    page("127.0.0.1:1", "https://proxy.example")
        .with("Sec-Fetch-Site: same-origin")
        .ask("POST /v1/counters/n")
        .await
        .ok();
    let members = api.ask("GET /v1/members").await.ok();
    let member = format!("http://{}", members["members"][0]["client_address"].as_str().expect("text"));
    assert_eq!(page("a", &member).ask("GET /v1/status").await.header("access-control-allow-origin"), member);

    assert!(
        api.ask("GET /")
            .await
            .header("content-security-policy")
            .starts_with("default-src 'none'; script-src 'self';")
    );
    api.send("PUT /v1/files/a.html", b"<script>alert(1)</script>").await.ok();
    let file = api.ask("GET /v1/files/a.html").await;
    let headers =
        ["content-type", "x-content-type-options", "content-security-policy"].map(|name| file.header(name));
    assert_eq!(headers, ["application/octet-stream", "nosniff", "sandbox"]);
}
