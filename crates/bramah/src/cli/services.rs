//! Arguments of `bramah service` and `bramah run`.

use std::time::Duration;

use bramah_client::discovery::{
    CHECK_HOST, CHECK_PORT, CHECK_TLS, Check, Health, Instance, Probe, is_name, valid_id, valid_tag,
};
use bramah_server::internal::service_directory;
use clap::{ArgGroup, Args, Subcommand};

use super::RunArgs;
use crate::input;

/// `bramah service …`.
#[derive(Debug, Subcommand)]
pub enum ServiceCommand {
    /// Register an instance permanently: it stays until it is deregistered
    Register {
        /// The service
        #[arg(value_parser = parse_service_name)]
        service: String,
        /// The instance name, unique within the service
        #[arg(value_parser = parse_id)]
        id: String,
        /// IP address or host name at which the instance can be reached
        #[arg(long)]
        address: String,
        /// Attributes and health check.
        #[command(flatten)]
        instance: Box<InstanceArgs>,
    },
    /// Remove an instance
    #[command(visible_aliases = ["remove", "rm"])]
    Deregister {
        /// The service
        service: String,
        /// The instance name
        #[arg(value_parser = parse_id)]
        id: String,
    },
    /// Send an instance no new requests, until `undrain`; this lasts through restarts of its process
    Drain(InstanceName),
    /// Let a drained instance get requests again
    Undrain(InstanceName),
    /// List services, with the number of healthy instances of each
    #[command(visible_alias = "list")]
    Ls,
    /// Show the instances of a service
    Lookup {
        /// The service
        service: String,
        /// Only instances that receive traffic: all except critical ones
        #[arg(long)]
        healthy: bool,
        /// Only instances with this tag
        #[arg(long, value_parser = parse_tag)]
        tag: Option<String>,
    },
    /// Print the instances of a service, and then each change
    Watch {
        /// The service
        service: String,
        /// Skip the list and print the changes from this revision on, if the cell still retains them
        #[arg(long)]
        from: Option<u64>,
        /// Exit after this many changes; the list does not count
        #[arg(long)]
        count: Option<u64>,
    },
    /// Run the health checks of permanently registered instances and store the results; if several processes check
    /// the same service, only one is active
    Check {
        /// The service
        #[arg(value_parser = parse_service_name, required_unless_present = "all")]
        service: Option<String>,
        /// Check all services, including those that appear later
        #[arg(long, conflicts_with = "service")]
        all: bool,
    },
}

/// A registered instance.
#[derive(Debug, Args)]
pub struct InstanceName {
    /// The service
    pub service: String,
    /// The instance name
    #[arg(value_parser = parse_id)]
    pub id: String,
}

/// `bramah run`.
#[derive(Debug, Args)]
pub struct RunServiceArgs {
    /// The service that the command is an instance of
    #[arg(long, value_parser = parse_service_name)]
    pub service: String,
    /// The instance name [default: host name and port]
    #[arg(long, value_parser = parse_id)]
    pub id: Option<String>,
    /// IP address or host name at which the instance can be reached [default: the address from which this host
    /// reaches the cell]
    #[arg(long)]
    pub address: Option<String>,
    /// Attributes and health check.
    #[command(flatten)]
    pub instance: InstanceArgs,
    /// If this process dies, the instance is removed after this time
    #[arg(long, default_value = "12s", value_parser = input::duration)]
    pub lease: Duration,
    /// On a signal to end, let the command serve for this long after its instance was deregistered, so that its requests finish
    #[arg(long, default_value = "0s", value_parser = input::duration)]
    pub shutdown_delay: Duration,
    /// The command to run.
    #[command(flatten)]
    pub run: RunArgs,
}

