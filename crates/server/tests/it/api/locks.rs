//! Sessions, locks and elections.

use bramah_client::Client;
use bramah_server::TestCell;
use futures_util::future::join_all;
use serde_json::json;

use super::client::Api;
use crate::raw::alone;

async fn until_waiters(api: &Api, count: u64) {
    api.until("GET /v1/locks/l", |page| page["locks"][0]["waiter_count"] == count).await;
}

/// Guarantee L-2.
#[tokio::test]
async fn long_polls_get_the_lock_in_their_order() {
    let replica = alone().await;
    let api = Api::of(&replica).await;
    let (first, second) = (api.session().await, api.session().await);
    let third = api.session_with("lease_ms=60000&client=third").await;
    let held = first.ask("POST /v1/locks/l").await.ok();
    assert_eq!(first.ask("POST /v1/locks/l").await.ok(), held);
    first.ask("POST /v1/locks/l?shared=true").await.fails(409, "lock_in_use");
    for gives_up in ["POST /v1/locks/l", "POST /v1/locks/l?wait_ms=50"] {
        third.ask(gives_up).await.fails(409, "lock_held");
        // By name, because the leader opens a session of its own after a stall.
        let page = api.ask("GET /v1/sessions").await.ok();
        let listed =
            page["sessions"].as_array().expect("sessions").iter().find(|one| one["client"] == "third");
        assert_eq!(listed.expect("it is listed")["handles"], 0);
    }
    second.ask("POST /v1/locks/l?keep_place=true").await.fails(409, "still waiting");
    let polling = tokio::spawn(third.ask("POST /v1/locks/l?wait_ms=60000"));
    until_waiters(&api, 2).await;
    let release = format!("DELETE /v1/locks/l?sequencer={}", held["sequencer"].as_str().expect("text"))
        .replace('#', "%23");
    let check = json!({ "sequencer": held["sequencer"] }).to_string();
    assert_eq!(first.ask("DELETE /v1/locks/l?sequencer=/l%23x999.1").await.ok()["released"], false);
    api.send("POST /v1/sequencers/check", check.as_bytes()).await.ok();
    assert_eq!(first.ask(&release).await.ok()["released"], true);
    api.send("POST /v1/sequencers/check", check.as_bytes()).await.fails(409, "sequencer_invalid");
    assert_eq!(second.ask("POST /v1/locks/l").await.ok()["generation"], 2);
    second.ask("DELETE /v1/session").await.ok();
    assert_eq!(polling.await.expect("no panic").ok()["generation"], 3);
    second.ask("POST /v1/locks/l").await.fails(410, "session_expired");
    second.ask("DELETE /v1/session").await.ok();
}

/// The waiter has the shorter lease, which its poll renews.
#[tokio::test]
async fn a_waiter_outlives_a_holder_that_sends_no_keep_alives() {
    let replica = alone().await;
    let api = Api::of(&replica).await;
    let holder = api.session_with("lease_ms=12000").await;
    holder.ask("POST /v1/locks/l").await.ok();
    api.session_with("lease_ms=9000").await.ask("POST /v1/locks/l?wait_ms=60000").await.ok();
    holder.ask("POST /v1/session/keep-alive").await.fails(410, "session_expired");
}

#[tokio::test]
async fn a_holder_learns_that_its_node_was_deleted() {
    let replica = alone().await;
    let api = Api::of(&replica).await;
    let holder = api.session().await;
    api.ask("PUT /v1/directories/l").await.ok();
    let held = holder.ask("POST /v1/locks/l").await.ok();
    assert_eq!(holder.ask("POST /v1/session/keep-alive").await.ok()["locks"], json!([held["sequencer"]]));
    api.until("GET /v1/locks/l", |page| page["locks"][0]["holders"][0]["for_ms"].as_u64() > Some(1_500))
        .await;
    api.ask("DELETE /v1/nodes/l").await.ok();
    assert_eq!(holder.ask("POST /v1/session/keep-alive").await.ok()["locks"], json!([]));
    assert_eq!(holder.ask("DELETE /v1/locks/l").await.ok()["released"], false);
    assert_ne!(holder.ask("POST /v1/locks/l").await.ok(), held);
}

