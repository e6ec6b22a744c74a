//! Starts everything that runs beside the cell: the front ends, their background tasks, and the port for clients.

use std::net::IpAddr;
use std::sync::Arc;

use bramah_cell::disk::{Disk, RealDisk};
use bramah_cell::{Cell, StartError, WallClock};
use bramah_dns::internal::ConsulZone;
use bramah_machine::Principal;
use bramah_server_consul::{ConsulFront, ConsulOptions};
use bramah_server_etcd::{EtcdFront, EtcdOptions};
use bramah_server_front::admission::Admission;
use bramah_server_front::backups::BackupReports;
use bramah_server_front::calls::Front;
use bramah_server_front::closing::close_new_cell;
use bramah_server_front::connection::Entrance;
use bramah_server_front::dialer::Dialer;
use bramah_server_front::identity::authenticator::{Authenticator, Policy};
use bramah_server_front::identity::token_keys::TokenKeys;
use bramah_server_front::observer::Observer;
use bramah_server_front::protocol::Protocol;
use bramah_server_front::reports::overview::Overview;
use bramah_server_front::reports::process::memory_limit::gauge;
use bramah_server_front::reports::status::StatusSources;
use bramah_server_front::reports::warnings::Warnings;
use bramah_server_front::reports::warnings::access::AccessSurvey;
use bramah_server_grpc::Grpc;
use bramah_server_http::{Context, HttpOptions, Router};
use bramah_server_mirrors::MirrorFront;
use bramah_server_port::{Door, Ports};
use bramah_wire::transport::{Listener, Transport};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use super::config::ServerConfig;
use crate::options::ServerOptions;

