//! Files, directories, counters, transactions, quotas and services.

use bramah_server::TestCell;
use futures_util::future::join_all;
use serde_json::json;

use super::client::Api;
use crate::raw::alone;

#[tokio::test]
async fn files_are_raw_bytes_with_generations_as_tags() {
    let replica = alone().await;
    let api = Api::of(&replica).await;
    let bytes: Vec<u8> = (0..=255).cycle().take(256 << 10).collect();
    let (put, get) = ("PUT /v1/files/a/gr%C3%BC%20n+", "GET /v1/files/a/gr%c3%bc%20n%2B");
    assert_eq!(api.with("If-None-Match: *").send(put, &bytes).await.ok()["created"], true);
    let file = api.ask(get).await;
    assert_eq!((&file.body[..], file.header("bramah-generation")), (&bytes[..], "1"));
    api.with("If-None-Match: *").ask(put).await.fails(412, "generation_mismatch");
    assert_eq!(api.with("If-Match: \"1\"").ask(put).await.header("bramah-generation"), "2");
    assert_eq!(
        api.with("If-Match: 1").ask(put).await.fails(412, "generation_mismatch")["current_generation"],
        2
    );
    assert_eq!(api.ask("GET /v1/directories/a").await.ok()["entries"][0]["name"], "grü n+");
    api.with("If-Match: W/\"1\"").ask(&put.replace("PUT", "DELETE")).await.fails(412, "generation_mismatch");
    api.ask("PUT /v1/files/b/c?parents=false").await.fails(404, "not_found");
    api.ask("DELETE /v1/nodes/a").await.fails(409, "not_empty");
    api.ask("DELETE /v1/nodes/a?recursive=true").await.ok();
    api.ask(get).await.fails(404, "not_found");
}

#[tokio::test]
async fn directories_have_pages_and_quotas() {
    let replica = alone().await;
    let api = Api::of(&replica).await;
    api.ask("PUT /v1/directories/d").await.ok();
    api.send("PUT /v1/quotas/d", br#"{"nodes":2}"#).await.ok();
    api.ask("PUT /v1/counters/d/a?value=9007199254740993").await.ok();
    api.ask("PUT /v1/files/d/b").await.ok();
    api.ask("PUT /v1/files/d/c").await.fails(409, "quota_exceeded");
    assert_eq!(api.ask("GET /v1/quotas/d").await.ok()["used_nodes"], 2);
    let first = api.ask("GET /v1/directories/d?limit=1").await.ok();
    assert!(first["more"] == true && first["entries"][0]["value_text"] == "9007199254740993", "{first}");
    api.ask("DELETE /v1/files/d/b").await.ok();
    let second = api.ask(&format!("GET /v1/directories/d?after=a&revision={}", first["revision"])).await.ok();
    assert!(second["more"] == false && second["entries"][0]["name"] == "b", "{second}");
}

#[tokio::test]
async fn keys_and_numbers_identify_one_write() {
    let replica = alone().await;
    let api = Api::of(&replica).await;
    let keyed = api.with("Idempotency-Key: k");
    for (counter, by) in [("a", 5), ("a", 5), ("b", -1)] {
        assert_eq!(keyed.ask(&format!("POST /v1/counters/{counter}?by={by}")).await.ok()["value"], by);
    }
    assert_eq!(api.ask("POST /v1/counters/a?ceiling=5").await.fails(409, "out_of_range")["current_value"], 5);
    let (session, increment) =
        (api.session_with("numbered=true&lease_ms=60000").await, "POST /v1/counters/n");
    for number in [1, 1, 2, 2] {
        assert_eq!(
            session.with(&format!("Bramah-Call: {number}")).ask(increment).await.ok()["value"],
            number
        );
    }
    let stale = session.with("Bramah-Call: 1").ask(increment).await.fails(409, "stale_duplicate");
    assert_eq!(stale["may_have_been_done"], true);
    session.with("Bramah-Call: 2").ask("PUT /v1/files/f").await.fails(400, "another request");
    session.with("Idempotency-Key: k").ask(increment).await.fails(400, "Bramah-Call");
    session.ask("POST /v1/locks/l").await.fails(400, "numbered");
    api.session().await.with("Bramah-Call: 1").ask(increment).await.fails(400, "numbered=true");
    let guessed = api.with(&format!("Bramah-Session: 1-{:032x}", 1)).with("Bramah-Call: 3");
    guessed.ask(increment).await.fails(401, "unauthenticated");
}

/// Guarantee S-6: each increment is sent to both survivors while the leader dies.
#[tokio::test]
async fn http_increments_count_once_through_a_fail_over() {
    let mut cell = TestCell::start(3).await.expect("a cell");
    let leader = Api::of_member(&cell, 1).await.leader().await;
    let survivors =
        join_all((1..=3).filter(|replica| *replica != leader).map(|replica| Api::of_member(&cell, replica)))
            .await;
    let api = &survivors[0];
    let session = api.session_with("numbered=true&lease_ms=60000").await.with("Bramah-Confirmed: 0");
    let count = async |replica| {
        for number in 1..=50 {
            for client in [
                api.with(&format!("Idempotency-Key: {number}")),
                session.with(&format!("Bramah-Call: {number}")),
            ] {
                client.through(replica).until("POST /v1/counters/n", |answer| answer["value"].is_i64()).await;
            }
        }
    };
    let killing = async {
        api.until("GET /v1/counters/n", |counter| counter["value"].as_i64() > Some(10)).await;
        cell.kill(leader).await;
    };
    tokio::join!(count(&survivors[0]), count(&survivors[1]), killing);
    assert_eq!(api.until("GET /v1/counters/n", |counter| counter["value"].is_i64()).await["value"], 100);
}

#[tokio::test]
async fn a_transaction_is_done_completely_or_not_at_all() {
    let replica = alone().await;
    let api = Api::of(&replica).await;
    let once = br#"{"if": [{"absent": "/a"}],
        "then": [{"set": {"path": "/a", "contents": "x"}}, {"increment": {"path": "/n", "by": 2}}],
        "else": [{"delete": {"path": "/a"}}, {"reset_counter": {"path": "/n", "value": 0, "expect": 7}}]}"#;
    let done = api.send("POST /v1/transactions", &[&b"\xef\xbb\xbf"[..], once, b"\r\n"].concat()).await.ok();
    assert!(done["held"] == true && done["results"][1]["value"] == 2, "{done}");
    assert_eq!(api.send("POST /v1/transactions", once).await.fails(409, "value_mismatch")["part"], 1);
    assert_eq!(api.ask("GET /v1/files/a").await.body, "x");
}

