//! Server-sent events.

use bramah_server::TestCell;
use serde_json::json;

use super::client::Api;
use crate::raw::alone;

/// Guarantee E-3: also between the events of one revision. A watch at a replica without a majority ends.
#[tokio::test]
async fn a_watch_resumes_after_any_event_at_another_replica() {
    let mut cell = TestCell::start(3).await.expect("a cell");
    let (api, other) = (Api::of_member(&cell, 1).await, Api::of_member(&cell, 2).await);
    let mut events = api.watch("/a?recursive=true", "ready").await;
    for request in ["PUT /v1/files/a/b/c", "PUT /v1/files/ab", "DELETE /v1/nodes/a?recursive=true"] {
        api.with("Idempotency-Key: k").until(request, |answer| answer["revision"].is_u64()).await;
    }
    let mut all = Vec::new();
    for event in ["created", "created", "created", "deleted", "deleted", "deleted"] {
        all.push(events.next().await);
        assert_eq!(all[all.len() - 1].data["event"], event);
    }
    for (index, last) in all.iter().enumerate() {
        let mut resumed = other
            .with(&format!("Last-Event-ID: {}", last.id))
            .watch("/a?recursive=true&after=0", "ready")
            .await;
        for expected in &all[index + 1..] {
            assert_eq!(resumed.next().await.data, expected.data);
        }
    }
    api.watch("/a?after=1000000", "gap").await;
    let mut future = api.events("/b?after=1000000").await;
    assert_eq!(future.next().await.data["went_back"], true);
    api.with("Idempotency-Key: b").until("PUT /v1/files/b", |answer| answer["revision"].is_u64()).await;
    assert_eq!(future.next().await.data["path"], "/b");
    cell.kill(2).await;
    cell.kill(3).await;
    assert_eq!(events.next().await.event, "failure");
}

/// More events than the connection can buffer. The reader then gets all of them, or is told of a gap.
#[tokio::test]
async fn a_reader_that_stops_delays_nobody_and_misses_nothing_silently() {
    let replica = alone().await;
    let api = Api::of(&replica).await;
    let path = format!("/{}", "n".repeat(250)).repeat(3);
    api.ask(&format!("POST /v1/counters{path}?by=0")).await.ok();
    let mut stalled = api.watch("/?recursive=true", "ready").await;
    let mut other = api.watch("/end?locks=true", "ready").await;
    let (mut sent, increment) = (0, |number| json!({ "increment": { "path": format!("{path}{number}") } }));
    let transaction = json!({ "then": (0..128).map(increment).collect::<Vec<_>>() }).to_string();
    while sent < 7_680 {
        api.send("POST /v1/transactions", transaction.as_bytes()).await.ok();
        sent += 128;
    }
    api.session().await.ask("POST /v1/locks/end").await.ok();
    assert_eq!(
        [&other.next().await.data["event"], &other.next().await.data["event"]],
        ["created", "acquired"]
    );
    for received in 0.. {
        match stalled.next().await {
            message if message.event == "gap" => break,
            message if message.data["path"] == "/end" => return assert!(received >= sent, "{received}"),
            _ => {}
        }
    }
}