/// Guarantee L-8.
#[tokio::test]
async fn a_lock_that_was_taken_away_passes_on_when_its_holder_releases_it() {
    let replica = alone().await;
    let api = Api::of(&replica).await;
    let (holder, next) = (api.session().await, api.session().await);
    let release = async |held: &serde_json::Value| {
        let sequencer = held["sequencer"].as_str().expect("a text").replace('#', "%23");
        holder.ask(&format!("DELETE /v1/locks/l?sequencer={sequencer}")).await.ok()["released"] == true
    };
    let earlier = holder.ask("POST /v1/locks/l").await.ok();
    assert!(release(&earlier).await);
    let held = holder.ask("POST /v1/locks/l").await.ok();
    api.ask("DELETE /v1/nodes/l").await.ok();
    assert!(!release(&earlier).await);
    next.ask("POST /v1/locks/l").await.fails(409, "lock_held");
    assert!(!release(&held).await);
    next.ask("POST /v1/locks/l").await.ok();
}

/// Each lock is requested at all replicas at once, as after retries. All must report the same grant.
#[tokio::test]
async fn one_session_locks_through_all_replicas_at_once_and_keeps_its_locks_in_a_fail_over() {
    let mut cell = TestCell::start(3).await.expect("a cell");
    let apis = join_all((1..=3).map(|replica| Api::of_member(&cell, replica))).await;
    let (holder, waiter) = (apis[0].session().await, apis[0].session().await);
    let acquire = async |client: Api, name| {
        client.until(&format!("POST /v1/locks/{name}"), |answer| answer["status"].as_u64() < Some(500)).await
    };
    let everywhere = |name| join_all(apis.iter().map(|api| acquire(holder.through(api), name)));
    for grants in join_all(('a'..='l').map(everywhere)).await {
        assert!(grants.iter().all(|grant| grant["generation"] == 1 && *grant == grants[0]), "{grants:?}");
    }
    waiter.until("POST /v1/locks/l?keep_place=true", |answer| answer["code"] == "lock_held").await;
    let leader = apis[0].leader().await;
    cell.kill(leader).await;
    let survivor = &apis[leader as usize % 3];
    until_waiters(survivor, 1).await;
    holder.through(survivor).until("DELETE /v1/locks/l", |answer| answer["released"].is_boolean()).await;
    assert_eq!(acquire(waiter.through(survivor), 'l').await["generation"], 2);
}

#[tokio::test]
async fn elections_are_those_of_the_client_library() {
    let replica = alone().await;
    let api = Api::of(&replica).await;
    let client = Client::connect(vec![api.address.to_string()]).await.expect("a session");
    assert_eq!(api.ask("GET /v1/elections/l?wait_ms=10").await.ok()["leader"], json!(null));
    let observing = tokio::spawn(api.ask("GET /v1/elections/l?wait_ms=60000"));
    let leadership = client.election("/l").campaign("rust").await.expect("it leads");
    assert_eq!(observing.await.expect("no panic").ok()["leader"]["value"], "rust");
    let candidate = api.session().await;
    api.ask("PUT /v1/directories/d").await.ok();
    candidate.ask("POST /v1/elections/d").await.fails(409, "wrong_kind");
    assert_eq!(api.ask("GET /v1/locks/d").await.ok()["locks"], json!([]));
    let campaigning = tokio::spawn(candidate.send("POST /v1/elections/l?wait_ms=60000", b"curl"));
    until_waiters(&api, 1).await;
    leadership.resign().await.expect("it resigns");
    assert_eq!(campaigning.await.expect("no panic").ok()["term"], 2);
    assert_eq!(client.election("/l").leader().await.expect("an answer").expect("a leader").value, "curl");
    let observing = tokio::spawn(api.ask("GET /v1/elections/l?term=2&wait_ms=60000"));
    candidate.ask("DELETE /v1/elections/l").await.ok();
    assert_eq!(observing.await.expect("no panic").ok()["leader"], json!(null));
}

