//! The registry as the DNS server sees it, and the trait that provides it.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::net::IpAddr;
use std::sync::Arc;

use imbl::OrdMap;
use tokio::sync::watch;

/// A point-in-time view of the registry. Cloning copies a pointer. Views share their unchanged parts, so
/// comparing two takes time proportional to their differences.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct View {
    /// Grows with each change, or with several that arrive together. Its low 32 bits are the serial number of
    /// the zone (RFC 1982).
    pub revision: u64,
    /// The services by name.
    pub services: OrdMap<Arc<str>, Arc<Service>>,
}

/// A revision that no registry has.
pub(crate) const UNKNOWN: u64 = u64::MAX;

impl View {
    /// A view for the time before the registry is known. Queries are answered with SERVFAIL, so that clients
    /// ask another server.
    pub fn unknown() -> View {
        View { revision: UNKNOWN, ..View::default() }
    }
}

/// A service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Service {
    /// The instances by ID.
    pub instances: OrdMap<Arc<str>, Arc<Instance>>,
}

/// One instance of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Instance {
    /// IPv4 or IPv6 addresses, or both. Only the first 8 are served.
    pub addresses: Vec<IpAddr>,
    /// The port for SRV records.
    pub port: u16,
    /// Its share in relation to other instances.
    pub weight: u16,
    /// Each tag provides an additional name. Only the first 64 are served.
    pub tags: BTreeSet<String>,
    /// The strings `key=value` for its TXT record.
    pub metadata: BTreeMap<String, String>,
    /// Whether it is healthy. Answers for tags contain only healthy instances. So do those for the service, unless there
    /// are none: see [`NoneHealthy`](crate::NoneHealthy).
    pub healthy: bool,
}

/// Provides the registry.
pub trait Directory: Send + Sync + 'static {
    /// The registry as it is known now. The server calls this after each change, so it must be fast.
    fn view(&self) -> View;

    /// Completes when the view's revision differs from `known`, the last revision that the server saw. Never
    /// completes if the view will not change again.
    fn changed(&self, known: u64) -> impl Future<Output = ()> + Send;
}

/// The sender at the other end provides the views.
impl Directory for watch::Receiver<View> {
    fn view(&self) -> View {
        self.borrow().clone()
    }

    async fn changed(&self, known: u64) {
        let mut receiver = self.clone();
        if receiver.wait_for(|view| view.revision != known).await.is_err() {
            // The sender was dropped, so the last view is served until the end.
            std::future::pending::<()>().await;
        }
    }
}
