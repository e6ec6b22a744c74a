//! What a client can do safely in one request: tags, fenced writes, ephemeral files and directories with contents.

use serde_json::json;

use super::client::Api;
use crate::raw::{Alone, alone, eventually};

/// A replica whose cell checks the conditions of writes.
async fn newest() -> (Alone, Api) {
    let replica = alone().await;
    let is_newest = || Some(replica.server.status()).filter(|status| status.version == status.newest_version);
    eventually("the version is raised", async || is_newest()).await;
    let api = Api::of(&replica).await;
    (replica, api)
}

#[tokio::test]
async fn the_tag_of_a_deleted_file_matches_no_later_one() {
    let (_replica, api) = newest().await;
    let matching = |tag: &str| api.with(&format!("If-Match: {tag}"));
    let old = api.ask("PUT /v1/files/f").await;
    assert_eq!(old.header("etag"), api.ask("GET /v1/files/f").await.header("etag"));
    api.ask("DELETE /v1/files/f?recursive=True").await.ok();
    let new = api.ask("PUT /v1/files/f?parents=1").await;
    assert_eq!(new.header("bramah-generation"), old.header("bramah-generation"));
    for request in ["PUT /v1/files/f", "DELETE /v1/files/f"] {
        matching(old.header("etag")).ask(request).await.fails(412, "generation_mismatch");
    }
    let written = matching(new.header("etag")).ask("PUT /v1/files/f").await;
    matching(written.header("bramah-generation")).ask("DELETE /v1/files/f").await.ok();
}

#[tokio::test]
async fn a_fenced_write_is_done_only_while_its_lock_is_held() {
    let (_replica, api) = newest().await;
    let holder = api.session().await;
    let held = holder.ask("POST /v1/locks/l").await.ok();
    let fenced = api.with(&format!("Bramah-Sequencer: {}", held["sequencer"].as_str().unwrap()));
    fenced.send("PUT /v1/files/f", b"first").await.ok();
    fenced.with("If-None-Match: *").ask("PUT /v1/files/f").await.fails(412, "generation_mismatch");
    assert_eq!(fenced.ask("POST /v1/counters/n").await.ok()["value"], 1);
    fenced.send("PUT /v1/quotas/", b"{}").await.fails(400, "Bramah-Sequencer");
    holder.ask("DELETE /v1/locks/l").await.ok();
    for request in ["PUT /v1/files/f", "DELETE /v1/files/f", "POST /v1/counters/n"] {
        fenced.ask(request).await.fails(409, "sequencer_invalid");
    }
    assert_eq!(api.ask("GET /v1/files/f").await.body, "first");
}

#[tokio::test]
async fn an_operator_sees_what_a_session_holds_and_ends_it() {
    let (_replica, api) = newest().await;
    let stuck = api.session().await;
    assert_eq!(stuck.send("PUT /v1/files/d/mine?ephemeral=true", b"text").await.ok()["created"], true);
    api.session().await.ask("PUT /v1/files/d/mine?ephemeral=true").await.fails(409, "already_exists");
    api.send("PUT /v1/files/d/raw", b"\xff").await.ok();
    let listed = api.ask("GET /v1/directories/d?contents=true").await.ok();
    assert_eq!(
        json!([listed["entries"][0]["contents"], listed["entries"][1]["contents_base64"]]),
        json!(["text", "/w=="])
    );

    stuck.ask("POST /v1/locks/l").await.ok();
    let session = format!(
        "/v1/sessions/{}",
        api.ask("GET /v1/locks/l").await.ok()["locks"][0]["holders"][0]["session"]
    );
    let shown = api.ask(&format!("GET {session}")).await.ok();
    assert_eq!(json!([shown["handles"][0]["path"], shown["handles"][1]["ephemeral"]]), json!(["/l", true]));
    assert!(shown["address"].as_str().unwrap().starts_with("127.0.0.1:"));
    let ending = tokio::spawn(api.ask(&format!("DELETE {session}")));
    let refusal = async || Some(stuck.ask("POST /v1/session/keep-alive").await).filter(|it| it.status != 200);
    crate::raw::eventually("it is revoked", refusal).await.fails(410, "session_expired");
    api.ask("GET /v1/files/d/mine").await.ok();
    assert_eq!(api.ask(&format!("GET {session}")).await.ok()["revoked"], true);
    stuck.ask("DELETE /v1/session").await.ok();
    ending.await.unwrap().ok();
    api.ask("GET /v1/files/d/mine").await.fails(404, "not_found");
}

#[tokio::test]
async fn a_retried_long_poll_keeps_its_place_when_its_first_copy_ends() {
    let (_replica, api) = newest().await;
    let (holder, waiter) = (api.session().await, api.session().await);
    holder.ask("POST /v1/locks/l").await.ok();
    let first = tokio::spawn(waiter.ask("POST /v1/locks/l?wait_ms=10000"));
    api.until("GET /v1/locks/l", |page| page["locks"][0]["waiters"][0]["for_ms"].as_u64() > Some(500)).await;
    let retry = tokio::spawn(waiter.ask("POST /v1/locks/l?wait_ms=60000"));
    let second = api.session().await;
    second.ask("POST /v1/locks/l?keep_place=true").await.fails(409, "still waiting");
    first.await.unwrap().fails(409, "still waiting");
    holder.ask("DELETE /v1/locks/l").await.ok();
    assert_eq!(retry.await.unwrap().ok()["generation"], 2);
}

#[tokio::test]
async fn prometheus_gets_the_instances_and_a_check_that_nobody_runs_is_refused() {
    let (_replica, api) = newest().await;
    let checked =
        br#"{"address":"::1","port":80,"tags":["a"],"metadata":{"k-8":"v"},"check":{"kind":"tcp"}}"#;
    api.session().await.send("PUT /v1/services/web/one", checked).await.fails(400, "`check` is not run");
    let once = api.with("Idempotency-Key: 1");
    once.send("PUT /v1/services/web/one", checked).await.ok();
    let targets = api.ask("GET /v1/prometheus/targets?tag=a").await.ok();
    assert_eq!(targets[0]["targets"], json!(["[::1]:80"]));
    let label = |name: &str| &targets[0]["labels"][format!("__meta_bramah_{name}")];
    assert_eq!(json!(["service", "tags", "metadata_k_8"].map(label)), json!(["web", ",a,", "v"]));
    api.ask("DELETE /v1/services/web/one").await.ok();
    once.send("PUT /v1/services/web/one", checked).await.ok();
    assert_eq!(
        api.ask("GET /v1/prometheus/targets?service=web").await.ok(),
        json!([]),
        "a late copy does nothing"
    );
}
