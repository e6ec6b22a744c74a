//! Service discovery: registers instances, and finds, follows, checks and calls them by service name
//! (guarantees R-1 to R-4, F-1).
//!
//! Each instance is a file, `/services/<service>/<id>`, that contains an [`Instance`]. If a process registers
//! itself, the file is ephemeral and ends with that process's session. If an operator registers the instance,
//! the file is permanent.
//!
//! ```no_run
//! # async fn example(client: bramah_client::Client) -> Result<(), Box<dyn std::error::Error>> {
//! use bramah_client::discovery::Instance;
//!
//! let registry = client.registry();
//! let here = registry.register("web", "web-1", Instance::new("10.0.0.7", 8080)).await?;
//!
//! let follower = registry.follow("web").await?;
//! for registered in follower.snapshot().instances("web") {
//!     println!("{} is at {}", registered.id, registered.instance.authority());
//! }
//! here.deregister().await;
//! # Ok(())
//! # }
//! ```
//!
//! * [`Registry::lookup`] reads the instances once. [`Registry::watch`] reports all instances and then the
//!   changes, and can be resumed. [`Registry::follow`] keeps an up-to-date [`Snapshot`], for callers that do
//!   not need the individual changes.
//! * [`Balanced`] is a `tower` service that sends each call to an instance of a service. [`GrpcChannel`] does the
//!   same as a channel for tonic's generated clients.
//! * [`Registration::run_checks`] and [`Registry::check_all`] check the health of instances.

// Each module uses only those above it.
mod registered;
mod scan;
mod snapshot;
mod watching;

mod follow;

mod health;
mod probe;

mod checker;
mod registration;

mod calls;

use std::sync::Arc;

pub use bramah_balance as balance;
pub use bramah_wire::grpc_health;
pub use bramah_wire::registry::{
    CHECK_HOST, CHECK_PORT, CHECK_TLS, Check, Health, Instance, Invalid, Probe, ROOT, instance_path, is_id,
    is_name, service_path, valid_id, valid_name, valid_tag,
};
pub use calls::balanced::{Balanced, CallSettings};
pub use calls::call_error::CallError;
pub use calls::connector::{BoxError, Connector, InFlight, Verdict};
pub use calls::grpc::{
    GrpcChannel, GrpcConnection, GrpcConnector, GrpcError, GrpcRequest, KEY_HEADER, Repeatable,
};
#[cfg(feature = "http")]
pub use calls::http_answer::HttpBody;
#[cfg(feature = "http")]
pub use calls::http_channel::{HttpChannel, HttpConnection, HttpConnector, HttpError, HttpRequest};
pub use calls::http2_error::is_unprocessed;
pub use checker::is_same_check;
pub use follow::Follower;
pub use health::HealthState;
pub use probe::{Observed, probe};
pub use registered::Registered;
pub use registration::{Registration, RegistrationState};
pub use snapshot::{Change, Instances, InvalidFiles, Snapshot, Update};
pub use watching::{Reads, ServiceWatch};

use bramah_wire::registry::{drained_path, vouching_path};

use self::scan::Scope;
use crate::api::client::Client;
use crate::api::files::Written;
use crate::error::Error;

/// How often [`Registry::put`] tries again because others have written the instance meanwhile.
const MOST_CONFLICTS: usize = 8;

/// The registry of services in a client's cell, created by [`Client::registry`].
#[derive(Clone, Debug)]
pub struct Registry {
    client: Client,
}

impl Client {
    /// The registry of services in this cell.
    #[must_use]
    pub fn registry(&self) -> Registry {
        Registry { client: self.clone() }
    }
}

impl Registry {
    /// Registers an instance for the lifetime of this client's session (guarantee R-2). If the session
    /// expires, the client registers the instance again in the next one; see [`Registration::state`].
    ///
    /// The registration replaces an earlier one with the same ID, so a restarted process need not wait for
    /// its predecessor's session to expire.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if a name or the instance is not valid; [`Error::AlreadyExists`] if an
    /// operator has registered this ID permanently; the errors of [`Client::open`].
    pub async fn register(&self, service: &str, id: &str, instance: Instance) -> Result<Registration, Error> {
        let registering = Registration::begin(self.client.clone(), instance_path(service, id)?, instance);
        self.client.runtime().run(registering).await
    }

