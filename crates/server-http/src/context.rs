//! What all HTTP requests of a replica share.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bramah_server_front::calls::Front;
use bramah_server_front::etcd::EtcdService;
use bramah_server_front::mirrors::MirrorReader;
use bramah_server_front::reports::metrics::Traffic;
use bramah_server_front::reports::overview::Overview;
use http::Version;
use http::request::Parts;

use crate::browser::BrowserPolicy;
use crate::metrics::Metrics;
use crate::pacing::Pacing;

/// The settings of a replica that concern HTTP.
#[allow(clippy::exhaustive_structs, reason = "the crate is unstable")]
pub struct HttpOptions {
    /// Maximum number of connections, with those for gRPC.
    pub max_connections: usize,
    /// Whether the port speaks TLS.
    pub tls: bool,
    /// `ServerOptions::http_client_rate`.
    pub client_rate: Option<u32>,
}

/// What the handlers need.
pub struct Context {
    pub(crate) front: Arc<Front>,
    pub(crate) etcd: Arc<dyn EtcdService>,
    pub(crate) mirrors: Arc<dyn MirrorReader>,
    pub(crate) overview: Arc<Overview>,
    pub(crate) metrics: Metrics,
    pub(crate) browsers: BrowserPolicy,
    pub(crate) pacing: Pacing,
    /// For keep-alives and releases, which must not wait behind the other requests of their client.
    pub(crate) urgent_pacing: Pacing,
    /// Whether the places for HTTP/1.1 connections are running out.
    is_crowded: Box<dyn Fn() -> bool + Send + Sync>,
    /// How many commands this replica has numbered for sessions.
    pub(crate) numbered_commands: AtomicU64,
}

impl Context {
    /// `is_crowded` tells whether the places for HTTP/1.1 connections are running out.
    pub fn new(
        front: Arc<Front>,
        etcd: Arc<dyn EtcdService>,
        mirrors: Arc<dyn MirrorReader>,
        overview: Arc<Overview>,
        traffic: Arc<Traffic>,
        is_crowded: Box<dyn Fn() -> bool + Send + Sync>,
        options: HttpOptions,
    ) -> Context {
        Context {
            etcd,
            mirrors,
            overview,
            metrics: Metrics::new(traffic, options.max_connections),
            browsers: BrowserPolicy::new(front.cell.clone(), options.tls),
            pacing: Pacing::new(options.client_rate),
            urgent_pacing: Pacing::new(options.client_rate),
            is_crowded,
            numbered_commands: AtomicU64::new(0),
            front,
        }
    }

    /// Whether other clients need the place of the connection of this request.
    pub(crate) fn needs_connection(&self, head: &Parts) -> bool {
        head.version != Version::HTTP_2 && (self.is_crowded)()
    }
}
