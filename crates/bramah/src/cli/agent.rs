//! The flags of `bramah agent`.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use super::log::LogArgs;
use super::path::{parse_path, parse_path_or_none};
use crate::input;

/// `bramah agent`.
#[derive(Debug, Args)]
#[command(mut_arg("log_level", |level| level.default_value("info")))]
pub struct AgentArgs {
    /// Name of this node [default: `node_name` in the configuration files, or the host name]
    #[arg(long, value_name = "NAME")]
    pub node: Option<String>,
    /// Address at which others reach this host [default: the one from which it reaches the cell]
    #[arg(long, value_name = "IP")]
    pub advertise: Option<IpAddr>,
    /// Address for Consul's HTTP API [default: as in the configuration files, or 127.0.0.1:8500]
    #[arg(long, value_name = "IP:PORT", value_parser = input::socket_address)]
    pub listen: Option<SocketAddr>,
    /// Address for DNS queries [default: as in the configuration files, or 127.0.0.1:8600]
    #[arg(long, value_name = "IP:PORT", value_parser = input::socket_address)]
    pub dns_listen: Option<SocketAddr>,
    /// Folder with Consul's .json and .hcl files, or one such file. The agent obeys its settings, runs its watches, and registers
    /// its services and checks. It may be repeated. Flags win. SIGHUP reads the files again
    #[arg(long, value_name = "PATH", value_parser = parse_path())]
    pub consul_config: Vec<PathBuf>,
    /// Like --consul-config, but only the services, the checks, `node_name` and `node_meta` count
    #[arg(long, alias = "config-file", value_name = "PATH", value_parser = parse_path())]
    pub config_dir: Vec<PathBuf>,
    /// Do without this setting in the files, such as one that would stop the start. It may be repeated
    #[arg(long, value_name = "SETTING", value_delimiter = ',')]
    pub ignore: Vec<String>,
    /// Only print which settings in the files would be obeyed, ignored or refused. It opens no port and no connection
    #[arg(long)]
    pub check: bool,
    /// Folder in which the host keeps its registrations [default: `data_dir` in the configuration files]
    #[arg(long, value_name = "FOLDER", env = "BRAMAH_AGENT_DATA_DIR", value_parser = parse_path_or_none())]
    pub data_dir: Option<PathBuf>,
    /// Run the script checks in those files
    #[arg(long)]
    pub enable_local_script_checks: bool,
    /// If this process dies or is cut off, its node becomes critical after this time
    #[arg(long, default_value = "12s", value_parser = input::duration)]
    pub lease: Duration,
    /// The log.
    #[command(flatten)]
    pub log: LogArgs,
}