    /// Registers an instance permanently, without a session. It stays until somebody deregisters it.
    ///
    /// # Errors
    /// [`Error::AlreadyExists`] if a process has registered itself with this ID, because the file would end
    /// with its session; the errors of [`Client::set`].
    pub async fn put(&self, service: &str, id: &str, instance: &Instance) -> Result<Written, Error> {
        let path = instance_path(service, id)?;
        let contents = bytes::Bytes::from(instance.encode()?);
        let mut conflicts = 0;
        loop {
            let there = match self.client.stat(&*path).await {
                Ok(stat) if stat.ephemeral => {
                    let message = format!(
                        "{path} was registered by a process, and is removed with its session: deregister it first, or use another id"
                    );
                    return Err(Error::AlreadyExists { message });
                }
                Ok(stat) => stat.content_generation,
                Err(Error::NotFound { .. }) => 0,
                Err(error) => return Err(error),
            };
            match self.client.set(&*path, contents.clone()).if_generation(there).parents().await {
                Err(Error::GenerationMismatch { .. }) if conflicts < MOST_CONFLICTS => conflicts += 1,
                put => return put,
            }
        }
    }

    /// Removes an instance, no matter who registered it. A process that registered itself does not register
    /// again. Returns whether there was such an instance.
    ///
    /// # Errors
    /// The errors of [`Client::delete`].
    pub async fn deregister(&self, service: &str, id: &str) -> Result<bool, Error> {
        let existed = self.delete(instance_path(service, id)?).await?;
        self.undrain(service, id).await.map(|_| existed)
    }

    /// Makes all readers take the instance's weight for 0, so that it gets no new calls (guarantee R-5). This leaves its own file
    /// alone, and lasts through restarts of its process, until [`Registry::undrain`] or [`Registry::deregister`].
    ///
    /// # Errors
    /// [`Error::NotFound`] if there is no such instance; the errors of [`Client::set`].
    pub async fn drain(&self, service: &str, id: &str) -> Result<(), Error> {
        self.client.stat(instance_path(service, id)?).await?;
        let marker = drained_path(service, id)?;
        match self.client.set(&*marker, "").await {
            // A full cell has a reserve for nodes that handles create.
            Err(Error::QuotaExceeded { .. }) if self.client.session().is_some() => {
                self.client.open(marker).create().await.map(drop)
            }
            written => written.map(drop),
        }
    }

    /// Gives an instance its own weight again. Returns whether it was drained.
    ///
    /// # Errors
    /// The errors of [`Client::delete`].
    pub async fn undrain(&self, service: &str, id: &str) -> Result<bool, Error> {
        self.delete(drained_path(service, id)?).await
    }

