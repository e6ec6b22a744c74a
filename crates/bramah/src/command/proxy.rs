//! `bramah proxy`: forwards requests to the instances of a service, until a signal ends it.

use std::net::SocketAddr;
use std::sync::Arc;

use bramah_client::Client;
use bramah_client::discovery::{Registered, Snapshot};
use bramah_proxy::{
    Chosen, Followed, Limits, Mode, Proxy, Retries, Settings, StartError, Stopped, Times, TlsSettings,
    UpstreamHttp, UpstreamTlsSettings, Upstreams,
};
use parking_lot::Mutex;
use serde_json::{Map, Value, json};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

use bramah_server::dns;

use super::connect::long_client;
use super::server::{Signals, exit_with_parent};
use crate::cli::{LogArgs, LogFormatName, ProxyArgs, ProxyHttp, ProxyMode, Shared};
use crate::log::{self, LogFormat};
use crate::numbers::with_noun;
use crate::output::{Failure, Printer};

/// Runs the proxy, and returns once it has stopped.
pub async fn run(shared: &Shared, args: ProxyArgs) -> Result<(), Failure> {
    if let Some(parent) = args.exit_with_parent {
        exit_with_parent(parent)?;
    }
    log::start(&args.log.log_level, log_format(&args.log, args.listen))?;
    let mut signals = Signals::install()?;
    if args.cell {
        return super::cell_proxy::run(shared, &args, signals).await;
    }
    let mut hang_up = signal(SignalKind::hangup())
        .map_err(|error| Failure::refused(format!("cannot listen for signals: {error}")))?;
    // The source must exist until the end.
    let (source, told) = instances(shared, &args).await?;
    let dns = match args.dns_listen {
        Some(listen) => Some(source.serve_dns(listen, &args).await?),
        None => None,
    };
    let count = told.borrow().instances.len();
    let instances = with_noun(count as u64, "instance");
    let drain = args.limits.drain;
    let proxy = Proxy::start(settings(args), told).await?;
    let admin = proxy.admin_address().map(|address| address.to_string());
    let text = match &admin {
        Some(admin) => format!(
            "The proxy is running on {} for {instances}; metrics are at http://{admin}/metrics.",
            proxy.address()
        ),
        None => format!("The proxy is running on {} for {instances}.", proxy.address()),
    };
    let dns_address = dns.as_ref().and_then(|dns| dns.addresses().first().map(ToString::to_string));
    let answer = json!({ "listen": proxy.address().to_string(), "admin": admin, "dns": dns_address, "instances": count });
    Printer { json: shared.is_json() }.answer(text, answer)?;

    until_signal(&proxy, &mut signals, &mut hang_up).await;
    tracing::info!(limit = ?drain, "stopping; a second signal ends the process at once");
    tokio::select! {
        stopped = proxy.stop(drain) => match stopped {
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

/// Several proxies may run on a machine, and their addresses distinguish them.
fn log_format(log: &LogArgs, listen: SocketAddr) -> LogFormat {
    match log.log_format {
        LogFormatName::Text => LogFormat::Text,
        LogFormatName::Json => {
            LogFormat::Json(Map::from_iter([("proxy".to_owned(), Value::from(listen.to_string()))]))
        }
    }
}

/// Waits for a signal to end. On SIGHUP, reloads the TLS files.
async fn until_signal(proxy: &Proxy, signals: &mut Signals, hang_up: &mut Signal) {
    loop {
        tokio::select! {
            () = signals.next() => return,
            _ = hang_up.recv() => match proxy.renew_tls() {
                Ok(()) => tracing::info!("reloaded the TLS files"),
                Err(error) => tracing::warn!(%error, "the new TLS files cannot be used; the proxy keeps the previous ones"),
            },
        }
    }
}

/// Provides the instances for as long as it exists.
enum Source {
    Places { _followed: Followed },
    Registry { client: Client, _followed: Followed },
}

impl Source {
    async fn serve_dns(&self, listen: SocketAddr, args: &ProxyArgs) -> Result<dns::Server, Failure> {
        let Source::Registry { client, .. } = self else {
            return Err(Failure::usage("--dns-listen needs a cell: use --service"));
        };
        let cell = client.session().map(|session| session.cell).unwrap_or_default();
        let follower = client.registry().follow_all().await?;
        let forward = Some(&args.dns_forward).filter(|to| !to.is_empty()).cloned().map(dns::Forward::to);
        let usual = dns::Settings::new(&cell, &args.dns_domain);
        let settings = dns::Settings { listen: vec![listen], forward, ..usual };
        let services = Services::new(follower.subscribe(), follower);
        let served = dns::Server::start(settings, services).await;
        served.map_err(|error| Failure::refused(error.to_string()))
    }
}

/// The registry for the DNS server.
struct Services<F> {
    snapshots: watch::Receiver<Arc<Snapshot>>,
    /// The latest snapshot that was provided.
    shown: Mutex<Arc<Snapshot>>,
    /// It provides snapshots for as long as it exists.
    _follower: F,
}

impl<F> Services<F> {
    fn new(snapshots: watch::Receiver<Arc<Snapshot>>, follower: F) -> Self {
        let shown = Mutex::new(Arc::clone(&snapshots.borrow()));
        Self { snapshots, shown, _follower: follower }
    }
}

impl<F: Send + Sync + 'static> dns::Directory for Services<F> {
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

/// Finds the instances.
async fn instances(
    shared: &Shared,
    args: &ProxyArgs,
) -> Result<(Source, watch::Receiver<Arc<Upstreams>>), Failure> {
    // clap would name only one of the two flags.
    if args.service.is_none() && args.to.is_empty() {
        return Err(Failure::usage("the proxy does not know where to send requests")
            .with_next("name a registered service with --service, or addresses with --to"));
    }
    if let Some(service) = &args.service {
        let client = long_client(shared, &format!("bramah proxy --service {service}")).await?;
        let follower = client.registry().follow(service).await?;
        let chosen = Chosen { service: service.clone(), tag: args.tag.clone() };
        let (followed, told) = Followed::start(follower, chosen).await;
        return Ok((Source::Registry { client, _followed: followed }, told));
    }
    let (followed, told) = Followed::places(&args.to).await.map_err(|error| {
        Failure::refused(error.to_string())
            .with_next("give an IP address with a port, or a name that this machine can resolve")
    })?;
    Ok((Source::Places { _followed: followed }, told))
}

fn settings(args: ProxyArgs) -> Settings {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let limits = args.limits;
    let tls = args.tls;
    Settings {
        listen: args.listen,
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
            body_bytes: limits.max_body,
            ..Limits::default()
        },
        times: Times {
            head: limits.head_timeout,
            idle: limits.idle_timeout,
            request: limits.request_timeout,
            each_try: limits.try_timeout,
            stream_idle: limits.stream_timeout,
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
        let services = Services::new(told, ());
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