#[tokio::test]
async fn instances_are_permanent_or_end_with_their_session() {
    let replica = alone().await;
    let api = Api::of(&replica).await;
    let (session, instance) = (api.session().await, br#"{"address":"127.0.0.1","port":80,"tags":["a"]}"#);
    api.send("PUT /v1/services/web/fixed", instance).await.ok();
    session.send("PUT /v1/services/web/fixed", instance).await.fails(409, "already_exists");
    api.session().await.send("PUT /v1/services/web/own", instance).await.ok();
    session.send("PUT /v1/services/web/own", instance).await.ok();
    api.send("PUT /v1/services/web/own", instance).await.fails(409, "belongs to a session");
    session
        .send("PUT /v1/services/web/own", br#"{"address":"127.0.0.1","port":81,"health":"critical"}"#)
        .await
        .ok();
    let services = api.ask("GET /v1/services").await.ok();
    assert_eq!(services["services"], json!([{ "name": "web", "passing": 1, "warning": 0, "critical": 1 }]));
    for (query, count) in [("", 2), ("healthy=true", 1), ("tag=a", 1), ("zone=z", 0)] {
        let found = api.ask(&format!("GET /v1/services/web?{query}")).await.ok();
        assert_eq!(found["instances"].as_array().map(Vec::len), Some(count), "{query}");
    }
    session.ask("DELETE /v1/services/web/own").await.ok();
    api.ask("GET /v1/files/services/web/own").await.fails(404, "not_found");
    session.send("PUT /v1/services/web/own", instance).await.ok();
    session.ask("DELETE /v1/session").await.ok();
    api.ask("DELETE /v1/services/web/fixed").await.ok();
    assert_eq!(api.ask("GET /v1/services/web").await.ok()["instances"], json!([]));
}

#[tokio::test]
async fn writes_that_arrive_together_get_their_own_answers() {
    let replica = alone().await;
    let api = Api::of(&replica).await;
    let answers = join_all((0..20).map(|by| api.ask(&format!("POST /v1/counters/{by}?by={by}")))).await;
    answers.iter().enumerate().for_each(|(by, answer)| assert_eq!(answer.ok()["value"], by));
}
