//! Sessions through a proxy that has no vote and no log (guarantee S-7).

mod replicas;
mod scripted;

use std::sync::Arc;
use std::time::Duration;

use bramah_client::transport::Tcp;
use bramah_client::{Client, ClientBuilder, Code, Handle, SessionEvent};
use bramah_server::{CellProxy, CellProxyConfig, TestCell};
use bramah_wire::leases::leases_client::LeasesClient;
use bramah_wire::leases::{KeepAlive, RenewRequest};
use bramah_wire::v1;
use bramah_wire::v1::bramah_client::BramahClient;
use futures_util::future::join_all;
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::discovery::cuttable::Cuttable;
use crate::principals::{guarded, token};
use crate::raw::{LIMIT, alone, alone_with, eventually, nonce, operation, set};
use crate::recipes::{in_long_time, in_time};

/// It stops when this is dropped.
pub(crate) struct Proxy {
    pub(crate) address: String,
    _stop: oneshot::Sender<()>,
}

impl Proxy {
    pub(crate) fn serving(proxy: CellProxy) -> Proxy {
        let (address, (stop, stopped)) = (proxy.address().to_string(), oneshot::channel());
        tokio::spawn(proxy.serve(async { _ = stopped.await }));
        Proxy { address, _stop: stop }
    }

    pub(crate) async fn of(addresses: Vec<String>) -> Proxy {
        Proxy::serving(CellProxy::listen(CellProxyConfig::new("127.0.0.1:0", addresses)).await.unwrap())
    }

    pub(crate) fn client(&self) -> ClientBuilder {
        Client::builder().addresses(&self.address).deadline(LIMIT)
    }
}

/// Waits until the sessions of the ephemeral files in a directory have ended.
async fn until_empty(client: &Client, directory: &str) {
    let waiting = async {
        while !client.list(directory).await.unwrap().is_empty() {
            sleep(Duration::from_millis(100)).await;
        }
    };
    in_long_time(waiting).await;
}

#[tokio::test]
async fn a_session_keeps_its_lock_and_counts_once_while_replicas_and_proxies_fail() {
    let mut cell = TestCell::start(3).await.unwrap();
    let (first, second) =
        (Proxy::of(cell.addresses()[..1].to_vec()).await, Proxy::of(cell.addresses()).await);
    // A proxy learns the members from a session.
    first.client().connect().await.unwrap().close().await;
    let client = first.client().addresses([&first.address, &second.address]).connect().await.unwrap();
    let (held, session) = (client.lock("/lock").await.unwrap(), client.session().unwrap().session);
    let mut watch = client.watch("/hits").await.unwrap();
    assert_eq!(client.counter("/hits").increment(1).await.unwrap(), 1);
    in_time(watch.next()).await.unwrap();
    cell.kill(1).await;
    assert_eq!(client.counter("/hits").increment(1).await.unwrap(), 2);
    in_time(watch.next()).await.unwrap();
    let now = eventually("it is connected", async || client.session().filter(|now| now.connected)).await;
    assert!([&first.address, &second.address].contains(&&now.address));
    let without_session = first.client().without_session().await.unwrap();
    assert_eq!(without_session.counter("/hits").increment(1).await.unwrap(), 3, "it has learned the others");
    drop(first);
    assert_eq!(client.counter("/hits").increment(1).await.unwrap(), 4);
    assert_eq!(client.session().unwrap().session, session);
    held.release().await.unwrap();
}

#[tokio::test]
async fn a_proxy_extends_leases_only_while_it_reaches_the_leader() {
    let (replica, network) = (alone().await, Cuttable::new());
    let config = CellProxyConfig::new("127.0.0.1:0", vec![replica.server.client_address().to_string()]);
    let proxy = Proxy::serving(CellProxy::listen_on(config, &Tcp, Arc::new(network.clone())).await.unwrap());
    let client = proxy.client().lease(Duration::from_secs(8)).connect().await.unwrap();
    let (session, mut events) = (client.session().unwrap().session, client.session_events());
    sleep(Duration::from_secs(10)).await;
    let _file = client.open("/go/file").create().ephemeral().parents().await.unwrap();
    assert_eq!(client.session().unwrap().session, session);
    network.cut();
    let direct = Client::builder().addresses(replica.server.client_address().to_string()).deadline(LIMIT);
    until_empty(&direct.without_session().await.unwrap(), "/go").await;
    while !matches!(in_time(events.next()).await, Some(SessionEvent::Jeopardy { .. })) {}
    network.mend();
    while !matches!(in_time(events.next()).await, Some(SessionEvent::Expired { .. })) {}
}

