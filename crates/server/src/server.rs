//! A replica: its threads, its ports, how it starts and stops.

use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use bramah_cell::disk::RealDisk;
use bramah_cell::recovery::{RestorePart, roll_call};
use bramah_cell::spans::SpanRecorder;
use bramah_cell::{Cell, CellConfig, Member, ReplicaId, StartError, Status, Tuning, WallClock, World};
use bramah_wire::transport::{Listener, Transport};
use tokio::runtime::Runtime;
use tokio::sync::{oneshot, watch};

use crate::admission::Admission;
use crate::audit::{AuditLog, AuditOptions, Origin};
use crate::backups::{self, BackupReports, BackupSchedule, BackupWork};
use crate::dns_directory;
use crate::front::observer::Observer;
use crate::front::status::StatusSources;
use crate::http::HttpOptions;
use crate::identity::authenticator::Policy;
use crate::identity::token_keys::TokenKeys;
use crate::mirrors::Dialer;
use crate::options::ServerOptions;
use crate::port::{self, ServeOptions};
use crate::threads::spawn;
use crate::traces::{Exporter, Exporting, TraceOptions};
use crate::warnings::Warnings;

/// How long the streams of clients may take to end when the replica stops.
pub(crate) const FRONT_STOP_LIMIT: Duration = Duration::from_secs(2);

/// How long the thread of scheduled backups may take to end when the replica stops.
const BACKUPS_STOP_LIMIT: Duration = Duration::from_secs(2);

/// How long writing the end of the audit log may take when the replica stops.
const AUDIT_STOP_LIMIT: Duration = Duration::from_secs(2);

/// How long sending the last spans may take when the replica stops.
const TRACES_STOP_LIMIT: Duration = Duration::from_secs(1);

/// Settings of a replica.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct ServerConfig {
    /// The cell name: `<cell>` in `/ls/<cell>/…`.
    pub cell: String,
    /// The number of this replica. It must be greater than 0, and must never be used by another replica.
    pub replica: ReplicaId,
    /// The folder for the log, the vote and the snapshots.
    pub data: PathBuf,
    /// The `host:port` to listen on for clients.
    pub clients_listen: String,
    /// The `host:port` to listen on for peers.
    pub peers_listen: String,
    /// The initial members of the cell, including this one, with their advertised addresses.
    pub members: Vec<(ReplicaId, Member)>,
    /// If the data folder is empty, start a new cell of these members.
    pub bootstrap: bool,
    /// Start with an empty data folder, and let the other replicas repair this one, because its folder was
    /// lost or moved away.
    pub replace: bool,
    /// The peer addresses of some replicas of an existing cell. If the data folder is empty, the replica joins that
    /// cell.
    pub join: Vec<String>,
    /// Maximum number of client connections. Additional connections are closed immediately.
    pub max_connections: usize,
    /// The file with the key that verifies tokens. Without a token key, callers can authenticate only by certificate or
    /// etcd Auth.
    pub token_key_file: Option<PathBuf>,
    /// Settings of the service registry's DNS server. `None` disables DNS.
    pub dns: Option<bramah_dns::Settings>,
    /// Timeouts, intervals and sizes.
    pub tuning: Tuning,
}

/// An instruction to a thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Instruction {
    Run,
    /// Finish what is under way, then stop.
    Stop,
    /// Drop everything, as if the process had died.
    Kill,
}

