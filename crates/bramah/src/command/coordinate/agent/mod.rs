//! `bramah agent`: stands in for Consul's agent on this host, until a signal ends it.

mod machine;
mod files;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bramah_agent::config::{Remark, Verdict};
use bramah_agent::{Agent, Config, Options, Ports, check_tls, transport};
use bramah_client::Client;
use serde_json::{Map, json};
use tokio::signal::unix::{SignalKind, signal};

use self::files::{Files, refusal};
use crate::cli::{AgentArgs, LogFormatName, Shared};
use crate::command::helpers::connect::{client_with_lease, host_name, tls_settings};
use crate::command::helpers::process::{Signals, raise_open_files_limit};
use crate::command::helpers::service_manager;
use crate::log::{self, LogFormat};
use crate::output::{Exit, Failure, Printer};

/// Log filters and programs that read the log know this name.
const LOG_TARGET: &str = "bramah::command::agent";

/// Runs the agent, and returns once it has stopped.
pub async fn run(shared: &Shared, args: AgentArgs) -> Result<(), Failure> {
    let mut files = Files::new(shared, &args);
    if args.check {
        return check(shared, files.read().map_err(Failure::usage)?);
    }
    let is_json = args.log.log_format == LogFormatName::Json;
    log::start(&args.log.log_level, if is_json { LogFormat::Json(Map::new()) } else { LogFormat::Text })?;
    raise_open_files_limit();
    let mut signals = Signals::install()?;
    let mut hang_up = signal(SignalKind::hangup()).map_err(refused)?;
    let mut shutdown = signal(SignalKind::user_defined2()).map_err(refused)?;
    let config = files.obey().map_err(Failure::usage)?;
    let node = args.node.or(config.node_name.clone()).unwrap_or_else(host_name);
    let mut shared = shared.clone();
    if !config.replicas.is_empty() {
        shared.addresses.clone_from(&config.replicas);
    }
    let ports = Ports::open(&config.listen).await.map_err(refused)?;
    let addresses = ports.addresses();
    let advertise = config.advertise;
    let agent = Agent::new(Options {
        node: node.clone(),
        replicas: shared.addresses.clone(),
        transport: transport(tls_settings(&shared.tls).as_ref()).map_err(Failure::usage)?,
        ledger: files.open_ledger(config.data_dir.as_deref())?,
        config,
        local: Arc::new(files),
    });
    let joining = async {
        let client = connect(&shared, &node, args.lease).await?;
        let address = match advertise {
            Some(address) => address,
            None => own_address(&client)
                .await
                .ok_or_else(|| Failure::usage("cannot find this host's address; use --advertise"))?,
        };
        agent.attach(client, address.to_string());
        Ok(())
    };
    let attending = async {
        agent.ready().await;
        announce(&shared, &node, &agent.address(), addresses)?;
        service_manager::tell("READY=1");
        while hang_up.recv().await.is_some() {
            if let Err(why) = agent.reload().await {
                tracing::error!(target: LOG_TARGET, "the configuration stays as it was: {why}");
            }
        }
        Ok::<_, Failure>(())
    };
    let ending = async {
        let leaves = tokio::select! {
            biased;
            _ = shutdown.recv() => true,
            () = signals.next() => agent.leaves_on_terminate(),
        };
        if leaves && let Err(why) = agent.leave().await {
            tracing::warn!(target: LOG_TARGET, "cannot leave the cell, so the node becomes critical instead: {why}");
        }
        agent.stop();
        std::future::pending().await
    };
    tokio::select! {
        result = agent.run(ports) => result.map_err(refused),
        result = async { tokio::try_join!(joining, attending) } => result.map(drop),
        result = ending => result,
    }
}

fn refused(why: impl ToString) -> Failure {
    Failure::refused(why.to_string())
}

/// Prints what would become of each setting, and fails if the agent would not start.
fn check(
    shared: &Shared,
    Config { mut report, listen, check_tls: of_checks, .. }: Config,
) -> Result<(), Failure> {
    if let Some(Err(why)) = listen.https.as_ref().map(check_tls) {
        report.retain(|remark| remark.setting != "ports.https");
        report.push(Verdict::Refused.on("ports.https", why));
    }
    // The agent starts nevertheless, but its checks with TLS fail.
    if let Some(Err(why)) = of_checks.map(|files| files.read()) {
        report.retain(|remark| remark.setting != "enable_agent_tls_for_checks");
        report.push(
            Verdict::Ignored
                .on("enable_agent_tls_for_checks", format!("checks with TLS stay critical: {why}")),
        );
    }
    let lines = Vec::from_iter(report.iter().map(Remark::to_string));
    let text = if lines.is_empty() { "The files set nothing.".to_owned() } else { lines.join("\n") };
    Printer { json: shared.is_json() }.answer(text, json!({ "settings": report }))?;
    refusal(&report).map_err(Failure::usage)
}

fn announce(shared: &Shared, node: &str, address: &str, ports: [Vec<SocketAddr>; 3]) -> Result<(), Failure> {
    let [listen, https, dns] =
        ports.map(|all| Vec::from_iter(all.iter().map(SocketAddr::to_string)).join(","));
    let mut text = format!("The agent of the node {node} ({address}) is running");
    for (words, addresses) in [(" on", &listen), (", with HTTPS on", &https), (", with DNS on", &dns)] {
        text.extend((!addresses.is_empty()).then(|| format!("{words} {addresses}")));
    }
    let answer = json!({ "node": node, "address": address, "listen": listen, "https_listen": https, "dns_listen": dns });
    Printer { json: shared.is_json() }.answer(format!("{text}."), answer)
}

/// A host may start before the cell does.
async fn connect(shared: &Shared, node: &str, lease: Duration) -> Result<Client, Failure> {
    loop {
        match client_with_lease(shared, &format!("bramah agent of {node:.64}"), lease).await {
            Err(failure) if failure.exit == Exit::Unavailable => {
                tracing::warn!(target: LOG_TARGET, "waiting for the cell: {}", failure.message)
            }
            result => return result,
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// The address from which this host reaches the cell. Connecting a UDP socket sends nothing.
async fn own_address(client: &Client) -> Option<IpAddr> {
    tokio::net::lookup_host(client.session()?.address).await.ok()?.find_map(|replica| {
        let socket =
            std::net::UdpSocket::bind(if replica.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).ok()?;
        socket.connect(replica).and_then(|()| socket.local_addr()).ok().map(|own| own.ip())
    })
}
