//! Sessions through a proxy that has no vote and no log (guarantee S-7).

use std::sync::Arc;
use std::time::Duration;

use bramah_client::transport::Tcp;
use bramah_client::{Client, ClientBuilder, Code, SessionEvent};
use bramah_server::{CellProxy, CellProxyConfig, TestCell};
use bramah_wire::leases::leases_client::LeasesClient;
use bramah_wire::leases::{KeepAlive, RenewRequest};
use bramah_wire::v1;
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::discovery::cuttable::Cuttable;
use crate::principals::{guarded, token};
use crate::raw::{LIMIT, alone, nonce};
use crate::recipes::in_time;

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

    async fn of(addresses: Vec<String>) -> Proxy {
        Proxy::serving(CellProxy::listen(CellProxyConfig::new("127.0.0.1:0", addresses)).await.unwrap())
    }

    pub(crate) fn client(&self) -> ClientBuilder {
        Client::builder().addresses(&self.address).deadline(LIMIT)
    }
}

#[tokio::test]
async fn a_session_keeps_its_lock_and_counts_once_while_replicas_and_proxies_fail() {
    let mut cell = TestCell::start(3).await.unwrap();
    let (first, second) =
        (Proxy::of(cell.addresses()[..1].to_vec()).await, Proxy::of(cell.addresses()).await);
    let client = first.client().addresses([&first.address, &second.address]).connect().await.unwrap();
    let (held, session) = (client.lock("/lock").await.unwrap(), client.session().unwrap().session);
    let mut watch = client.watch("/hits").await.unwrap();
    assert_eq!(client.counter("/hits").increment(1).await.unwrap(), 1);
    in_time(watch.next()).await.unwrap();
    cell.kill(1).await;
    assert_eq!(client.counter("/hits").increment(1).await.unwrap(), 2);
    in_time(watch.next()).await.unwrap();
    assert!([&first.address, &second.address].contains(&&client.session().unwrap().address));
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
    let client = proxy.client().lease(Duration::from_secs(4)).connect().await.unwrap();
    let (session, mut events) = (client.session().unwrap().session, client.session_events());
    sleep(Duration::from_secs(6)).await;
    client.set("/a", "").await.unwrap();
    assert_eq!(client.session().unwrap().session, session);
    network.cut();
    while !matches!(in_time(events.next()).await, Some(SessionEvent::Jeopardy { .. })) {}
    in_time(async {
        while replica.server.status().sessions > 0 {
            sleep(Duration::from_millis(100)).await;
        }
    })
    .await;
    network.mend();
    while !matches!(in_time(events.next()).await, Some(SessionEvent::Expired { .. })) {}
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
    let reply =
        in_time(client.renew(RenewRequest { keep_alives: keep_alives.clone() })).await.unwrap().into_inner();
    assert_eq!(
        reply.lease_ms.iter().map(|lease_ms| *lease_ms >= 12_000).collect::<Vec<_>>(),
        [false, true, false, false]
    );
    drop(stream);
    let request = RenewRequest { keep_alives };
    in_time(async {
        while client.renew(request.clone()).await.unwrap().into_inner().lease_ms != [0; 4] {
            sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
}
