//! Accepts the connections of clients, and passes their requests to the front ends.

use std::net::IpAddr;
use std::sync::Arc;

use bramah_wire::transport::{self, Listener};
use futures_util::{StreamExt, stream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tonic::transport::server::Connected;

use super::connection::ClientConnection;
use super::places::Places;
use super::protocols::Protocols;
use super::services::Services;
use crate::etcd::Etcd;
use crate::front::calls::Front;
use crate::front::connection::Connection;
use crate::grpc;
use crate::http::{Context, HttpOptions, Router};
use crate::metrics::Traffic;
use crate::mirrors::Mirrors;
use crate::overview::Overview;

/// What the port for clients leads to.
pub(crate) struct Port {
    pub(crate) front: Arc<Front>,
    pub(crate) etcd: Arc<Etcd>,
    pub(crate) overview: Arc<Overview>,
    pub(crate) mirrors: Arc<Mirrors>,
    pub(crate) http: HttpOptions,
    pub(crate) trusted_proxies: Vec<IpAddr>,
    /// Sets [`Front::stop`].
    pub(crate) stop: watch::Sender<bool>,
}

impl Port {
    /// Serves clients until `stopping` completes, and then until the calls under way are answered.
    pub(crate) async fn serve(self, listeners: Vec<Box<dyn Listener>>, stopping: impl Future<Output = ()>) {
        let Port { front, etcd, overview, mirrors, http, trusted_proxies, stop } = self;
        let (traffic, places) = (Arc::<Traffic>::default(), Places::of(http.max_connections));
        let accept = |(place, listener)| {
            let incoming = transport::incoming_callers(listener, Places::to_accept(http.max_connections));
            incoming.map(move |accepted| (accepted, place > 0)).boxed()
        };
        let incoming = stream::select_all(listeners.into_iter().enumerate().map(accept));
        let is_crowded = Box::new({
            let places = places.clone();
            move || places.are_crowded()
        });
        let router = Router::new(Context::new(
            Arc::clone(&front),
            Arc::clone(&etcd),
            overview,
            Arc::clone(&traffic),
            is_crowded,
            http,
        ));
        let grpc = grpc::routes(&front).add_service(grpc::MirrorService::server(mirrors));
        let protocols = Protocols::new(Services::new(grpc, etcd, router, trusted_proxies));
        let (mut incoming, mut connections) = (incoming.take_until(Box::pin(stopping)), JoinSet::new());
        while let Some((accepted, is_at_etcd_port)) = incoming.next().await {
            let Ok(stream) = accepted else { continue };
            let caller = stream.connect_info();
            let certified = front.authenticator.certified(caller.certificate.as_deref());
            let memory = front.admission.memory.share();
            let client = Connection { remote: caller.remote, certified, memory, is_at_etcd_port };
            let stream = ClientConnection::new(stream, places.clone(), Arc::clone(&traffic));
            connections.spawn(Arc::clone(&protocols).serve(stream, client));
            while connections.try_join_next().is_some() {}
        }
        drop(incoming);
        // Otherwise open streams would keep the server running.
        stop.send_replace(true);
        while connections.join_next().await.is_some() {}
    }
}