/// Attributes and health check of an instance.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("check").args(["check_tcp", "check_http", "check_grpc"]))]
pub struct InstanceArgs {
    /// The port on which the instance serves
    #[arg(long)]
    pub port: u16,
    /// The instance's share of requests relative to other instances; 0: no new requests
    #[arg(long, default_value_t = 1)]
    pub weight: u32,
    /// The instance's zone
    #[arg(long, value_parser = parse_service_name)]
    pub zone: Option<String>,
    /// A tag to select instances by; may be repeated
    #[arg(long = "tag", value_name = "TAG", value_parser = parse_tag)]
    pub tags: Vec<String>,
    /// Additional metadata; may be repeated
    #[arg(long = "meta", value_name = "KEY=VALUE", value_parser = parse_meta)]
    pub metadata: Vec<(String, String)>,
    /// Check that the instance accepts TCP connections
    #[arg(long)]
    pub check_tcp: bool,
    /// Check that the instance answers GET PATH with a 2xx status
    #[arg(long, value_name = "PATH")]
    pub check_http: Option<String>,
    /// Check that the instance reports SERVING over the gRPC health protocol, for the named service or, without a
    /// name, for the whole server
    #[arg(long, value_name = "SERVICE", num_args = 0..=1, default_missing_value = "")]
    pub check_grpc: Option<String>,
    /// Check this port instead of the one on which the instance serves
    #[arg(long, value_name = "PORT", requires = "check", value_parser = clap::value_parser!(u16).range(1..))]
    pub check_port: Option<u16>,
    /// Check over TLS, without verifying the certificate
    #[arg(long, requires = "check")]
    pub check_tls: bool,
    /// The name that the check sends as Host and in the TLS handshake
    #[arg(long, value_name = "NAME", requires = "check")]
    pub check_host: Option<String>,
    /// Interval between health checks
    #[arg(long, default_value = "5s", value_parser = input::duration, requires = "check")]
    pub interval: Duration,
    /// Health check timeout
    #[arg(long, default_value = "1s", value_parser = input::duration, requires = "check")]
    pub check_timeout: Duration,
    /// Number of consecutive better results needed to raise the instance's health
    #[arg(long, default_value_t = 2, requires = "check")]
    pub rise: u32,
    /// Number of consecutive worse results needed to lower the instance's health
    #[arg(long, default_value_t = 3, requires = "check")]
    pub fall: u32,
}

impl InstanceArgs {
    /// The instance with this address.
    pub fn at(&self, address: String) -> Instance {
        let probe = match (&self.check_http, &self.check_grpc) {
            (Some(path), _) => Some(Probe::Http { path: path.clone() }),
            (None, Some(service)) => Some(Probe::Grpc { service: service.clone() }),
            (None, None) => self.check_tcp.then_some(Probe::Tcp),
        };
        let milliseconds = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let check = probe.map(|probe| Check {
            interval_ms: milliseconds(self.interval),
            timeout_ms: milliseconds(self.check_timeout),
            rise: self.rise,
            fall: self.fall,
            ..Check::new(probe)
        });
        let of_check = [
            (CHECK_PORT, self.check_port.map(|port| port.to_string())),
            (CHECK_TLS, self.check_tls.then(|| true.to_string())),
            (CHECK_HOST, self.check_host.clone()),
        ];
        let of_check = of_check.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?)));
        Instance {
            weight: self.weight,
            zone: self.zone.clone(),
            tags: self.tags.clone(),
            metadata: self.metadata.iter().cloned().chain(of_check).collect(),
            health: Health::Passing,
            check,
            ..Instance::new(address, self.port)
        }
    }
}

pub(crate) fn parse_service_name(text: &str) -> Result<String, String> {
    let problem = || "use 1 to 63 characters of a to z, 0 to 9 and '-', with no '-' at either end".to_owned();
    is_name(text).then(|| text.to_owned()).ok_or_else(problem)
}

/// Advice for a name that the registry refuses. Consul's API takes any name, and keeps the service under another one.
pub(crate) fn name_in_registry(name: &str) -> String {
    format!("if it is registered through Consul's API, its name here is {}", service_directory(name))
}

fn parse_id(text: &str) -> Result<String, String> {
    valid_id(text).map(|()| text.to_owned()).map_err(|invalid| invalid.problem)
}

fn parse_tag(text: &str) -> Result<String, String> {
    valid_tag(text).map(|()| text.to_owned()).map_err(|invalid| invalid.problem)
}

fn parse_meta(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("write it as KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}
