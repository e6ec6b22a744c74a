//! The flags of `bramah init`.

use std::num::NonZeroU16;
use std::path::PathBuf;

use bramah_server::internal::Principal;
use clap::Args;
use serde::{Deserialize, Serialize};

use super::path::parse_path;
use crate::input;

/// `bramah init`.
#[derive(Debug, Args)]
pub struct InitArgs {
    /// The IP address or host name of each replica; usually three or five
    #[arg(value_name = "HOST", required = true)]
    pub hosts: Vec<String>,
    /// Name of the cell
    #[arg(long, value_name = "NAME", required_unless_present_any = ["addition", "restore_from"])]
    pub cell: Option<String>,
    /// The folder that gets a folder for each host, and one for the administrator [default: the name of the cell]
    #[arg(long, value_name = "FOLDER", required_unless_present = "cell", value_parser = parse_path())]
    pub out: Option<PathBuf>,
    /// The administrator's principal [default: admin, or that of --like]
    #[arg(long, value_name = "PRINCIPAL", conflicts_with_all = ["addition", "restore_from"], value_parser = input::principal)]
    pub admin: Option<Principal>,
    /// Share the authority and the token key with the cell of this administrator's folder, such as west/admin
    #[arg(long, value_name = "FOLDER", conflicts_with = "addition", value_parser = parse_path())]
    pub like: Option<PathBuf>,
    /// Let the replicas restore the cell of --like from its backups in this folder or s3://BUCKET/PREFIX. The name, the ports and all
    /// credentials stay
    #[arg(long, value_name = "PLACE", requires = "like")]
    pub restore_from: Option<String>,
    /// What all replicas have.
    #[command(flatten)]
    pub plan: CellPlan,
    /// Write the folder of a further or replacing replica for the cell in --out
    #[arg(long, group = "addition")]
    pub add_replica: bool,
    /// Write the folder of an agent for the cell in --out
    #[arg(long, group = "addition")]
    pub add_agent: bool,
}

/// The choices that also apply to replicas which are added later.
#[derive(Debug, Args, Serialize, Deserialize)]
#[group(conflicts_with_all = ["addition", "restore_from"])]
pub struct CellPlan {
    /// The port for clients
    #[arg(long, value_name = "PORT", default_value = "7501")]
    pub client_port: NonZeroU16,
    /// The port for the other replicas
    #[arg(long, value_name = "PORT", default_value = "7502")]
    pub peer_port: NonZeroU16,
    /// A further port for etcd's clients, such as 2379
    #[arg(long, value_name = "PORT")]
    pub etcd_port: Option<NonZeroU16>,
    /// Serve Consul's API at this port, such as 7503. Agents need this too, and take 8500 themselves
    #[arg(long, value_name = "PORT")]
    pub consul_port: Option<NonZeroU16>,
    /// Answer anybody's DNS queries for public services at this port, such as 7553
    #[arg(long, value_name = "PORT")]
    pub dns_port: Option<NonZeroU16>,
    /// Where backups go: a folder that all hosts have mounted, or s3://BUCKET/PREFIX [default: beside the leader's data]
    #[arg(long, value_name = "PLACE")]
    pub backup_to: Option<String>,
    /// A further name or address for the certificate of each replica, such as that of a load balancer; may be repeated
    #[arg(long = "cert-name", value_name = "HOST")]
    #[serde(default)]
    pub cert_names: Vec<String>,
}
