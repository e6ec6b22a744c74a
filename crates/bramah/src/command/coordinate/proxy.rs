//! `bramah proxy`: forwards requests to the instances of a service, until a signal ends it.

use std::net::SocketAddr;
use std::sync::Arc;

use bramah_client::discovery::{Registered, Snapshot, is_name};
use bramah_proxy::{
    Acme, Chosen, Followed, HashBy, Limits, Listener, Mode, Options, PolicyKind, Proxy, Retries, Settings,
    Source, SourceError, SourceOptions, StartError, Stopped, Times, TlsSettings, UpstreamHttp,
    UpstreamTlsSettings, Wanted,
};
use parking_lot::Mutex;
use serde_json::{Map, Value, json};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

use bramah_server::dns;

use super::route_certificates::store_key;
use crate::cli::{
    DEFAULT_DRAIN, LogArgs, LogFormatName, ProxyArgs, ProxyHttp, ProxyMode, Shared, name_in_registry,
};
use crate::command::helpers::connect::{host_name, long_builder};
use crate::command::helpers::process::{Signals, raise_open_files_limit};
use crate::command::helpers::service_manager;
use crate::command::helpers::tied::exit_with_parent;
use crate::log::{self, LogFormat};
use crate::numbers::with_noun;
use crate::output::{Failure, Printer};

/// Log filters and programs that read the log know this name.
const LOG_TARGET: &str = "bramah::command::proxy";

/// Runs the proxy, and returns once it has stopped.
pub async fn run(shared: &Shared, args: ProxyArgs) -> Result<(), Failure> {
    let inherited_sockets = service_manager::listening_sockets()?;
    if let Some(parent) = args.exit_with_parent {
        exit_with_parent(parent)?;
    }
    log::start(&args.log.log_level, log_format(&args.log, listeners(&args)[0].address()))?;
    let mut signals = Signals::install()?;
    if args.cell {
        return super::cell_proxy::run(shared, &args, signals).await;
    }
    let mut hang_up = signal(SignalKind::hangup())
        .map_err(|error| Failure::refused(format!("cannot listen for signals: {error}")))?;
    raise_open_files_limit();
    let (source, _places) = tokio::select! {
        found = source(shared, &args) => found?,
        () = signals.next() => return Ok(()),
    };
    warn_of_idle_flags(&args);
    let drain = args.limits.drain.unwrap_or(DEFAULT_DRAIN);
    let dns_settings = dns_settings(&args, &source.cell());
    let mut options = options(&args);
    options.inherited_sockets = inherited_sockets;
    let settings = settings(args);
    let proxy = Proxy::start_with(settings, options, &source).await?;
    if proxy.shares_port() {
        tracing::warn!(target: LOG_TARGET,
            "another process listens on {} too, and gets a part of the clients until it stops",
            proxy.address()
        );
    }
    let dns = match dns_settings {
        Some(settings) => Some(serve_dns(settings, &source, proxy.shares_port()).await?),
        None => None,
    };
    announce(shared, &proxy, &source, dns.as_ref())?;
    service_manager::tell("READY=1");

    until_signal(&proxy, &mut signals, &mut hang_up).await;
    tracing::info!(target: LOG_TARGET, limit = ?drain, "stopping; a second signal ends the process at once");
    tokio::select! {
        stopped = stop(proxy, source, drain) => match stopped {
            Stopped::Drained => Ok(()),
            Stopped::BrokenOff { connections } => Err(Failure::refused(format!(
                "{connections} connections did not end within {drain:?} and were closed"
            ))
            .with_next("allow more time with --drain")),
        },
        () = signals.next() => {
            let failure = Failure::refused("a second signal came before all requests had finished");
            log::finish(Some(&failure), shared.is_json());
            std::process::exit(crate::output::Exit::Refused.code().into())
        }
    }
}

async fn stop(proxy: Proxy, source: Source, limit: std::time::Duration) -> Stopped {
    let stopped = proxy.stop(limit).await;
    source.close().await;
    stopped
}

