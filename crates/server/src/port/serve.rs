//! Starts everything that serves the port for clients.

use std::sync::Arc;

use bramah_cell::Cell;
use bramah_machine::Path;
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
use crate::etcd_options::EtcdOptions;
use crate::front::authenticator::Authenticator;
use crate::front::calls::Front;
use crate::front::grpc;
use crate::front::observer::Observer;
use crate::front::status::StatusSources;
use crate::http::{Context, HttpOptions, Router};
use crate::metrics::Traffic;
use crate::overview::Overview;
use crate::revocation::{REVOKED_TOKENS, RevokedTokens};
use crate::token_keys::TokenKeys;

/// Options for serving clients.
pub(crate) struct ServeOptions {
    /// The keys that verify tokens.
    pub(crate) token_keys: TokenKeys,
    /// Whether the certificates of callers identify them.
    pub(crate) by_certificate: bool,
    pub(crate) sources: StatusSources,
    /// Who is told of requests.
    pub(crate) observer: Observer,
    pub(crate) http: HttpOptions,
    pub(crate) etcd: EtcdOptions,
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
    let ServeOptions { token_keys, by_certificate, sources, observer, http, etcd, records_history } = options;
    let (stop, token_keys) = (watch::Sender::new(false), Arc::new(token_keys));
    tokio::spawn(cell.supervise("token keys", Arc::clone(&token_keys).follow()));
    tokio::spawn(sources.warnings.clone().log());
    let authenticator =
        Authenticator::new(token_keys, revoked_tokens(&cell), by_certificate, sources.clock.clone());
    let front = Arc::new(Front::new(cell, authenticator, observer, sources, stop.subscribe()));
    let etcd = Etcd::start(Arc::clone(&front), etcd, http.tls);
    let overview = Arc::new(Overview::new(Arc::clone(&front)));
    if records_history {
        tokio::spawn(Arc::clone(&overview).record());
    }
    let (traffic, places) = (Arc::<Traffic>::default(), Places::of(http.max_connections));
    let accept =
        |listener| transport::incoming_callers(listener, Places::to_accept(http.max_connections)).boxed();
    let incoming = stream::select_all(listeners.into_iter().map(accept));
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
    let protocols = Protocols::new(Services::new(grpc::routes(&front), etcd, router));
    let (mut incoming, mut connections) = (incoming.take_until(Box::pin(stopping)), JoinSet::new());
    while let Some(accepted) = incoming.next().await {
        let Ok(stream) = accepted else { continue };
        let caller = stream.connect_info();
        let stream = ClientConnection::new(stream, places.clone(), Arc::clone(&traffic));
        connections.spawn(Arc::clone(&protocols).serve(stream, caller, stop.subscribe()));
        while connections.try_join_next().is_some() {}
    }
    drop(incoming);
    // Otherwise open streams would keep the server running.
    stop.send_replace(true);
    while connections.join_next().await.is_some() {}
}

/// The tokens that the newest state of this replica lists as revoked.
fn revoked_tokens(cell: &Cell) -> RevokedTokens {
    let (cell, path) = (cell.clone(), Path::parse(REVOKED_TOKENS).expect("a valid name"));
    RevokedTokens::new(move || cell.view().get_contents(&path).ok().map(|file| file.contents))
}