/// Guarantee S-9: the proxy may not have noticed yet that an address has changed hands.
#[tokio::test]
async fn a_replica_refuses_calls_that_are_meant_for_another_cell() {
    let replica = alone_with(|config| config.cell = "staging".into()).await;
    for (cell, is_refused) in [("prod", true), ("staging", false)] {
        let mut call =
            tonic::Request::new(v1::CallRequest { operation: operation(set("/f", 1)), ..Default::default() });
        call.metadata_mut().insert("bramah-cell", cell.parse().unwrap());
        let code = replica.client().await.call(call).await.err().map(|status| status.code());
        assert_eq!(code, is_refused.then_some(tonic::Code::Unavailable));
    }
    let mut config = CellProxyConfig::new("127.0.0.1:0", vec![replica.server.client_address().to_string()]);
    config.cell = Some("prod".into());
    let proxy = Proxy::serving(CellProxy::listen(config).await.unwrap());
    let mut client = BramahClient::connect(format!("http://{}", proxy.address)).await.unwrap();
    let refusal = client.status(v1::StatusRequest::default()).await.unwrap_err();
    assert_eq!(refusal.code(), tonic::Code::Unavailable, "{refusal}");
}

#[tokio::test]
async fn callers_keep_their_own_permissions() {
    let replica = guarded().await;
    let proxy = Proxy::of(vec![replica.server.client_address().to_string()]).await;
    let ann = proxy.client().token(token("ann")).connect().await.unwrap();
    assert_eq!(ann.get("/secret/a").await.unwrap().contents, "x");
    let ben = proxy.client().token(token("ben")).without_session().await.unwrap();
    for other in [ben, proxy.client().connect().await.unwrap()] {
        assert_eq!(other.get("/secret/a").await.unwrap_err().code(), Code::PermissionDenied);
    }
    assert_eq!(proxy.client().token("made up").connect().await.unwrap_err().code(), Code::Unauthenticated);
}

#[tokio::test]
async fn a_renewal_needs_the_secret_of_the_session_and_its_stream() {
    let (replica, secret) = (alone().await, nonce());
    let (stream, head) =
        replica.stream(v1::OpenSession { nonce: secret.clone(), ..Default::default() }).await;
    let session = head.opened.unwrap().session;
    let asked = [(session, nonce()), (session, secret.clone()), (session + 1, secret), (session, "".into())];
    let keep_alives: Vec<_> = asked.map(|(session, nonce)| KeepAlive { session, nonce, confirmed: 0 }).into();
    let mut client =
        LeasesClient::connect(format!("http://{}", replica.server.client_address())).await.unwrap();
    // A renewal fails if the machine is so busy that it takes most of a second.
    let mut renew = async || loop {
        match client.renew(RenewRequest { keep_alives: keep_alives.clone() }).await {
            Err(status) if status.code() == tonic::Code::Unavailable => {}
            renewed => return renewed.unwrap().into_inner().lease_ms,
        }
    };
    assert_eq!(
        in_time(renew()).await.iter().map(|lease_ms| *lease_ms >= 12_000).collect::<Vec<_>>(),
        [false, true, false, false]
    );
    drop(stream);
    in_time(async {
        while renew().await != [0; 4] {
            sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
}

/// Further sessions on the connections of `first`, each with an ephemeral file in the directory.
async fn members(first: &Client, directory: &str, count: usize) -> Vec<Handle> {
    let join = async |number: usize| {
        let client = first.another_session().await.unwrap();
        client.open(format!("{directory}/{number}")).create().ephemeral().await.unwrap()
    };
    join_all((0..count).map(join)).await
}

#[tokio::test]
async fn a_proxy_keeps_no_session_alive_whose_client_is_gone() {
    let (replica, network) = (alone().await, Cuttable::new());
    let proxy = Proxy::of(vec![replica.server.client_address().to_string()]).await;
    let staying = proxy.client().lease(Duration::from_secs(60)).connect().await.unwrap();
    staying.mkdir("/stay").await.unwrap();
    staying.mkdir("/go").await.unwrap();
    let stayed = members(&staying, "/stay", 5).await;
    let going = proxy.client().transport(Arc::new(network.clone())).lease(Duration::from_secs(5));
    let _gone = members(&going.connect().await.unwrap(), "/go", 20).await;
    network.cut();
    until_empty(&staying, "/go").await;
    for handle in &stayed {
        handle.stat().await.unwrap();
    }
}

/// Guarantee S-5.
#[tokio::test]
async fn many_sessions_on_one_connection_to_a_proxy_outlive_the_leader() {
    const SESSIONS: usize = 50;
    let mut cell = TestCell::start(3).await.unwrap();
    let proxy = Proxy::of(cell.addresses()).await;
    let first = proxy.client().lease(Duration::from_secs(60)).connect().await.unwrap();
    first.mkdir("/members").await.unwrap();
    let handles = members(&first, "/members", SESSIONS).await;
    let direct = Client::builder().addresses(cell.addresses()).deadline(LIMIT).connect().await.unwrap();
    // There is no status while the client connects again.
    let leader = eventually("one leads", async || direct.status().await.ok()?.leader).await;
    cell.kill(leader.replica).await;
    // A handle works only in the session that opened it.
    for stat in join_all(handles.iter().map(Handle::stat)).await {
        stat.unwrap();
    }
    assert_eq!(first.list("/members").await.unwrap().len(), SESSIONS);
}