fn announce(
    shared: &Shared,
    proxy: &Proxy,
    source: &Source,
    dns: Option<&dns::Server>,
) -> Result<(), Failure> {
    let count = source.instances();
    let routes = source.routes();
    let admin = proxy.admin_address();
    let described = |listener: &Listener| match listener {
        Listener::Tls(address) => (format!("{address} (TLS)"), json!({ "address": address, "tls": true })),
        Listener::Tcp(address, route) => {
            (format!("{address} ({route})"), json!({ "address": address, "route": route }))
        }
        other => (other.address().to_string(), json!({ "address": other.address() })),
    };
    let (addresses, listeners): (Vec<_>, Vec<_>) = proxy.listeners().iter().map(described).unzip();
    let text = format!(
        "The proxy is running on {} for {}{}{}.",
        if addresses.len() == 1 { proxy.address().to_string() } else { addresses.join(", ") },
        routes.map_or_else(String::new, |routes| with_noun(routes as u64, "route") + " with "),
        with_noun(count as u64, "instance"),
        admin.map_or_else(String::new, |admin| format!("; metrics are at http://{admin}/metrics")),
    );
    let dns = dns.and_then(|dns| dns.addresses().first());
    let answer = json!({
        "listen": proxy.address(), "admin": admin, "dns": dns, "instances": count, "routes": routes,
        "stale_seconds": source.stale_seconds(), "listeners": listeners,
    });
    Printer { json: shared.is_json() }.answer(text, answer)
}

/// Released versions accept these combinations, so they cannot be errors.
fn warn_of_idle_flags(args: &ProxyArgs) {
    if args.tls.acme.is_some() && args.listen.is_empty() {
        tracing::warn!(target: LOG_TARGET,
            "the authority validates hosts over plain HTTP at port 80, so some proxy of the table needs --listen"
        );
    }
    match (PolicyKind::from(args.policy).hashes(), &args.hash_by) {
        (false, Some(_)) => {
            tracing::warn!(target: LOG_TARGET, "--hash-by has no effect without a policy that hashes, such as --policy maglev")
        }
        (true, None) => {
            tracing::warn!(target: LOG_TARGET, "this --policy has no key without --hash-by, and picks any instance")
        }
        (true, Some(HashBy::Header(_) | HashBy::Cookie(_))) if args.mode != ProxyMode::Http => {
            tracing::warn!(target: LOG_TARGET,
                "--hash-by has no effect, because only HTTP has headers and cookies; use --hash-by source"
            );
        }
        _ => {}
    }
}

/// Several proxies may run on a machine, and their addresses distinguish them.
fn log_format(log: &LogArgs, listen: SocketAddr) -> LogFormat {
    match log.log_format {
        LogFormatName::Text => LogFormat::Text,
        LogFormatName::Json => {
            LogFormat::Json(Map::from_iter([("proxy".to_owned(), Value::from(listen.to_string()))]))
        }
    }
}

/// Waits for a signal to end. On SIGHUP, reopens the access log and reloads the TLS files.
async fn until_signal(proxy: &Proxy, signals: &mut Signals, hang_up: &mut Signal) {
    loop {
        tokio::select! {
            () = signals.next() => return,
            _ = hang_up.recv() => proxy.reopen_access_log(),
        }
        match proxy.renew_tls() {
            Ok(()) => tracing::info!(target: LOG_TARGET, "reloaded the TLS files"),
            Err(error) => {
                tracing::warn!(target: LOG_TARGET, %error, "a new TLS file cannot be used; keeping the previous one")
            }
        }
    }
}

fn dns_settings(args: &ProxyArgs, cell: &str) -> Option<dns::Settings> {
    let forward = Some(&args.dns_forward).filter(|to| !to.is_empty()).cloned().map(dns::Forward::to);
    Some(dns::Settings {
        listen: vec![args.dns_listen?],
        forward,
        ..dns::Settings::new(cell, &args.dns_domain)
    })
}

/// Only a proxy that replaces another may share its address.
async fn serve_dns(
    settings: dns::Settings,
    source: &Source,
    may_share: bool,
) -> Result<dns::Server, Failure> {
    for &address in settings.listen.iter().filter(|_| !may_share) {
        let free = std::net::UdpSocket::bind(address);
        free.map_err(|error| Failure::refused(dns::StartError::Listen { address, error }.to_string()))?;
    }
    let served = dns::Server::start_shared(settings, Services::new(source.snapshots())).await;
    served.map_err(|error| Failure::refused(error.to_string()))
}

/// The registry for the DNS server.
struct Services {
    snapshots: watch::Receiver<Arc<Snapshot>>,
    /// The latest snapshot that was provided.
    shown: Mutex<Arc<Snapshot>>,
}