/// A running replica. Dropping it has the same effect as [`Server::kill`].
pub struct Server {
    client_address: SocketAddr,
    peer_address: SocketAddr,
    dns_addresses: Vec<SocketAddr>,
    cell: Option<Cell>,
    /// Scheduled backups, if there are any.
    backups: Option<BackupWork>,
    /// The front-end thread and the consensus thread, each with the sender of its instructions.
    threads: Vec<(watch::Sender<Instruction>, JoinHandle<()>)>,
    audit: Option<AuditLog>,
    ended: watch::Receiver<bool>,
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
        // The operating system provides different keys for each hasher.
        let process = RandomState::new().hash_one(config.replica).max(1);
        let (clients, peers) = (options.client_transport()?, options.peer_transport(&config.cell)?);
        let audit = options.audit.as_ref().map(|audit| open_audit(audit, &config)).transpose()?;
        let traced = options.traces.as_ref().map(|traces| SpanRecorder::new(traces.one_in));
        let spans = traced.unwrap_or_default();
        let observer = Observer::new(audit.clone(), spans.clone(), WallClock::system());
        let mut serving = serve_options(&config, &options, observer, WallClock::system())?;
        let reports = serving.sources.backups.clone();
        serving.sources.process = process;
        let (instructions, received) = watch::channel(Instruction::Run);
        let (ending, ended) = watch::channel(false);
        let (started, starting) = oneshot::channel();
        let (cell_config, of_cell) = (cell_config(&config), spans.clone());
        let consensus = spawn("consensus", NonZeroUsize::MIN, move |runtime| {
            consensus(runtime, cell_config, peers, of_cell, received, started, ending);
        })?;
        let cell = starting.await.unwrap_or_else(|_| Err(engine_error("the consensus thread ended")))?;
        if let Some(priority) = options.leader_priority {
            cell.set_leader_priority(priority);
        }

        let (started, starting) = oneshot::channel();
        let (front_instructions, received) = watch::channel(Instruction::Run);
        let front_cell = cell.clone();
        let traces = options.traces.map(|options| Traces { options, spans });
        let front = spawn("front", options.client_threads.unwrap_or(NonZeroUsize::MIN), move |runtime| {
            let fronts = Fronts { config, transport: clients, options: serving, traces };
            front(runtime, fronts, front_cell, received, started);
        })?;
        let mut server = Server {
            client_address: cell.peer_address(),
            peer_address: cell.peer_address(),
            dns_addresses: Vec::new(),
            cell: Some(cell),
            backups: None,
            threads: vec![(front_instructions, front), (instructions, consensus)],
            audit,
            ended,
        };
        (server.client_address, server.dns_addresses) =
            starting.await.unwrap_or_else(|_| Err(engine_error("the front-end thread ended")))?;
        if let Some(schedule) = options.backups {
            server.schedule_backups(schedule, reports)?;
        }
        Ok(server)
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
        roll_call(&cell_config(config), &options.peer_transport(&config.cell)?).await
    }

    /// The address of the client port.
    pub fn client_address(&self) -> SocketAddr {
        self.client_address
    }

    /// The address of the peer port.
    pub fn peer_address(&self) -> SocketAddr {
        self.peer_address
    }

    /// The addresses on which the replica answers DNS queries.
    pub fn dns_addresses(&self) -> &[SocketAddr] {
        &self.dns_addresses
    }

    /// The status of the replica.
    pub fn status(&self) -> Status {
        self.cell.as_ref().expect("it is only taken when the server stops").status()
    }

    /// Makes backups at intervals from now on, whenever this replica leads.
    fn schedule_backups(
        &mut self,
        schedule: BackupSchedule,
        reports: BackupReports,
    ) -> Result<(), StartError> {
        let cell = self.cell.clone().expect("it is only taken when the server stops");
        let (work, thread) = BackupWork::new();
        let following = backups::follow(cell, schedule, reports, WallClock::system());
        spawn("backups", NonZeroUsize::MIN, move |runtime| runtime.block_on(thread.run(following)))?;
        self.backups = Some(work);
        Ok(())
    }

    /// Completes when consensus has stopped on its own, because of corruption, a permanent disk error, or the replica's
    /// removal from the cell. The `trouble` field of the status says why.
    pub async fn failed(&self) {
        let mut ended = self.ended.clone();
        let _ = ended.wait_for(|ended| *ended).await;
    }

    /// Finishes requests in progress, transfers leadership, and stops (guarantee G-12).
    pub async fn stop(mut self) {
        self.end(Instruction::Stop).await;
    }

    /// Stops immediately, as if the process had died. Intended for tests and examples.
    pub async fn kill(mut self) {
        self.end(Instruction::Kill).await;
    }

    /// The same as [`Server::kill`] for callers that cannot await it: blocks until the threads have ended.
    #[cfg(feature = "testing")]
    pub(crate) fn kill_blocking(mut self) {
        (self.cell, self.backups) = (None, None);
        for (instructions, thread) in std::mem::take(&mut self.threads) {
            instructions.send_replace(Instruction::Kill);
            drop(thread.join());
        }
    }

    async fn end(&mut self, instruction: Instruction) {
        if let Some(cell) = self.cell.take()
            && instruction == Instruction::Stop
        {
            cell.hand_over().await;
        }
        // This comes before the parts that it uses.
        if let Some(backups) = self.backups.take() {
            backups.stop(BACKUPS_STOP_LIMIT).await;
        }
        // The front stops first, so that consensus can still complete what its clients wait for.
        for (instructions, thread) in std::mem::take(&mut self.threads) {
            instructions.send_replace(instruction);
            let _ = tokio::task::spawn_blocking(move || drop(thread.join())).await;
        }
        if let Some(audit) = self.audit.take()
            && instruction == Instruction::Stop
        {
            let _ = tokio::task::spawn_blocking(move || audit.flush(AUDIT_STOP_LIMIT)).await;
        }
    }
}

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "replica at {}", self.client_address)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        for (instructions, _) in &self.threads {
            instructions.send_replace(Instruction::Kill);
        }
    }
}

