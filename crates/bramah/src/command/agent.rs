//! `bramah agent`: stands in for Consul's agent on this host, until a signal ends it.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bramah_agent::{Agent, Config, Local, Options};
use bramah_client::Client;
use serde_json::{Map, json};
use tokio::signal::unix::{SignalKind, signal};

use super::connect::{client_with_lease, host_name, tls_settings};
use super::server::{Signals, raise_open_files_limit};
use super::service_manager;
use crate::cli::{AgentArgs, LogFormatName, Shared};
use crate::input;
use crate::log::{self, LogFormat};
use crate::output::{Exit, Failure, Printer};

const MAX_FILE_BYTES: u64 = 4 << 20;

/// Runs the agent, and returns once it has stopped.
pub async fn run(shared: &Shared, args: AgentArgs) -> Result<(), Failure> {
    let is_json = args.log.log_format == LogFormatName::Json;
    log::start(&args.log.log_level, if is_json { LogFormat::Json(Map::new()) } else { LogFormat::Text })?;
    raise_open_files_limit();
    let mut signals = Signals::install()?;
    let mut hang_up = signal(SignalKind::hangup()).map_err(refused)?;
    let token = shared.token_file.clone().filter(|file| !file.as_os_str().is_empty());
    let local =
        Arc::new(Files { places: args.config_dir, allows_scripts: args.enable_local_script_checks, token });
    let config = local.config().map_err(Failure::usage)?;
    let node = args.node.or(config.node_name.clone()).unwrap_or_else(host_name);
    let client = tokio::select! {
        client = connect(shared, &node, args.lease) => client?,
        () = signals.next() => return Ok(()),
    };
    let advertise = match args.advertise.filter(|address| !address.is_unspecified()) {
        Some(address) => address,
        None => own_address(&client)
            .await
            .ok_or_else(|| Failure::usage("cannot find this host's address; use --advertise"))?,
    };
    let options = Options {
        node: node.clone(),
        advertise: advertise.to_string(),
        listen: args.listen,
        dns_listen: args.dns_listen,
        replicas: shared.addresses.clone(),
        tls: tls_settings(&shared.tls),
        config,
        local,
    };
    let agent = Agent::listen(options, client).await.map_err(refused)?;
    let attending = async {
        agent.ready().await;
        let [listen, dns] = agent.addresses().map(|it| it.map(|it| it.to_string()).unwrap_or_default());
        let text =
            format!("The agent of the node {node} ({advertise}) is running on {listen}, with DNS on {dns}.");
        let answer = json!({ "node": node, "address": advertise, "listen": listen, "dns_listen": dns });
        Printer { json: shared.is_json() }.answer(text, answer)?;
        service_manager::tell("READY=1");
        while hang_up.recv().await.is_some() {
            if let Err(why) = agent.reload().await {
                tracing::error!("the configuration stays as it was: {why}");
            }
        }
        Ok(())
    };
    let mut running = agent.run();
    tokio::select! {
        result = &mut running => return result.map_err(refused),
        result = attending => return result,
        () = signals.next() => agent.stop(),
    }
    running.await.map_err(refused)
}

fn refused(why: impl ToString) -> Failure {
    Failure::refused(why.to_string())
}

/// A host may start before the cell does.
async fn connect(shared: &Shared, node: &str, lease: Duration) -> Result<Client, Failure> {
    loop {
        match client_with_lease(shared, &format!("bramah agent of {node:.64}"), lease).await {
            Err(failure) if failure.exit == Exit::Unavailable => {
                tracing::warn!("waiting for the cell: {}", failure.message)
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

struct Files {
    places: Vec<PathBuf>,
    allows_scripts: bool,
    token: Option<PathBuf>,
}

impl Local for Files {
    fn config(&self) -> Result<Config, String> {
        let mut config = Config::default();
        for place in &self.places {
            for file in
                files_at(place).map_err(|error| format!("cannot read {}: {error}", place.display()))?
            {
                let ignored = config
                    .add(&read(&file)?, self.allows_scripts)
                    .map_err(|why| format!("{}: {why}", file.display()))?;
                if !ignored.is_empty() {
                    tracing::warn!("{}: ignored {}", file.display(), ignored.join(", "));
                }
            }
        }
        Ok(config)
    }

    fn token(&self) -> Result<Option<String>, String> {
        let text = self.token.as_deref().map(read).transpose()?;
        Ok(text.map(|text| {
            input::bare(&text).rsplit("Bearer ").take(1).flat_map(str::split_whitespace).collect()
        }))
    }
}

/// In the order of their names, as Consul reads them. Editors keep hidden copies.
fn files_at(place: &Path) -> std::io::Result<Vec<PathBuf>> {
    if place.is_file() {
        return Ok(vec![place.to_owned()]);
    }
    let mut files = place.read_dir()?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<_>>>()?;
    files.retain(|file| {
        let name = file.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
        !name.starts_with('.') && (name.ends_with(".json") || name.ends_with(".hcl")) && !file.is_dir()
    });
    files.sort();
    Ok(files)
}

fn read(file: &Path) -> Result<String, String> {
    let bytes = std::fs::File::open(file).and_then(|file| input::read_at_most(file, MAX_FILE_BYTES));
    let text = bytes
        .map_err(|error| error.to_string())
        .and_then(|it| input::text(&it.ok_or("it is larger than 4 MiB")?));
    text.map_err(|why| format!("cannot read {}: {why}", file.display()))
}
