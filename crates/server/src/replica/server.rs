//! A replica on threads of its own: how it starts and stops.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::sync::Arc;

use bramah_cell::disk::RealDisk;
use bramah_cell::internal::{self, BackupsEnd, Gauge, RollCall, roll_call_with_backups};
use bramah_cell::recovery::RestorePart;
use bramah_cell::spans::SpanRecorder;
use bramah_cell::{Cell, CellConfig, StartError, Status, WallClock, World};
use bramah_dns::internal::{ConsulZone, start_with_consul};
use bramah_server_backups::{self as backups, BackupSchedule};
use bramah_server_front::audit::{AuditLog, AuditOptions, Origin};
use bramah_server_front::dns_directory;
use bramah_server_front::observer::Observer;
use bramah_server_front::reports::process::memory_limit::gauge;
use bramah_server_port::within_descriptors;
use bramah_wire::transport::Transport;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use super::STOP_LIMIT;
use super::config::{ServerConfig, cell_config};
use super::services::{Services, listen_error};
use super::threads::{Ending, Instructions, Thread};
use crate::options::ServerOptions;
use crate::traces::{Exporting, TraceOptions};

/// A running replica. Dropping it has the same effect as [`Server::kill`].
pub struct Server {
    client_address: SocketAddr,
    dns_addresses: Vec<SocketAddr>,
    cell: Cell,
    consensus: Thread,
    front: Thread,
    /// Scheduled backups, if there are any.
    backups: Option<(Thread, BackupSchedule)>,
    audit: Option<AuditLog>,
}

impl Server {
    /// Starts a replica, and returns once its ports are open. The replica finds its peers and the leader automatically.
    ///
    /// # Errors
    /// If a port, the data folder, the key file or a setting cannot be used. Each error says what to do.
    pub async fn start(config: ServerConfig) -> Result<Server, StartError> {
        Self::start_with(config, ServerOptions::default()).await
    }

    /// Like [`Server::start`], with additional options such as TLS.
    ///
    /// # Errors
    /// As for [`Server::start`], and if a certificate or the audit log cannot be used.
    pub async fn start_with(config: ServerConfig, options: ServerOptions) -> Result<Server, StartError> {
        Self::starting(config, options).await
    }