/// The services of a replica before they start.
pub(super) struct Services {
    identity: Policy,
    /// It runs the reading of the token keys.
    pub(super) disk: Arc<dyn Disk>,
    /// Of a new cell that is to be closed.
    administrator: Option<Principal>,
    admission: Admission,
    trusted_proxies: Vec<IpAddr>,
    pub(super) sources: StatusSources,
    observer: Observer,
    http: HttpOptions,
    etcd: EtcdOptions,
    consul: ConsulOptions,
    zone: ConsulZone,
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
        warnings.access = Some(AccessSurvey::new(!options.require_identity));
        if options.require_identity && config.dns.is_some() && !options.anonymous_dns {
            let why = "DNS cannot authenticate callers, so `dns.listen` cannot be used with `require_identity`: set \
             `dns.allow_anonymous` to publish the services that everybody may read, or let `bramah proxy` serve DNS";
            return Err(StartError::Config(why.to_owned()));
        }
        let keys = Arc::new(token_keys.map_err(|error| StartError::Config(error.to_string()))?);
        warnings.token_keys = Arc::clone(&keys);
        let settings = Arc::new(options.with_fingerprints(Arc::clone(&keys)));
        let administrator = options.bootstrap_admin.as_deref().map(Principal::named).transpose();
        let administrator =
            administrator.map_err(|why| StartError::Config(format!("`bootstrap_admin`: {why}")))?;
        Ok(Services {
            disk: Arc::new(RealDisk),
            identity: Policy {
                keys,
                expiring: Arc::clone(&warnings.credentials),
                by_certificate: options.identifies_by_certificate(),
                requires_identity: options.require_identity,
                awaits_closing: administrator.is_some().into(),
            },
            administrator,
            admission: Admission::new(
                &options.principal_rates,
                options.memory_limit.map(|it| gauge(it)().limit),
            ),
            trusted_proxies: options.trusted_proxies.iter().map(|address| address.to_canonical()).collect(),
            sources: StatusSources { warnings, clock, process: 0, backups, etcd_port: 0, settings },
            observer,
            http: HttpOptions {
                max_connections: config.max_connections,
                tls: options.clients_tls.is_some(),
                client_rate: options.http_client_rate,
            },
            etcd: options.etcd.clone(),
            consul: options.consul.clone(),
            zone: ConsulZone::default(),
            dialer: options.dialer(),
        })
    }

    /// Opens the client port, and after it those for other protocols.
    pub(super) async fn open_ports(
        &self,
        transport: &dyn Transport,
        clients: &str,
    ) -> Result<Vec<(Entrance, Box<dyn Listener>)>, StartError> {
        let mut listeners = vec![(Entrance::Clients, listen(transport, clients).await?)];
        for (entrance, address) in
            [(Entrance::Etcd, &self.etcd.listen), (Entrance::Consul, &self.consul.listen)]
        {
            if let Some(address) = address {
                listeners.push((entrance, listen(transport, address).await?));
            }
        }
        Ok(listeners)
    }

    /// The zone `consul`, if this replica serves Consul's API.
    pub(super) fn consul_zone(&self) -> Option<ConsulZone> {
        self.consul.listen.as_ref().map(|_| Arc::clone(&self.zone))
    }

    /// Serves clients until `stopping` completes, and then until the calls under way are answered. The tasks that this
    /// starts end with the runtime.
    pub(super) async fn serve(
        self,
        cell: Cell,
        listeners: Vec<(Entrance, Box<dyn Listener>)>,
        stopping: BoxFuture<'static, ()>,
    ) {
        let Services {
            identity,
            disk,
            administrator,
            admission,
            trusted_proxies,
            mut sources,
            observer,
            http,
            etcd,
            consul,
            zone,
            dialer,
        } = self;
        let for_etcd = listeners.iter().find(|(entrance, _)| *entrance == Entrance::Etcd);
        sources.etcd_port = for_etcd.and_then(|(_, it)| it.local_address().ok()).map_or(0, |it| it.port());
        let spawn = |name, task: BoxFuture<'static, ()>| drop(tokio::spawn(cell.supervise(name, task)));
        spawn("events", cell.dispatch_events().boxed());
        spawn("unused services", super::unused_services::remove_oldest(cell.clone()).boxed());
        spawn("token keys", Arc::clone(&identity.keys).follow(disk).boxed());
        spawn("shared settings", Arc::clone(&sources.settings).follow().boxed());
        spawn("warnings", sources.warnings.clone().log().boxed());
        let room = sources.warnings.room.clone().watch(cell.clone(), Arc::clone(&admission.memory));
        spawn("memory and quota", room.boxed());

        let reading = cell.clone();
        let stop = watch::Sender::new(false);
        let authenticator =
            Authenticator::new(identity, move |look| reading.read(look), sources.clock.clone());
        let front =
            Arc::new(Front::new(cell.clone(), authenticator, admission, observer, sources, stop.subscribe()));
        if let Some(administrator) = administrator {
            spawn("the first ACLs", close_new_cell(Arc::clone(&front), administrator).boxed());
        }
        let following = Arc::clone(&front);
        spawn("revocations", async move { following.authenticator.follow_revocations().await }.boxed());
        let overview = Arc::new(Overview::new(Arc::clone(&front)));
        // A status contains figures of the real process, with which a simulation would not be repeatable.
        if front.sources.process != 0 {
            tokio::spawn(Arc::clone(&overview).record());
        }
        let etcd = Arc::new(EtcdFront::start(
            Arc::clone(&front),
            Arc::clone(&overview),
            etcd,
            http.tls,
            dialer.clone(),
        ));
        let mirrors = Arc::new(MirrorFront::start(&front, dialer));
        spawn("the map of cells", Arc::clone(&front).notice_map().boxed());
        let consul = ConsulFront::start(Arc::clone(&front), consul, zone);
        let grpc = Arc::new(Grpc::start(&front));
        let ports = Ports::new(Arc::clone(&front), http.max_connections, trusted_proxies);
        let context = Context::new(
            front,
            etcd.clone(),
            mirrors.clone(),
            overview,
            ports.traffic(),
            ports.crowding(),
            http,
        );
        let http = Arc::new(Router::new(context));
        let protocols = |entrance| -> Vec<Arc<dyn Protocol>> {
            match entrance {
                Entrance::Clients | Entrance::Etcd => {
                    vec![etcd.clone(), mirrors.clone(), grpc.clone(), consul.protocol(entrance), http.clone()]
                }
                Entrance::Consul => vec![consul.protocol(entrance)],
            }
        };
        let door = |(entrance, listener)| Door { entrance, listener, protocols: protocols(entrance) };
        ports.serve(listeners.into_iter().map(door).collect(), stopping, stop).await;
    }
}

async fn listen(transport: &dyn Transport, address: &str) -> Result<Box<dyn Listener>, StartError> {
    transport.listen(address).await.map_err(|error| listen_error(address, error))
}

pub(super) fn listen_error(address: &str, error: std::io::Error) -> StartError {
    StartError::Listen { address: address.to_owned(), error }
}
