//! `bramah server`: runs a replica, until a signal ends it.

use std::time::Duration;

use bramah_server::internal::memory_limit_of;
use bramah_server::{LogOptions, Member, Server, ServerConfig, StartError, Tuning, dns};
use serde_json::{Map, Value};

use crate::cli::ServerArgs;
use crate::command::helpers::process::{Signals, raise_open_files_limit};
use crate::command::helpers::scheduled_backups::schedule;
use crate::command::helpers::service_manager;
use crate::command::helpers::tied::exit_with_parent;
use crate::command::operate::backup::restore_at_start;
use crate::log::{self, LogFormat};
use crate::output::{Failure, with_causes};
use crate::settings::value::{self, MemberAddresses};
use crate::settings::{Settings, source};

/// Log filters and programs that read the log know this name.
const LOG_TARGET: &str = "bramah::command::server";

/// Runs the replica, and returns once it has stopped.
pub async fn run(args: ServerArgs) -> Result<(), Failure> {
    if let Some(parent) = args.exit_with_parent {
        exit_with_parent(parent)?;
    }
    let values = source::environment(std::env::vars_os())
        .and_then(|environment| source::collect(args.config.as_deref(), environment, args.flags));
    let settings =
        values.and_then(Settings::from_values).map_err(|error| Failure::usage(error.to_string()))?;
    raise_open_files_limit();
    bramah_server::report_panics();
    log::start(&settings.log_level, log_format(&settings))?;
    if let Some(warning) = crate::platform::NOT_FOR_PRODUCTION {
        tracing::warn!(target: LOG_TARGET, "{warning}");
    }
    let own = settings.clone();
    let unreachable = tokio::task::spawn_blocking(move || own.unreachable()).await.unwrap_or_default();
    for warning in settings.warnings.iter().chain(&unreachable) {
        tracing::warn!(target: LOG_TARGET, "{warning}");
    }
    // This comes before the start, which may take a while, so that a signal stops the replica properly then,
    // too.
    let mut signals = Signals::install()?;
    let stop_timeout = settings.stop_timeout;
    let mut options = settings.options.clone();
    let limit = options.memory_limit.map(|limit| limit.min(memory_limit_of(None).unwrap_or(limit)));
    crate::memory_limit::adapt_to(limit.unwrap_or(u64::MAX));
    // The schedule reports a folder that is missing, and the replica serves without it.
    if let Some(Err(error)) = settings.backup_folder_to_create().map(std::fs::create_dir_all) {
        tracing::warn!(target: LOG_TARGET, %error, "the folder of `backup.to` cannot be created");
    }
    let backups = settings.backups.clone();
    options.backups =
        backups.map(|settings| schedule(settings, |name| std::env::var_os(name))).transpose()?;
    let restore = settings.restore.clone();
    let mut config = server_config(settings);
    let starting = async {
        if let Some(restore) = restore {
            restore_at_start(restore, &mut config, &options).await?;
        }
        Ok::<_, Failure>(Server::start_with(config, options).await?)
    };
    let server = tokio::select! {
        server = starting => server?,
        () = signals.next() => return Ok(()),
    };
    tracing::info!(target: LOG_TARGET, clients = %server.client_address(), peers = %server.peer_address(), "the replica is running");
    service_manager::tell("READY=1");
    tokio::select! {
        () = server.failed() => Err(ended(&server)),
        () = signals.next() => stop(server, signals, stop_timeout).await,
    }
}

fn ended(server: &Server) -> Failure {
    let trouble = server.status().trouble;
    Failure::refused(format!("the replica cannot continue and has stopped: {trouble}"))
}

/// Finishes what is under way and hands over leadership, within the limit (guarantee G-12). A second signal
/// ends the process at once.
async fn stop(server: Server, mut signals: Signals, limit: Duration) -> Result<(), Failure> {
    tracing::info!(target: LOG_TARGET, ?limit, "stopping; a second signal ends the process at once");
    service_manager::tell("STOPPING=1");
    tokio::select! {
        () = server.stop() => Ok(()),
        () = signals.next() => exit_now("a second signal came before the replica had stopped"),
        () = tokio::time::sleep(limit) => exit_now("the replica did not stop within `stop_timeout`"),
    }
}

/// Ends the process without waiting: everything acknowledged is on the disks of a majority.
fn exit_now(why: &str) -> ! {
    log::finish(Some(&Failure::refused(why)), false);
    std::process::exit(crate::output::Exit::Refused.code().into())
}

