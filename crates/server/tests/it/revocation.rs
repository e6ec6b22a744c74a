//! An operator ends the session of another client (guarantee S-12).

use std::time::{Duration, Instant};

use bramah_wire::sessions::SessionRequest;
use bramah_wire::sessions::sessions_client::SessionsClient;
use bramah_wire::v1;
use bramah_wire::v1::failure::{Code, Reason};
use tokio::task::JoinHandle;
use tonic::transport::Endpoint;

use crate::raw::{Alone, LIMIT, acquire, alone, alone_with, nonce, three};

fn end(replica: &Alone, session: u64) -> JoinHandle<()> {
    let endpoint = Endpoint::from_shared(format!("http://{}", replica.server.client_address())).unwrap();
    tokio::spawn(async move {
        let mut sessions = SessionsClient::new(endpoint.connect().await.unwrap());
        sessions.end(SessionRequest { session, deadline_ms: 0 }).await.unwrap();
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_client_is_told_at_once_and_its_session_lasts_until_it_confirms() {
    let replicas = three().await;
    let (mut stream, session) = replicas[0].new_session().await;
    let ending = end(&replicas[1], session);
    let told = loop {
        if let Some(ended) = stream.reply().await.ended {
            break ended;
        }
    };
    assert_eq!((told.code(), told.reason()), (Code::SessionExpired, Reason::SessionRevoked));
    assert_eq!(replicas[2].stream(stream.open.clone()).await.1.ended, Some(told));

    let give_up = v1::OpenSession { give_up: true, ..stream.open.clone() };
    let (_, stranger) = replicas[2].stream(v1::OpenSession { nonce: nonce(), ..give_up.clone() }).await;
    assert_eq!(stranger.ended.unwrap().code(), Code::Unauthenticated);
    assert!(replicas[2].sessions().await.len() == 1 && !ending.is_finished());

    assert_eq!(replicas[2].stream(give_up).await.1.ended.unwrap().code(), Code::SessionExpired);
    tokio::time::timeout(LIMIT, ending).await.unwrap().unwrap();
    assert_eq!(replicas[1].sessions().await, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_is_cut_off_keeps_its_session_for_the_rest_of_its_lease() {
    let (replica, opened) = (alone().await, Instant::now());
    let open = v1::OpenSession { nonce: nonce(), lease_ms: 3_000, ..v1::OpenSession::default() };
    let session = replica.stream(open).await.1.opened.unwrap().session;
    end(&replica, session).await.unwrap();
    assert!(opened.elapsed() >= Duration::from_secs(3));
    assert_eq!(replica.sessions().await, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cell_that_cannot_revoke_yet_ends_only_a_session_without_locks() {
    let replica = alone_with(|config| config.tuning.newest_version = 5).await;
    let ((mut holder, holding), (_idle, idle)) = (replica.new_session().await, replica.new_session().await);
    let handle = holder.open(1, "/lock").await;
    holder.done(2, acquire(handle, false)).await;
    let address = replica.server.client_address().to_string();
    let refusal = bramah_client::Client::builder().end_session(&address, holding).await.unwrap_err();
    assert!(refusal.to_string().contains("needs cell version 6"), "{refusal}");
    end(&replica, idle).await.unwrap();
    assert!(replica.sessions().await.iter().any(|listed| listed.session == holding));
}