    async fn delete(&self, path: String) -> Result<bool, Error> {
        match self.client.delete(path).await {
            Ok(_) => Ok(true),
            Err(Error::NotFound { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// The names of all services, including those without instances.
    ///
    /// # Errors
    /// The errors of [`Client::list`].
    pub async fn services(&self) -> Result<Vec<String>, Error> {
        let (entries, _) = scan::list(&self.client, ROOT).await?;
        Ok(entries.into_iter().map(|entry| entry.name).filter(|name| is_name(name)).collect())
    }

    /// Reads all instances of a service once. There are none if the service does not exist.
    ///
    /// The list of instances is read at a single revision. An instance's description may be newer.
    ///
    /// # Errors
    /// The errors of [`Client::list`].
    pub async fn lookup(&self, service: &str) -> Result<Arc<Snapshot>, Error> {
        self.read(Scope::Service(valid_service(service)?)).await
    }

    /// Reads all instances of all services once.
    ///
    /// # Errors
    /// The errors of [`Client::list`].
    pub async fn lookup_all(&self) -> Result<Arc<Snapshot>, Error> {
        self.read(Scope::All).await
    }

    async fn read(&self, scope: Scope) -> Result<Arc<Snapshot>, Error> {
        let scanned = scan::scan(&self.client, &scope, &scan::Table::new()).await?;
        Ok(Arc::new(Snapshot::of(scanned.revision, &scanned.table)))
    }

    /// Reports all instances of a service, and then the changes (guarantees R-1, R-4).
    ///
    /// # Errors
    /// The errors of [`Client::watch`].
    pub async fn watch(&self, service: &str) -> Result<ServiceWatch, Error> {
        ServiceWatch::begin(self.client.clone(), Scope::Service(valid_service(service)?), None).await
    }

    /// Like [`Registry::watch`], but skips the initial list and reports the changes from this
    /// [`Update::revision`] onwards. If the cell no longer keeps those changes, the watch starts with the
    /// full list.
    ///
    /// # Errors
    /// The errors of [`Client::watch`].
    pub async fn resume(&self, service: &str, revision: u64) -> Result<ServiceWatch, Error> {
        let scope = Scope::Service(valid_service(service)?);
        ServiceWatch::begin(self.client.clone(), scope, Some(revision)).await
    }

    /// Like [`Registry::watch`], for all services.
    ///
    /// # Errors
    /// The errors of [`Client::watch`].
    pub async fn watch_all(&self) -> Result<ServiceWatch, Error> {
        ServiceWatch::begin(self.client.clone(), Scope::All, None).await
    }

    /// Follows all instances of a service. Returns once the initial list has been read.
    ///
    /// # Errors
    /// The errors of [`Client::watch`] and [`Client::list`].
    pub async fn follow(&self, service: &str) -> Result<Follower, Error> {
        Follower::begin(self.watch(service).await?).await
    }

    /// Like [`Registry::follow`], for all services.
    ///
    /// # Errors
    /// The errors of [`Registry::follow`].
    pub async fn follow_all(&self) -> Result<Follower, Error> {
        Follower::begin(self.watch_all().await?).await
    }

    /// A channel for tonic's generated clients that sends each call to an instance of the service (guarantee F-1).
    ///
    /// # Errors
    /// The errors of [`Registry::follow`].
    pub async fn grpc(&self, service: &str, settings: CallSettings) -> Result<GrpcChannel, Error> {
        Ok(GrpcChannel::new(service, self.follow(service).await?, settings))
    }

    /// A `tower` service that sends each HTTP request to an instance of the service (guarantee F-1).
    ///
    /// # Errors
    /// The errors of [`Registry::follow`].
    #[cfg(feature = "http")]
    pub async fn http(&self, service: &str, settings: CallSettings) -> Result<HttpChannel, Error> {
        Ok(HttpChannel::new(service, self.follow(service).await?, settings))
    }

    /// Runs the health checks of a service's permanent instances and stores the results, for as long as the
    /// future is polled (guarantees R-2, R-3). Instances without a configured check are skipped. If several
    /// clients call this, only one runs the checks, and another takes over when it stops.
    ///
    /// # Errors
    /// An error that a retry cannot fix, such as [`Error::PermissionDenied`] or [`Error::Closed`].
    pub async fn check_all(&self, service: &str) -> Result<(), Error> {
        self.client.runtime().run(checker::check_all(&self.client, &valid_service(service)?)).await
    }

    /// Like [`Registry::check_all`], for all services, including those that appear later.
    ///
    /// # Errors
    /// As [`Registry::check_all`].
    pub async fn check_services(&self) -> Result<(), Error> {
        self.client.runtime().run(checker::check_services(&self.client)).await
    }

    /// Whether some client runs the checks of a service's permanent instances now, and stores their results.
    ///
    /// # Errors
    /// The errors of [`Client::lock_page`].
    pub async fn has_checker(&self, service: &str) -> Result<bool, Error> {
        match self.client.lock_page().below(vouching_path(&valid_service(service)?)).limit(1).await {
            Ok(page) => Ok(page.locks.iter().any(|lock| !lock.holders.is_empty())),
            Err(Error::NotFound { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

fn valid_service(service: &str) -> Result<Arc<str>, Error> {
    valid_name("service", service)?;
    Ok(service.into())
}
