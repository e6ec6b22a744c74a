//! Scripted replicas and a proxy on a network in memory, so that tests can run with a paused clock.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bramah_server::{CellProxy, CellProxyConfig};
use bramah_wire::leader::leadership_server::{Leadership, LeadershipServer};
use bramah_wire::leader::{FollowRequest, LeaderReport};
use bramah_wire::leases::leases_server::{Leases, LeasesServer};
use bramah_wire::leases::{RenewReply, RenewRequest};
use bramah_wire::transport::{self, Listener, Timeouts, Transport};
use bramah_wire::v1;
use bramah_wire::v1::bramah_client::BramahClient;
use bramah_wire::v1::bramah_server::{Bramah, BramahServer};
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::{Channel, Server};
use tonic::{Request, Response, Status, Streaming};

use crate::raw::{Stream, Told, nonce};

pub(super) const LEASE_MS: u32 = 12_000;

type Connection = Box<dyn transport::Stream>;

#[derive(Default)]
struct Network(Mutex<HashMap<String, mpsc::UnboundedSender<Connection>>>);

struct Port(mpsc::UnboundedReceiver<Connection>);

impl Transport for Network {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Connection>> {
        let (ours, theirs) = tokio::io::duplex(1 << 20);
        assert!(self.0.lock()[address].send(Box::new(theirs)).is_ok());
        async { Ok(Box::new(ours) as Connection) }.boxed()
    }

    fn listen(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        let (sender, port) = mpsc::unbounded_channel();
        self.0.lock().insert(address.to_owned(), sender);
        async { Ok(Box::new(Port(port)) as Box<dyn Listener>) }.boxed()
    }
}

impl Listener for Port {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Connection, SocketAddr)>> {
        async { Ok((self.0.recv().await.expect("the network stays"), self.local_address()?)) }.boxed()
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        Ok(([127, 0, 0, 1], 1).into())
    }
}

/// How a replica behaves. Like older replicas, it ignores which cell a caller expects.
#[derive(Clone)]
pub(super) struct Script {
    pub(super) cell: &'static str,
    pub(super) term: u64,
    /// How long an opening or a renewal takes.
    pub(super) delay: Duration,
    pub(super) renews: bool,
    pub(super) accepts_tokens: bool,
}

#[derive(Clone)]
struct Replica {
    number: u64,
    script: watch::Receiver<Script>,
}

impl Replica {
    async fn after_delay(&self) -> Script {
        let script = self.script.borrow().clone();
        sleep(script.delay).await;
        script
    }
}

pub(super) fn ended() -> v1::Failure {
    let (code, reason) = (v1::failure::Code::SessionExpired, v1::failure::Reason::SessionRevoked);
    v1::Failure { code: code.into(), reason: reason.into(), ..Default::default() }
}

#[tonic::async_trait]
impl Bramah for Replica {
    type SessionStream = BoxStream<'static, Result<v1::SessionReply, Status>>;

    /// It answers the first request after `open` by ending the session, and knows no session to resume.
    async fn session(
        &self,
        request: Request<Streaming<v1::SessionRequest>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let script = self.after_delay().await;
        if !script.accepts_tokens {
            return Err(Status::unauthenticated("the token has expired"));
        }
        let cell = script.cell.to_owned();
        let opened = v1::Opened { session: 1, cell, replica: self.number, ..Default::default() };
        let mut requests = request.into_inner();
        let head = match requests.message().await?.and_then(|first| first.open).expect("it opens").session {
            0 => v1::SessionReply { opened: Some(opened), ..Default::default() },
            _ => v1::SessionReply { ended: Some(v1::Failure { reason: 0, ..ended() }), ..Default::default() },
        };
        let end = |_| async {
            sleep(Duration::from_millis(10)).await;
            v1::SessionReply { ended: Some(ended()), ..Default::default() }
        };
        let replies = stream::iter([head]).chain(requests.take(1).then(end));
        Ok(Response::new(replies.map(Ok).boxed()))
    }

    async fn call(&self, _: Request<v1::CallRequest>) -> Result<Response<v1::CallReply>, Status> {
        Err(Status::unimplemented("not in the script"))
    }

    async fn status(&self, _: Request<v1::StatusRequest>) -> Result<Response<v1::StatusReply>, Status> {
        Ok(Response::new(v1::StatusReply { cell: self.script.borrow().cell.into(), ..Default::default() }))
    }

