//! The flags of `bramah agent`.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use super::log::LogArgs;
use super::path::parse_path;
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
    /// Address for Consul's HTTP API
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:8500", value_parser = input::socket_address)]
    pub listen: SocketAddr,
    /// Address for DNS queries in the zone `consul`
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:8600", value_parser = input::socket_address)]
    pub dns_listen: SocketAddr,
    /// Folder with Consul's .json and .hcl files, or one such file, whose services and checks are registered. It may be
    /// repeated. SIGHUP reads them again
    #[arg(long, alias = "config-file", value_name = "PATH", value_parser = parse_path())]
    pub config_dir: Vec<PathBuf>,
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