/// Guarantee S-10.
#[tokio::test]
async fn a_wait_keeps_no_other_lock_of_a_silent_client() {
    let replica = alone().await;
    let api = Api::of(&replica).await;
    api.session().await.ask("POST /v1/locks/l").await.ok();
    let silent = api.session_with("lease_ms=6000").await;
    silent.ask("POST /v1/locks/first").await.ok();
    silent.ask("POST /v1/locks/l?wait_ms=60000").await.fails(410, "session_expired");
}

#[tokio::test]
async fn owners_exclude_each_other_and_hear_of_grants_and_losses() {
    let replica = alone().await;
    let api = Api::of(&replica).await;
    let session = api.session().await;
    let mut events = session.stream("GET /v1/session/events").await;
    assert_eq!(events.next().await.event, "ready");
    let held = session.ask("POST /v1/locks/l?owner=a").await.ok();
    session.ask("POST /v1/locks/l?owner=gone").await.fails(409, "not free");
    session.ask("POST /v1/locks/l?owner=b&keep_place=true").await.fails(409, "still waiting");
    let claims = json!([
        { "path": "/l", "owner": "a", "sequencer": held["sequencer"] },
        { "path": "/l", "owner": "b", "sequencer": null },
    ]);
    assert_eq!(session.ask("POST /v1/session/keep-alive").await.ok()["claims"], claims);
    assert_eq!(session.ask("DELETE /v1/locks/l").await.ok()["released"], false);
    for (request, event) in [("DELETE /v1/locks/l?owner=a", "granted"), ("DELETE /v1/nodes/l", "lost")] {
        if event == "lost" { &api } else { &session }.ask(request).await.ok();
        let message = events.next().await;
        assert_eq!((&*message.event, &message.data["owner"]), (event, &json!("b")));
    }
    // Only the owner that has lost the lock can confirm that.
    session.ask("DELETE /v1/locks/l?owner=a").await.ok();
    session.ask("POST /v1/locks/l?owner=c").await.fails(409, "lock_held");
    session.ask("DELETE /v1/locks/l?owner=b").await.ok();
    session.ask("POST /v1/locks/l?owner=c&wait_ms=20000").await.ok();
    session.ask("DELETE /v1/session").await.ok();
    while events.next().await.data["code"] != "session_expired" {}
}

/// Guarantee L-12.
#[tokio::test]
async fn http_and_the_libraries_share_the_permits_of_a_semaphore() {
    let replica = alone().await;
    let session = Api::of(&replica).await.session().await;
    let client = Client::builder().addresses(session.address.to_string()).connect().await.unwrap();
    let semaphore = client.semaphore("/l", 2).unwrap();
    session.ask("POST /v1/locks/l?permits=2&owner=a").await.ok();
    let permit = semaphore.acquire().await.unwrap();
    assert!(semaphore.try_acquire().await.unwrap().is_none());
    session.ask("POST /v1/locks/l?permits=2&owner=b").await.fails(409, "lock_held");
    session.ask("POST /v1/locks/l?permits=3&owner=b").await.fails(400, "with 2 permits, not 3");
    permit.release().await.unwrap();
    session.ask("POST /v1/locks/l?permits=2&owner=b").await.ok();
}

/// Guarantee S-9.
#[tokio::test]
async fn a_request_for_another_cell_is_refused_as_temporary() {
    let replica = alone().await;
    let api = Api::of(&replica).await;
    assert_eq!(api.with("Bramah-Cell: test").ask("POST /v1/sessions").await.ok()["cell"], "test");
    api.with("Bramah-Cell: prod").ask("POST /v1/sessions").await.fails(503, "not to prod");
}
