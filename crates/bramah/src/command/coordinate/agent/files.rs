//! The files of the agent: its configuration, its token and its ledger.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bramah_agent::config::{Context, File, Remark, Verdict};
use bramah_agent::{Config, Folder, Ledger, Local};
use futures_util::future::BoxFuture;

use super::machine;
use crate::cli::{AgentArgs, DEFAULT_ADDRESSES, Shared};
use crate::input;
use crate::output::Failure;

/// Log filters and programs that read the log know this name.
const LOG_TARGET: &str = "bramah::command::agent::files";

const MAX_FILE_BYTES: u64 = 4 << 20;

pub(super) struct Files {
    /// Each with whether its settings count.
    places: Vec<(PathBuf, bool)>,
    flags: Flags,
    token: Option<PathBuf>,
    folder: Option<Folder>,
}

/// They win over the files.
struct Flags {
    advertise: Option<IpAddr>,
    listen: Option<SocketAddr>,
    dns_listen: Option<SocketAddr>,
    data_dir: Option<PathBuf>,
    has_addresses: bool,
    has_node: bool,
    allows_scripts: bool,
    ignored: Vec<String>,
}

impl Flags {
    fn overridden(&self) -> Vec<(String, &'static str)> {
        let replaced = [
            (self.advertise.is_some(), "--advertise", ["advertise_addr", "bind_addr"].as_slice()),
            (self.listen.is_some(), "--listen", &["addresses.http", "ports.http"]),
            (self.dns_listen.is_some(), "--dns-listen", &["addresses.dns", "ports.dns"]),
            (self.data_dir.is_some(), "--data-dir", &["data_dir"]),
            (self.has_addresses, "--addresses", &["retry_join", "start_join"]),
            (self.has_node, "--node", &["node_name"]),
        ];
        let given = replaced.into_iter().filter(|(is_given, ..)| *is_given);
        let settings = given
            .flat_map(|(_, flag, settings)| settings.iter().map(move |setting| (setting.to_string(), flag)));
        settings
            .chain(self.ignored.iter().map(|name| (input::bare(name).to_lowercase(), "--ignore")))
            .collect()
    }
}

/// Fails if a setting that decides where traffic goes cannot be obeyed.
pub(super) fn refusal(report: &[Remark]) -> Result<(), String> {
    let refused = report.iter().filter(|remark| remark.verdict == Verdict::Refused);
    let lines = Vec::from_iter(
        refused.map(|remark| format!("\n  {}: {}", remark.setting.escape_debug(), remark.detail)),
    );
    if lines.is_empty() {
        return Ok(());
    }
    Err(format!(
        "the agent cannot obey its files; to do without a setting, add --ignore SETTING{}",
        lines.concat()
    ))
}

impl Files {
    pub(super) fn new(shared: &Shared, args: &AgentArgs) -> Files {
        let given = |path: &Option<PathBuf>| path.clone().filter(|path| !path.as_os_str().is_empty());
        let with_settings = args.consul_config.iter().map(|place| (place.clone(), true));
        let flags = Flags {
            advertise: args.advertise.filter(|address| !address.is_unspecified()),
            listen: args.listen,
            dns_listen: args.dns_listen,
            data_dir: given(&args.data_dir),
            has_addresses: shared.addresses.join(",") != DEFAULT_ADDRESSES,
            has_node: args.node.is_some(),
            allows_scripts: args.enable_local_script_checks,
            ignored: args.ignore.clone(),
        };
        let places =
            with_settings.chain(args.config_dir.iter().map(|place| (place.clone(), false))).collect();
        Files { places, flags, token: given(&shared.token_file), folder: None }
    }

    /// The files with the flags, whatever is refused in them.
    pub(super) fn read(&self) -> Result<Config, String> {
        let mut files = Vec::new();
        for (place, has_settings) in &self.places {
            for path in
                files_at(place).map_err(|error| format!("cannot read {}: {error}", place.display()))?
            {
                files.push(File {
                    name: path.display().to_string(),
                    text: read(&path)?,
                    has_settings: *has_settings,
                });
            }
        }
        let flags = &self.flags;
        let context = Context {
            interfaces: machine::interfaces(),
            look_up: Some(|address| address.to_socket_addrs().ok()?.next()),
            allows_scripts: flags.allows_scripts,
            overridden: flags.overridden(),
        };
        let mut config = Config::read(&files, &context)?;
        config.advertise = flags.advertise.or(config.advertise);
        config.data_dir = flags.data_dir.clone().or(config.data_dir);
        config.listen.http = flags.listen.map_or(config.listen.http, |address| vec![address]);
        config.listen.dns = flags.dns_listen.map_or(config.listen.dns, |address| vec![address]);
        Ok(config)
    }

    /// The configuration to run with.
    pub(super) fn obey(&self) -> Result<Config, String> {
        let config = self.read()?;
        refusal(&config.report)?;
        config
            .report
            .iter()
            .filter(|remark| remark.verdict == Verdict::Ignored)
            .for_each(|remark| tracing::warn!(target: LOG_TARGET, "{remark}"));
        Ok(config)
    }

    /// `None` without a folder that the agent can write.
    pub(super) fn open_ledger(&mut self, path: Option<&Path>) -> Result<Option<Ledger>, Failure> {
        let without = |why: String| {
            tracing::warn!(target: LOG_TARGET,
                "{why}, so the host keeps no registrations, and cannot serve during an outage; use --data-dir"
            );
            Ok(None)
        };
        let Some(path) = path else { return without("the agent has no data folder".to_owned()) };
        let unwritable = |error| without(format!("cannot write in {}: {error}", path.display()));
        let folder = match Folder::open(path) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                return Err(Failure::refused(format!(
                    "another agent uses {}; stop it, or choose another --data-dir",
                    path.display()
                )));
            }
            Err(error) => return unwritable(error),
            Ok(folder) => folder,
        };
        let saved = match folder.read() {
            Err(error) => return without(format!("cannot read {}: {error}", folder.file.display())),
            Ok(saved) => saved,
        };
        let ledger = Ledger::open(saved.as_deref(), machine::boot()).map_err(|why| {
            Failure::usage(format!("cannot use {}: {why}", folder.file.display())).with_next(
                "remove the file to start as a new host, which loses what programs have registered over HTTP",
            )
        })?;
        if let Err(error) = folder.save(&ledger.encode()) {
            return unwritable(error);
        }
        self.folder = Some(folder);
        Ok(Some(ledger))
    }
}

fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> BoxFuture<'static, Result<T, String>> {
    Box::pin(async { tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())? })
}

impl Local for Files {
    fn config(self: Arc<Self>) -> BoxFuture<'static, Result<Config, String>> {
        blocking(move || self.obey())
    }

    fn token(self: Arc<Self>) -> BoxFuture<'static, Result<Option<String>, String>> {
        blocking(move || {
            let text = self.token.as_deref().map(read).transpose()?;
            let token = text.map(|text| {
                String::from_iter(
                    input::bare(&text).rsplit("Bearer ").take(1).flat_map(str::split_whitespace),
                )
            });
            Ok(token.filter(|token| !token.is_empty()))
        })
    }

    fn save(self: Arc<Self>, ledger: Vec<u8>) -> BoxFuture<'static, Result<(), String>> {
        blocking(move || {
            let folder = self.folder.as_ref().ok_or("the agent has no data folder")?;
            folder.save(&ledger).map_err(|error| format!("cannot write {}: {error}", folder.file.display()))
        })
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