impl Services {
    fn new(snapshots: watch::Receiver<Arc<Snapshot>>) -> Self {
        let shown = Mutex::new(Arc::clone(&snapshots.borrow()));
        Self { snapshots, shown }
    }
}

impl dns::Directory for Services {
    fn view(&self) -> dns::View {
        let snapshot = Arc::clone(&self.snapshots.borrow());
        *self.shown.lock() = Arc::clone(&snapshot);
        let services = snapshot.services.iter().map(|(name, instances)| {
            let of = |one: &Arc<Registered>| {
                Some((Arc::clone(&one.id), Arc::new(bramah_server::dns_instance(&one.instance)?)))
            };
            let service = dns::Service { instances: instances.values().filter_map(of).collect() };
            (Arc::clone(name), Arc::new(service))
        });
        dns::View { revision: snapshot.revision, services: services.collect() }
    }

    /// The changes of one revision may come in several snapshots, and each counts.
    async fn changed(&self, _: u64) {
        let mut snapshots = self.snapshots.clone();
        if snapshots.wait_for(|snapshot| !Arc::ptr_eq(snapshot, &self.shown.lock())).await.is_err() {
            // The client was closed, so the last known instances remain.
            std::future::pending::<()>().await;
        }
    }
}

/// Finds the routes and instances. Host names of `--to` are followed for as long as the second value exists.
async fn source(shared: &Shared, args: &ProxyArgs) -> Result<(Source, Option<Followed>), Failure> {
    let (wanted, flag) = match (&args.routes, &args.service, &args.leader) {
        (Some(table), ..) => (Wanted::Routes(table.clone()), format!("--routes {table}")),
        (_, Some(name), _) => (
            Wanted::Service(Chosen { service: name.clone(), tag: args.tag.clone() }),
            format!("--service {name}"),
        ),
        (.., Some(path)) => (Wanted::Leader(path.clone()), "--leader".to_owned()),
        // clap would name only one of the flags.
        _ if args.to.is_empty() => {
            return Err(Failure::usage("the proxy does not know where to send requests")
                .with_next("name a route table with --routes, a service with --service, an election with --leader, or addresses with --to"));
        }
        _ => {
            let (followed, told) = Followed::places(&args.to).await.map_err(|error| {
                Failure::refused(error.to_string())
                    .with_next("give an IP address with a port, or a name that this machine can resolve")
            })?;
            return Ok((Source::of_lists(told), Some(followed)));
        }
    };
    let mut options = SourceOptions::default();
    (options.state, options.strict, options.all_services) =
        (args.state.clone(), args.strict, args.dns_listen.is_some());
    options.store_key = args.tls.acme_key_file.as_deref().map(store_key).transpose()?;
    options.acme = args.tls.acme.as_deref().map(Acme::new);
    if let Some(acme) = &mut options.acme {
        acme.directory = args.tls.acme_directory.clone().unwrap_or(acme.directory.clone());
        acme.proxy_name = Some(host_name());
        acme.roots.clone_from(&args.tls.acme_ca_file);
    }
    match Source::of_cell(long_builder(shared, &format!("bramah proxy {flag}")), wanted, options).await {
        Ok(source) => Ok((source, None)),
        Err(SourceError::Cell(error)) => Err(match &args.service {
            Some(name) if !is_name(name) => Failure::from(error).with_next(name_in_registry(name)),
            _ => error.into(),
        }),
        Err(error) => Err(Failure::refused(error.to_string())),
    }
}

/// There is at least one.
fn listeners(args: &ProxyArgs) -> Vec<Listener> {
    let has_certificates =
        args.tls.tls_cert.is_some() || args.tls.tls_certs.is_some() || args.tls.acme_key_file.is_some();
    let first = if has_certificates && args.listen_tls.is_empty() { Listener::Tls } else { Listener::Plain };
    let tcp = args.listen_tcp.iter().map(|(route, address)| Listener::Tcp(*address, Arc::clone(route)));
    args.listen()
        .into_iter()
        .map(first)
        .chain(args.listen_tls.iter().copied().map(Listener::Tls))
        .chain(tcp)
        .collect()
}

