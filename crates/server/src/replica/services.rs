//! Starts everything that runs beside the cell: the front ends, their background tasks, and the port for clients.

use std::net::IpAddr;
use std::sync::Arc;

use bramah_cell::{Cell, StartError, WallClock};
use bramah_wire::transport::{Listener, Transport};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use super::config::ServerConfig;
use crate::admission::Admission;
use crate::backups::BackupReports;
use crate::etcd::Etcd;
use crate::front::calls::Front;
use crate::front::observer::Observer;
use crate::front::status::StatusSources;
use crate::http::HttpOptions;
use crate::identity::authenticator::{Authenticator, Policy};
use crate::identity::token_keys::TokenKeys;
use crate::mirrors::{Dialer, Mirrors};
use crate::options::{EtcdOptions, ServerOptions};
use crate::overview::Overview;
use crate::port::Port;
use crate::process::memory_limit::gauge;
use crate::upkeep;
use crate::warnings::Warnings;

/// The services of a replica before they start.
pub(super) struct Services {
    identity: Policy,
    admission: Admission,
    trusted_proxies: Vec<IpAddr>,
    pub(super) sources: StatusSources,
    observer: Observer,
    http: HttpOptions,
    pub(super) etcd: EtcdOptions,
    pub(super) dialer: Dialer,
}

impl Services {
    /// Checks the options, and reads the files that they name.
    pub(super) fn new(
        config: &ServerConfig,
        options: &ServerOptions,
        observer: Observer,
        clock: WallClock,
    ) -> Result<Services, StartError> {
        let token_keys = TokenKeys::read(config.token_key_file.as_deref(), options.token_keys.as_deref());
        let plain_text = options.check_plain_text(&config.clients_listen, &config.peers_listen)?;
        let backups = BackupReports::default();
        let mut warnings =
            Warnings::new(plain_text, options.tls_files(), backups.clone(), observer.audit_log());
        warnings.room.memory_limit = options.memory_limit;
        warnings.admits_strangers = options.identifies_by_certificate() && !options.require_identity;
        if options.require_identity && config.dns.is_some() {
            let why = "DNS cannot authenticate callers, so `dns.listen` cannot be used with `require_identity`: let \
             `bramah proxy` serve DNS";
            return Err(StartError::Config(why.to_owned()));
        }
        Ok(Services {
            identity: Policy {
                keys: Arc::new(token_keys.map_err(|error| StartError::Config(error.to_string()))?),
                by_certificate: options.identifies_by_certificate(),
                requires_identity: options.require_identity,
            },
            admission: Admission::new(
                &options.principal_rates,
                options.memory_limit.map(|it| gauge(it)().limit),
            ),
            trusted_proxies: options.trusted_proxies.iter().map(|address| address.to_canonical()).collect(),
            sources: StatusSources { warnings, clock, process: 0, backups, etcd_port: 0 },
            observer,
            http: HttpOptions {
                max_connections: config.max_connections,
                tls: options.clients_tls.is_some(),
                client_rate: options.http_client_rate,
            },
            etcd: options.etcd.clone(),
            dialer: Dialer::new(options),
        })
    }

    /// Serves clients until `stopping` completes, and then until the calls under way are answered. The tasks that this
    /// starts end with the runtime.
    pub(super) async fn serve(
        self,
        cell: Cell,
        listeners: Vec<Box<dyn Listener>>,
        stopping: impl Future<Output = ()>,
    ) {
        let Services { identity, admission, trusted_proxies, mut sources, observer, http, etcd, dialer } =
            self;
        sources.etcd_port =
            listeners.get(1).and_then(|it| it.local_address().ok()).map_or(0, |address| address.port());
        let spawn = |name, task: BoxFuture<'static, ()>| drop(tokio::spawn(cell.supervise(name, task)));
        spawn("events", cell.dispatch_events().boxed());
        spawn("token keys", Arc::clone(&identity.keys).follow().boxed());
        spawn("warnings", sources.warnings.clone().log().boxed());
        let room = sources.warnings.room.clone().watch(cell.clone(), Arc::clone(&admission.memory));
        spawn("memory and quota", room.boxed());

        let (reading, stop) = (cell.clone(), watch::Sender::new(false));
        let authenticator =
            Authenticator::new(identity, move |look| reading.read(look), sources.clock.clone());
        let front =
            Arc::new(Front::new(cell.clone(), authenticator, admission, observer, sources, stop.subscribe()));
        let following = Arc::clone(&front);
        spawn("revocations", async move { following.authenticator.follow_revocations().await }.boxed());
        let overview = Arc::new(Overview::new(Arc::clone(&front)));
        // A status contains figures of the real process, with which a simulation would not be repeatable.
        if front.sources.process != 0 {
            tokio::spawn(Arc::clone(&overview).record());
        }
        let etcd = Etcd::start(Arc::clone(&front), Arc::clone(&overview), etcd, http.tls, dialer.clone());
        spawn("the move from etcd", crate::etcd::carry_out_move(Arc::clone(&etcd)).boxed());
        spawn("upkeep of the keyspace", upkeep::keep_up(Arc::clone(&etcd)).boxed());
        let mirrors = Arc::new(Mirrors::new(Arc::clone(&front), dialer));
        spawn("mirrors", Arc::clone(&mirrors).follow_all().boxed());
        spawn("the map of cells", Arc::clone(&front).notice_map().boxed());
        Port { front, etcd, overview, mirrors, http, trusted_proxies, stop }.serve(listeners, stopping).await;
    }
}

pub(super) async fn listen(
    transport: &dyn Transport,
    address: &str,
) -> Result<Box<dyn Listener>, StartError> {
    transport.listen(address).await.map_err(|error| listen_error(address, error))
}

pub(super) fn listen_error(address: &str, error: std::io::Error) -> StartError {
    StartError::Listen { address: address.to_owned(), error }
}