    /// Boxed, so that only this crate compiles the replica.
    fn starting(
        config: ServerConfig,
        options: ServerOptions,
    ) -> BoxFuture<'static, Result<Server, StartError>> {
        Box::pin(Self::start_threads(config, options))
    }

    async fn start_threads(mut config: ServerConfig, options: ServerOptions) -> Result<Server, StartError> {
        config.max_connections = within_descriptors(config.max_connections);
        let clients = options.client_transport()?;
        let peers = options.peer_transport(&config.cell)?;
        let audit = options.audit.as_ref().map(|audit| open_audit(audit, &config)).transpose()?;
        let traced = options.traces.as_ref().map(|traces| SpanRecorder::new(traces.one_in));
        let spans = traced.unwrap_or_default();
        let observer = Observer::new(audit.clone(), spans.clone(), WallClock::system());
        let mut services = Services::new(&config, &options, observer, WallClock::system())?;
        services.sources.process = rand::random_range(1..=u64::MAX);
        let reports = services.sources.backups.clone();
        let traces = options.traces.map(|options| (options, spans.clone()));

        let cell_config = cell_config(&config);
        let gauge = options.memory_limit.map(gauge);
        let start = async |told| start_consensus(cell_config, peers, spans, gauge, told).await;
        let (consensus, cell) = Thread::start("consensus", NonZeroUsize::MIN, start).await?;
        if let Some(priority) = options.leader_priority {
            cell.set_leader_priority(priority);
        }
        if let Some(time) = options.replace_after {
            cell.set_replace_after(time);
        }
        let served = cell.clone();
        let workers = options.client_threads.unwrap_or(NonZeroUsize::MIN);
        let start = async |told| start_front(config, clients, services, traces, served, told).await;
        let (front, (client_address, dns_addresses)) = Thread::start("front", workers, start).await?;
        let backups = match options.backups {
            Some(schedule) => {
                let following = backups::follow(cell.clone(), schedule.clone(), reports, WallClock::system());
                Some((Thread::cancellable("backups", following).await?, schedule))
            }
            None => None,
        };
        Ok(Server { client_address, dns_addresses, cell, consensus, front, backups, audit })
    }

    /// Determines whether this replica, whose data folder is empty, is the one that restores a backup. All members must
    /// call this function. The replica does not run while it waits.
    ///
    /// # Errors
    /// If the peer port or a certificate cannot be used.
    pub async fn roll_call(
        config: &ServerConfig,
        options: &ServerOptions,
    ) -> Result<RestorePart, StartError> {
        roll_call(config, options, BackupsEnd::default()).await.map(|called| called.part)
    }

    /// The address of the client port.
    pub fn client_address(&self) -> SocketAddr {
        self.client_address
    }

    /// The address of the peer port.
    pub fn peer_address(&self) -> SocketAddr {
        self.cell.peer_address()
    }

    /// The addresses on which the replica answers DNS queries.
    pub fn dns_addresses(&self) -> &[SocketAddr] {
        &self.dns_addresses
    }

    /// The status of the replica.
    pub fn status(&self) -> Status {
        self.cell.status()
    }

    /// Completes when consensus has stopped on its own, because of corruption, a permanent disk error, or the replica's
    /// removal from the cell. The `trouble` field of the status says why.
    pub async fn failed(&self) {
        self.cell.failed().await;
    }

    /// Finishes requests in progress, transfers leadership, and stops (guarantee G-12).
    pub async fn stop(self) {
        self.end(Ending::Stop).await;
    }

    /// Stops immediately, as if the process had died. Intended for tests and examples.
    pub async fn kill(self) {
        self.end(Ending::Kill).await;
    }

    /// The same as [`Server::kill`] for callers that cannot await it: blocks until the threads have ended.
    #[cfg(feature = "testing")]
    pub(super) fn kill_blocking(self) {
        drop((self.cell, self.backups));
        self.front.kill_blocking();
        self.consensus.kill_blocking();
    }

    fn end(self, ending: Ending) -> BoxFuture<'static, ()> {
        Box::pin(self.end_threads(ending))
    }

    async fn end_threads(self, ending: Ending) {
        let Server { cell, consensus, front, backups, audit, .. } = self;
        if ending == Ending::Stop {
            cell.hand_over().await;
        }
        let (backups, schedule) = backups.unzip();
        let flush = schedule
            .filter(|_| ending == Ending::Stop)
            .map(|it| backups::flush(cell.clone(), it, WallClock::system()));
        drop(cell);
        // This comes before the parts that it uses.
        if let Some(backups) = backups {
            backups.abandon().await;
        }
        // The front stops first, so that consensus can still complete what its clients wait for.
        front.end(ending).await;
        if let Some(flush) = flush
            && let Ok(thread) = Thread::cancellable("backups", flush).await
            && !thread.has_ended_within(FLUSH_LIMIT).await
        {
            tracing::warn!("the backup store is too slow, so a restore would lack the last changes");
        }
        consensus.end(ending).await;
        if let (Some(audit), Ending::Stop) = (audit, ending) {
            let _ = tokio::task::spawn_blocking(move || audit.flush(STOP_LIMIT)).await;
        }
    }
}

/// Like [`Server::roll_call`], and tells the other members how far the backups of this one reach.
pub fn roll_call<'a>(
    config: &'a ServerConfig,
    options: &'a ServerOptions,
    end: BackupsEnd,
) -> BoxFuture<'a, Result<RollCall, StartError>> {
    Box::pin(async move {
        roll_call_with_backups(&cell_config(config), &options.peer_transport(&config.cell)?, end).await
    })
}

/// How long a stop waits for the last segments of the archive.
const FLUSH_LIMIT: std::time::Duration = std::time::Duration::from_secs(3);

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "replica at {}", self.client_address)
    }
}