/// The settings of the cell. Programs construct a [`ServerConfig`] field by field, so it cannot contain a
/// [`CellConfig`].
pub(crate) fn cell_config(config: &ServerConfig) -> CellConfig {
    CellConfig {
        cell: config.cell.clone(),
        replica: config.replica,
        data: config.data.clone(),
        members: config.members.clone(),
        bootstrap: config.bootstrap,
        replace: config.replace,
        join: config.join.clone(),
        peers_listen: config.peers_listen.clone(),
        tuning: config.tuning.clone(),
    }
}

/// The options for serving clients.
pub(crate) fn serve_options(
    config: &ServerConfig,
    options: &ServerOptions,
    observer: Observer,
    clock: WallClock,
) -> Result<ServeOptions, StartError> {
    let token_keys = TokenKeys::read(config.token_key_file.as_deref(), options.token_keys.as_deref());
    let plain_text = options.check_plain_text(&config.clients_listen, &config.peers_listen)?;
    let backups = BackupReports::default();
    let mut warnings = Warnings::new(plain_text, options.tls_files(), backups.clone(), observer.audit_log());
    warnings.room.memory_limit = options.memory_limit;
    warnings.admits_strangers = options.identifies_by_certificate() && !options.require_identity;
    if options.require_identity && config.dns.is_some() {
        let why = "DNS cannot authenticate callers, so `dns.listen` cannot be used with `require_identity`: let \
             `bramah proxy` serve DNS";
        return Err(StartError::Config(why.to_owned()));
    }
    Ok(ServeOptions {
        identity: Policy {
            keys: Arc::new(token_keys.map_err(|error| StartError::Config(error.to_string()))?),
            by_certificate: options.identifies_by_certificate(),
            requires_identity: options.require_identity,
        },
        admission: Admission::new(&options.principal_rates).with_memory_limit(options.memory_limit),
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
        records_history: true,
    })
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

fn engine_error(why: &str) -> StartError {
    StartError::Engine(why.to_owned())
}

async fn next_instruction(instructions: &mut watch::Receiver<Instruction>) -> Instruction {
    // The sender is gone, because the server was dropped.
    instructions
        .wait_for(|instruction| *instruction != Instruction::Run)
        .await
        .map_or(Instruction::Kill, |instruction| *instruction)
}

fn consensus(
    runtime: &Runtime,
    config: CellConfig,
    transport: Arc<dyn Transport>,
    spans: SpanRecorder,
    mut instructions: watch::Receiver<Instruction>,
    started: oneshot::Sender<Result<Cell, StartError>>,
    ended: watch::Sender<bool>,
) {
    runtime.block_on(async move {
        let world = World { disk: Arc::new(RealDisk), transport, clock: WallClock::system() };
        let cell = match Cell::start_traced(config, world, spans).await {
            Ok(cell) => cell,
            Err(error) => return drop(started.send(Err(error))),
        };
        let _ = started.send(Ok(cell.clone()));
        tokio::select! {
            instruction = next_instruction(&mut instructions) => match instruction {
                Instruction::Kill => cell.kill().await,
                _ => cell.stop().await,
            },
            () = cell.failed() => {
                ended.send_replace(true);
                next_instruction(&mut instructions).await;
            }
        }
    });
}

/// The spans of a replica, and where they go.
struct Traces {
    options: TraceOptions,
    spans: SpanRecorder,
}

impl Traces {
    /// Starts to send them, on the present runtime.
    fn export(self, config: &ServerConfig) -> Result<Exporting, StartError> {
        let exporter = Exporter::new(&self.options, self.spans, &config.cell, config.replica);
        exporter.map(Exporter::spawn).map_err(|error| {
            let endpoint = self.options.endpoint;
            StartError::Config(format!("spans cannot be sent to {endpoint:?}: {error}; use HOST:PORT"))
        })
    }
}

/// What the fronts consist of.
struct Fronts {
    config: ServerConfig,
    transport: Arc<dyn Transport>,
    options: ServeOptions,
    traces: Option<Traces>,
}

fn front(
    runtime: &Runtime,
    fronts: Fronts,
    cell: Cell,
    mut instructions: watch::Receiver<Instruction>,
    started: oneshot::Sender<Result<(SocketAddr, Vec<SocketAddr>), StartError>>,
) {
    let Fronts { config, transport, options, traces } = fronts;
    runtime.block_on(async move {
        let (listeners, dns) = match open_fronts(&config, &options, transport.as_ref(), &cell).await {
            Ok(opened) => opened,
            Err(error) => return drop(started.send(Err(error))),
        };
        let exporting = match traces.map(|traces| traces.export(&config)).transpose() {
            Ok(exporting) => exporting,
            Err(error) => return drop(started.send(Err(error))),
        };
        let dns_addresses = dns.as_ref().map_or_else(Vec::new, |dns| dns.addresses().to_vec());
        let address = listeners[0].local_address().map_err(|error| listen_error(&config.clients_listen, error));
        let _ = started.send(address.map(|address| (address, dns_addresses)));
        let mut stop = instructions.clone();
        let stopping = async move {
            next_instruction(&mut stop).await;
        };
        // The task ends with this runtime.
        tokio::spawn(cell.supervise("events", cell.dispatch_events()));
        let serving = cell.supervise("the client port", port::serve(cell.clone(), listeners, options, stopping));
        tokio::pin!(serving);
        tokio::select! {
            // First, because `serving` ends by the same instruction.
            biased;
            instruction = next_instruction(&mut instructions) => if instruction == Instruction::Kill { return },
            () = &mut serving => return,
        }
        let _ = tokio::time::timeout(FRONT_STOP_LIMIT, serving).await;
        if let Some(dns) = dns {
            dns.stop().await;
        }
        if let Some(exporting) = exporting {
            exporting.finish(TRACES_STOP_LIMIT).await;
        }
    });
}

/// Opens the ports for clients, the main one first, and those for DNS, which follows the registry from then on.
async fn open_fronts(
    config: &ServerConfig,
    options: &ServeOptions,
    transport: &dyn Transport,
    cell: &Cell,
) -> Result<(Vec<Box<dyn Listener>>, Option<bramah_dns::Server>), StartError> {
    let mut listeners = vec![listen(transport, &config.clients_listen).await?];
    if let Some(address) = &options.etcd.listen {
        listeners.push(listen(transport, address).await?);
    }
    let Some(settings) = config.dns.clone() else { return Ok((listeners, None)) };
    let (views, directory) = watch::channel(bramah_dns::View::unknown());
    let dns = bramah_dns::Server::start(settings, directory).await;
    let dns = dns.map_err(|error| StartError::Config(error.to_string()))?;
    // The task ends with this runtime.
    tokio::spawn(cell.supervise("DNS", dns_directory::follow(cell.clone(), views)));
    Ok((listeners, Some(dns)))
}

pub(crate) async fn listen(
    transport: &dyn Transport,
    address: &str,
) -> Result<Box<dyn Listener>, StartError> {
    transport.listen(address).await.map_err(|error| listen_error(address, error))
}

fn listen_error(address: &str, error: std::io::Error) -> StartError {
    StartError::Listen { address: address.to_owned(), error }
}