/// Settings for DNS, with each member that has an IP address as a name server.
fn dns(settings: &Settings) -> Option<dns::Settings> {
    if settings.dns_listen.is_empty() {
        return None;
    }
    let usual = dns::Settings::new(&settings.cell, &settings.dns_domain);
    let name_servers: Vec<_> = settings.members.iter().filter_map(name_server).collect();
    Some(dns::Settings {
        listen: settings.dns_listen.clone(),
        ttl: settings.dns_ttl.as_secs().try_into().unwrap_or(u32::MAX),
        forward: Some(&settings.dns_forward).filter(|to| !to.is_empty()).cloned().map(dns::Forward::to),
        none_healthy: if settings.dns_names_unhealthy {
            dns::NoneHealthy::All
        } else {
            dns::NoneHealthy::Nothing
        },
        name_servers: if name_servers.is_empty() { usual.name_servers.clone() } else { name_servers },
        ..usual
    })
}

fn name_server(member: &MemberAddresses) -> Option<dns::NameServer> {
    let (host, _) = value::address(&member.clients).ok()?;
    let address = host.trim_matches(['[', ']']).parse().ok()?;
    Some(dns::NameServer { label: format!("ns{}", member.id), addresses: vec![address] })
}

/// The settings for the library.
fn server_config(settings: Settings) -> ServerConfig {
    let dns = dns(&settings);
    let usual = Tuning::default();
    let members = settings.members.into_iter().map(|member| {
        let addresses = Member { peer_address: member.peers, client_address: member.clients };
        (member.id, addresses)
    });
    ServerConfig {
        cell: settings.cell,
        replica: settings.replica,
        data: settings.data,
        clients_listen: settings.clients_listen,
        peers_listen: settings.peers_listen,
        members: members.collect(),
        bootstrap: settings.bootstrap,
        replace: settings.replace,
        join: settings.join,
        max_connections: settings.max_connections as usize,
        token_key_file: settings.token_key_file,
        dns,
        tuning: Tuning {
            heartbeat: settings.heartbeat,
            election_min: settings.election_min,
            election_max: settings.election_max,
            founding_wait: if settings.bootstrap_unanimous { Duration::MAX } else { usual.founding_wait },
            slow_disk: settings.slow_disk,
            digest_interval: settings.digest_interval,
            snapshot_log_bytes: settings.snapshot_log_bytes,
            newest_version: settings.hold_version.unwrap_or(usual.newest_version),
            log: LogOptions { segment_bytes: settings.log_segment_bytes, ..LogOptions::default() },
            ..usual
        },
    }
}

impl From<StartError> for Failure {
    fn from(error: StartError) -> Self {
        match error {
            // Starting again does not help, and a service manager does not try it after this exit code.
            StartError::Config(_) => Failure::usage(with_causes(&error)),
            _ => Failure::refused(with_causes(&error)),
        }
    }
}

/// The earlier form of [`log::start`].
#[deprecated(note = "use `log::start`")]
pub fn start_log(level: &str, json: bool) -> Result<(), Failure> {
    log::start(level, if json { LogFormat::Json(Map::new()) } else { LogFormat::Text })
}

/// The format of the log. In JSON, each message says which replica wrote it.
fn log_format(settings: &Settings) -> LogFormat {
    if !settings.log_json {
        return LogFormat::Text;
    }
    let cell = Value::from(settings.cell.as_str());
    let replica = Value::from(settings.replica);
    LogFormat::Json(Map::from_iter([("cell".to_owned(), cell), ("replica".to_owned(), replica)]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::file;

    #[test]
    fn the_defaults_of_the_table_are_those_of_the_library() {
        let text = "cell = \"a\"\nreplica = 1\ndata = \"d\"\nmembers = \"1=a:2/a:1\"";
        let mut values = source::Values::default();
        values.override_with(file::parse(text, "test").expect("TOML")).expect("values of their kinds");
        let settings = Settings::from_values(values).expect("valid settings");
        // The library documents these values as the meaning of `None`.
        let mut library = bramah_server::ServerOptions::default();
        assert_eq!(
            (library.http_client_rate.replace(1_000), library.leader_priority.replace(1)),
            (None, None)
        );
        assert_eq!(library.replace_after.replace(std::time::Duration::from_secs(600)), None);
        assert!(library.memory_limit.is_some() && library.client_threads.is_some());
        // These are derived from the table, which the library does not have.
        library.shared_settings.clone_from(&settings.options.shared_settings);
        // As text, so that a new field is compared, too.
        assert_eq!(format!("{:?}", settings.options), format!("{library:?}"));
        assert_eq!(format!("{:?}", server_config(settings).tuning), format!("{:?}", Tuning::default()));
    }
}
