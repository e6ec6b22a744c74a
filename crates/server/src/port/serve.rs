//! Starts everything that serves the port for clients.

use std::net::IpAddr;
use std::sync::Arc;

use bramah_cell::Cell;
use bramah_wire::transport::{self, Listener};
use futures_util::{StreamExt, stream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tonic::transport::server::Connected;

use super::connection::ClientConnection;
use super::places::Places;
use super::protocols::Protocols;
use super::services::Services;
use crate::admission::Admission;
use crate::etcd::Etcd;
use crate::front::calls::Front;
use crate::front::connection::Connection;
use crate::front::observer::Observer;
use crate::front::status::StatusSources;
use crate::grpc;
use crate::http::{Context, HttpOptions, Router};
use crate::identity::authenticator::{Authenticator, Policy};
use crate::metrics::Traffic;
use crate::mirrors::{Dialer, Mirrors};
use crate::options::EtcdOptions;
use crate::overview::Overview;

/// Options for serving clients.
pub(crate) struct ServeOptions {
    pub(crate) identity: Policy,
    pub(crate) admission: Admission,
    pub(crate) trusted_proxies: Vec<IpAddr>,
    pub(crate) sources: StatusSources,
    /// Who is told of requests.
    pub(crate) observer: Observer,
    pub(crate) http: HttpOptions,
    pub(crate) etcd: EtcdOptions,
    pub(crate) dialer: Dialer,
    /// Whether to ask the other members for their status every second.
    pub(crate) records_history: bool,
}

/// Serves clients until `stopping` completes, and then until the calls under way are answered. The tasks that this
/// starts end with the runtime.
pub(crate) async fn serve(
    cell: Cell,
    listeners: Vec<Box<dyn Listener>>,
    options: ServeOptions,
    stopping: impl Future<Output = ()> + Send + 'static,
) {
    let ServeOptions {
        identity,
        admission,
        trusted_proxies,
        mut sources,
        observer,
        http,
        etcd,
        dialer,
        records_history,
    } = options;
    let stop = watch::Sender::new(false);
    tokio::spawn(cell.supervise("token keys", Arc::clone(&identity.keys).follow()));
    tokio::spawn(cell.supervise("warnings", sources.warnings.clone().log()));
    let room = sources.warnings.room.clone().watch(cell.clone(), Arc::clone(&admission.memory));
    tokio::spawn(cell.supervise("memory and quota", room));
    sources.etcd_port =
        listeners.get(1).and_then(|it| it.local_address().ok()).map_or(0, |address| address.port());
    let (reading, clock) = (cell.clone(), sources.clock.clone());
    let authenticator = Authenticator::new(identity, move |look| reading.read(look), clock);
    let front = Arc::new(Front::new(cell, authenticator, admission, observer, sources, stop.subscribe()));
    let following = Arc::clone(&front);
    tokio::spawn(
        front
            .cell
            .supervise("revocations", async move { following.authenticator.follow_revocations().await }),
    );
    let overview = Arc::new(Overview::new(Arc::clone(&front)));
    let etcd = Etcd::start(Arc::clone(&front), Arc::clone(&overview), etcd, http.tls);
    if records_history {
        tokio::spawn(Arc::clone(&overview).record());
    }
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
    let mirrors = grpc::MirrorService::server(Mirrors::start(Arc::clone(&front), dialer));
    let protocols = Protocols::new(
        Services::new(grpc::routes(&front).add_service(mirrors), etcd, router, trusted_proxies),
        Arc::clone(&front),
    );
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
