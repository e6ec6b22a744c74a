//! Starts everything that serves the port for clients.

use std::sync::Arc;
use std::time::Duration;

use bramah_cell::Cell;
use bramah_machine::Path;
use bramah_wire::transport::{self, Listener};
use futures_util::StreamExt;
use tokio::sync::watch;

use super::connection::ClientConnection;
use super::places::Places;
use super::services::Services;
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

/// How often an idle connection is checked, and how long the client may take to answer.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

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
    /// Whether to ask the other members for their status every second.
    pub(crate) records_history: bool,
}

/// Serves clients until `stopping` completes, and then until the calls under way are answered. The tasks that this
/// starts end with the runtime.
pub(crate) async fn serve(
    cell: Cell,
    listener: Box<dyn Listener>,
    options: ServeOptions,
    stopping: impl Future<Output = ()> + Send + 'static,
) {
    let ServeOptions { token_keys, by_certificate, sources, observer, http, records_history } = options;
    let (stop, token_keys) = (watch::Sender::new(false), Arc::new(token_keys));
    tokio::spawn(Arc::clone(&token_keys).follow());
    tokio::spawn(sources.warnings.clone().log());
    let authenticator =
        Authenticator::new(token_keys, revoked_tokens(&cell), by_certificate, sources.clock.clone());
    let front = Arc::new(Front::new(cell, authenticator, observer, sources, stop.subscribe()));
    let overview = Arc::new(Overview::new(Arc::clone(&front)));
    if records_history {
        tokio::spawn(Arc::clone(&overview).record());
    }
    let (traffic, places) = (Arc::<Traffic>::default(), Places::of(http.max_connections));
    let incoming = transport::incoming_callers(listener, Places::to_accept(http.max_connections));
    let is_crowded = Box::new({
        let places = places.clone();
        move || places.are_crowded()
    });
    let router =
        Router::new(Context::new(Arc::clone(&front), overview, Arc::clone(&traffic), is_crowded, http));
    let services = Services::new(grpc::routes(&front), router);
    let incoming = incoming.map(move |accepted| {
        accepted.map(|stream| ClientConnection::new(stream, places.clone(), Arc::clone(&traffic)))
    });
    let stopping = async move {
        stopping.await;
        // Otherwise open streams would keep the server running.
        stop.send_replace(true);
    };
    let server = tonic::transport::Server::builder()
        // Without this, a client whose host vanished would keep its connection for ever.
        .http2_keepalive_interval(Some(KEEP_ALIVE))
        .http2_keepalive_timeout(Some(KEEP_ALIVE))
        .accept_http1(true);
    if let Err(error) = server.serve_with_incoming_shutdown(services, incoming, stopping).await {
        tracing::error!(%error, "this replica has stopped serving clients");
    }
}

/// The tokens that the newest state of this replica lists as revoked.
fn revoked_tokens(cell: &Cell) -> RevokedTokens {
    let (cell, path) = (cell.clone(), Path::parse(REVOKED_TOKENS).expect("a valid name"));
    RevokedTokens::new(move || cell.view().get_contents(&path).ok().map(|file| file.contents))
}