    async fn change_members(
        &self,
        _: Request<v1::ChangeMembersRequest>,
    ) -> Result<Response<v1::ChangeMembersReply>, Status> {
        Err(Status::unimplemented("not in the script"))
    }
}

#[tonic::async_trait]
impl Leases for Replica {
    async fn renew(&self, request: Request<RenewRequest>) -> Result<Response<RenewReply>, Status> {
        let lease_ms = vec![LEASE_MS; request.get_ref().keep_alives.len()];
        match self.after_delay().await.renews {
            true => Ok(Response::new(RenewReply { lease_ms })),
            false => Err(Status::unavailable("no leader")),
        }
    }
}

#[tonic::async_trait]
impl Leadership for Replica {
    type FollowStream = BoxStream<'static, Result<LeaderReport, Status>>;

    /// The reports end when the address goes to another cell.
    async fn follow(&self, _: Request<FollowRequest>) -> Result<Response<Self::FollowStream>, Status> {
        let (replica, mut script) = (self.number, self.script.clone());
        let cell = script.borrow().cell;
        script.mark_changed();
        let reports = stream::unfold(script, move |mut script| async move {
            script.changed().await.ok()?;
            let now = script.borrow_and_update().clone();
            let report = LeaderReport { replica, leader: 9, term: now.term, ..Default::default() };
            (now.cell == cell).then_some((Ok(report), script))
        });
        Ok(Response::new(reports.boxed()))
    }
}

/// A proxy before the replicas 1 and 2 of the cell `prod`.
pub(super) struct Lab {
    pub(super) client: BramahClient<Channel>,
    scripts: Vec<watch::Sender<Script>>,
}

impl Lab {
    pub(super) async fn start() -> Lab {
        let network = Arc::new(Network::default());
        let (mut addresses, mut scripts) = (Vec::new(), Vec::new());
        for number in 1..=2 {
            let (sender, script) = watch::channel(Script {
                cell: "prod",
                term: 1,
                delay: Duration::ZERO,
                renews: true,
                accepts_tokens: true,
            });
            let (replica, address) = (Replica { number, script }, format!("127.0.0.1:{number}"));
            let incoming = transport::incoming(network.listen(&address).await.unwrap(), 100);
            let server = Server::builder()
                .add_service(BramahServer::new(replica.clone()))
                .add_service(LeasesServer::new(replica.clone()))
                .add_service(LeadershipServer::new(replica));
            tokio::spawn(server.serve_with_incoming(incoming));
            addresses.push(address);
            scripts.push(sender);
        }
        let config = CellProxyConfig::new("127.0.0.1:3", addresses);
        let proxy = CellProxy::listen_on(config, &*network, network.clone()).await.unwrap();
        tokio::spawn(proxy.serve(std::future::pending()));
        let channel = transport::channel(network, "127.0.0.1:3", Timeouts::default()).await.unwrap();
        sleep(Duration::from_millis(10)).await;
        Lab { client: BramahClient::new(channel), scripts }
    }

    pub(super) fn change(&self, replicas: &[u64], change: impl Fn(&mut Script)) {
        replicas.iter().for_each(|replica| self.scripts[*replica as usize - 1].send_modify(&change));
    }

    /// A stream of a client that expects this cell, and its first reply.
    pub(super) async fn try_open(&self, cell: &str) -> Result<(Stream, v1::SessionReply), Status> {
        let open = v1::OpenSession { nonce: nonce(), cell: cell.to_owned(), ..Default::default() };
        open_stream(&self.client, open).await
    }

    /// A stream, and the replica that serves it.
    pub(super) async fn open(&self) -> (Stream, u64) {
        let (stream, head) = self.try_open("").await.unwrap();
        (stream, head.opened.expect("it opens").replica)
    }
}

/// A stream and its first reply.
pub(super) async fn open_stream(
    client: &BramahClient<Channel>,
    open: v1::OpenSession,
) -> Result<(Stream, v1::SessionReply), Status> {
    let (requests, outbound) = mpsc::unbounded_channel();
    requests.send(v1::SessionRequest { open: Some(open.clone()), ..Default::default() }).unwrap();
    let replies = client.clone().session(UnboundedReceiverStream::new(outbound)).await?.into_inner();
    let mut stream = Stream { requests, replies, open, told: Told::default() };
    let head = stream.reply().await;
    Ok((stream, head))
}