fn open_audit(options: &AuditOptions, config: &ServerConfig) -> Result<AuditLog, StartError> {
    let origin = Origin { cell: config.cell.clone(), replica: config.replica };
    AuditLog::open(options, origin).map_err(|error| {
        let place = match options {
            AuditOptions::StandardOutput => "standard output".to_owned(),
            AuditOptions::File { path, .. } => path.display().to_string(),
        };
        StartError::Config(format!(
            "the audit log cannot be written to {place}: {error}. Create its folder, and give the \
             replica's user write access to it"
        ))
    })
}

/// Starts the cell. Returns it, and the work of the consensus thread.
async fn start_consensus(
    config: CellConfig,
    transport: Arc<dyn Transport>,
    spans: SpanRecorder,
    gauge: Option<Gauge>,
    instructions: Instructions,
) -> Result<(Cell, impl Future<Output = ()>), StartError> {
    let world = World { disk: Arc::new(RealDisk), transport, clock: WallClock::system() };
    let cell = internal::start(config, world, spans, gauge).await?;
    Ok((cell.clone(), async move {
        tokio::select! {
            ending = instructions.clone() => match ending {
                Ending::Kill => cell.kill().await,
                Ending::Stop => cell.stop().await,
            },
            () = cell.failed() => { instructions.await; }
        }
    }))
}

/// Opens the ports for clients and for DNS. Returns their addresses, and the work of the front-end thread.
async fn start_front(
    config: ServerConfig,
    transport: Arc<dyn Transport>,
    services: Services,
    traces: Option<(TraceOptions, SpanRecorder)>,
    cell: Cell,
    instructions: Instructions,
) -> Result<((SocketAddr, Vec<SocketAddr>), impl Future<Output = ()>), StartError> {
    let listeners = services.open_ports(&*transport, &config.clients_listen).await?;
    let address =
        listeners[0].1.local_address().map_err(|error| listen_error(&config.clients_listen, error))?;
    let exporting = traces.map(|(options, spans)| export(&options, spans, &config)).transpose()?;
    let dns = match config.dns {
        Some(settings) => Some(start_dns(settings, services.consul_zone(), &cell).await?),
        None => None,
    };
    let dns_addresses = dns.as_ref().map_or_else(Vec::new, |dns| dns.addresses().to_vec());
    Ok(((address, dns_addresses), async move {
        let serving = services.serve(cell.clone(), listeners, instructions.clone().map(drop).boxed());
        let mut serving = std::pin::pin!(cell.supervise("the client port", serving));
        tokio::select! {
            // First, because `serving` ends by the same instruction.
            biased;
            ending = instructions => if ending == Ending::Kill { return },
            () = &mut serving => return,
        }
        let _ = tokio::time::timeout(STOP_LIMIT, serving).await;
        if let Some(dns) = dns {
            dns.stop().await;
        }
        if let Some(exporting) = exporting {
            exporting.finish(STOP_LIMIT).await;
        }
    }))
}

/// Starts to send spans, on the present runtime.
fn export(
    options: &TraceOptions,
    spans: SpanRecorder,
    config: &ServerConfig,
) -> Result<Exporting, StartError> {
    Exporting::start(options, spans, &config.cell, config.replica).map_err(|error| {
        StartError::Config(format!("spans cannot be sent to {:?}: {error}; use HOST:PORT", options.endpoint))
    })
}

/// Starts a DNS server that follows the registry until this runtime ends.
async fn start_dns(
    settings: bramah_dns::Settings,
    consul: Option<ConsulZone>,
    cell: &Cell,
) -> Result<bramah_dns::Server, StartError> {
    let (views, directory) = watch::channel(bramah_dns::View::unknown());
    let dns = start_with_consul(settings, directory, consul).await;
    let dns = dns.map_err(|error| StartError::Config(error.to_string()))?;
    tokio::spawn(cell.supervise("DNS", dns_directory::follow(cell.clone(), views)));
    Ok(dns)
}
