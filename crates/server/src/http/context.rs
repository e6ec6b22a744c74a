//! What all HTTP requests of a replica share.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use http::Version;
use http::request::Parts;

use super::browser::BrowserPolicy;
use super::metrics::Metrics;
use super::pacing::Pacing;
use crate::etcd::Etcd;
use crate::front::calls::Front;
use crate::metrics::Traffic;
use crate::overview::Overview;

/// The settings of a replica that concern HTTP.
pub(crate) struct HttpOptions {
    /// Maximum number of connections, with those for gRPC.
    pub(crate) max_connections: usize,
    /// Whether the port speaks TLS.
    pub(crate) tls: bool,
    /// See [`ServerOptions::http_client_rate`](crate::ServerOptions::http_client_rate).
    pub(crate) client_rate: Option<u32>,
}

/// What the handlers need.
pub(crate) struct Context {
    pub(super) front: Arc<Front>,
    pub(super) etcd: Arc<Etcd>,
    pub(super) overview: Arc<Overview>,
    pub(super) metrics: Metrics,
    pub(super) browsers: BrowserPolicy,
    pub(super) pacing: Pacing,
    /// For keep-alives and releases, which must not wait behind the other requests of their client.
    pub(super) urgent_pacing: Pacing,
    /// Whether the places for HTTP/1.1 connections are running out.
    is_crowded: Box<dyn Fn() -> bool + Send + Sync>,
    /// How many commands this replica has numbered for sessions.
    pub(super) numbered_commands: AtomicU64,
}

impl Context {
    pub(crate) fn new(
        front: Arc<Front>,
        etcd: Arc<Etcd>,
        overview: Arc<Overview>,
        traffic: Arc<Traffic>,
        is_crowded: Box<dyn Fn() -> bool + Send + Sync>,
        options: HttpOptions,
    ) -> Context {
        Context {
            etcd,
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
    pub(super) fn needs_connection(&self, head: &Parts) -> bool {
        head.version != Version::HTTP_2 && (self.is_crowded)()
    }
}