fn options(args: &ProxyArgs) -> Options {
    let with_key = |own: std::path::PathBuf| TlsSettings {
        key: args.tls.upstream_key.clone().unwrap_or(own.clone()),
        certificates: own,
    };
    let mut options = Options::default();
    options.listeners = listeners(args);
    options.end_streams_at_stop = args.limits.drain.is_none();
    options.shutdown_delay = args.limits.shutdown_delay;
    options.allow_http = args.allow_http;
    options.keep_quiet_tcp = args.limits.stream_timeout.is_none();
    options.failure_statuses = args.failure_statuses;
    options.title_case_headers = args.title_case_headers;
    options.certificates.clone_from(&args.tls.tls_certs);
    options.client_roots.clone_from(&args.tls.tls_client_ca);
    options.upstream_certificate = args.tls.upstream_cert.clone().map(with_key);
    options.affinity_cookie.clone_from(&args.affinity_cookie);
    options.close_on_down = args.close_on_down;
    options.access_log.clone_from(&args.access_log);
    options.proxy_protocol_from.clone_from(&args.proxy_protocol_from);
    options.send_proxy_protocol = args.send_proxy_protocol;
    options
}

fn settings(args: ProxyArgs) -> Settings {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let limits = args.limits;
    let tls = args.tls;
    Settings {
        mode: match args.mode {
            ProxyMode::Http => Mode::Http,
            ProxyMode::Tcp => Mode::Tcp,
            ProxyMode::Udp => Mode::Udp { responses: args.udp_responses },
        },
        workers: args.workers.map_or(cores, usize::from),
        policy: args.policy.into(),
        hash_by: args.hash_by,
        seed: rand::random(),
        retries: Retries { tries: limits.tries, ..Retries::default() },
        upstream_http: match args.upstream_http {
            ProxyHttp::Http1 => UpstreamHttp::Http1,
            ProxyHttp::Http2 => UpstreamHttp::Http2,
        },
        tls: tls.tls_cert.zip(tls.tls_key).map(|(certificates, key)| TlsSettings { certificates, key }),
        upstream_tls: tls
            .upstream_ca
            .map(|roots| UpstreamTlsSettings { roots, name: tls.upstream_name.map(Arc::from) }),
        trust_forwarded: args.trust_forwarded,
        limits: Limits {
            connections: limits.max_connections,
            requests: limits.max_requests,
            head_bytes: limits.max_head as usize,
            headers: usize::from(limits.max_headers),
            body_bytes: if limits.max_body == 0 { u64::MAX } else { limits.max_body },
            streams: limits.max_streams,
            ..Limits::default()
        },
        times: Times {
            head: limits.head_timeout,
            idle: limits.idle_timeout,
            request: limits.request_timeout,
            each_try: limits.try_timeout,
            stream_idle: limits.stream_timeout.unwrap_or(Times::default().stream_idle),
            connect: limits.connect_timeout,
            upstream_idle: limits.upstream_idle_timeout,
        },
        admin: args.admin,
        ..Settings::default()
    }
}

impl From<StartError> for Failure {
    fn from(error: StartError) -> Self {
        Failure::refused(error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bramah_client::discovery::Instance;
    use dns::Directory;
    use futures_util::FutureExt;

    use super::*;

    /// Guarantee F-3: what changed by one revision may be told in parts, and DNS tells all of them.
    #[test]
    fn each_part_of_a_revision_is_told() {
        let part = |ids: &[&str]| {
            let of = |id: &&str| {
                let registered = Registered::new("web", *id, Instance::new("127.0.0.1", 80));
                (Arc::clone(&registered.id), Arc::new(registered))
            };
            let instances: BTreeMap<_, _> = ids.iter().map(of).collect();
            let mut snapshot = Snapshot::default();
            snapshot.revision = 7;
            snapshot.services.insert("web".into(), Arc::new(instances));
            Arc::new(snapshot)
        };
        let (snapshots, told) = watch::channel(part(&["a"]));
        let services = Services::new(told);
        let changed = || services.changed(7).now_or_never().is_some();
        let view = services.view();
        assert_eq!((view.revision, view.services["web"].instances.len()), (7, 1));
        assert!(!changed(), "nothing has changed");
        snapshots.send_replace(part(&["a", "b"]));
        assert!(changed());
        assert_eq!(services.view().services["web"].instances.len(), 2);
        assert!(!changed());
    }
}
