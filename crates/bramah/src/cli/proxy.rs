//! Arguments of `bramah proxy`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bramah_proxy::routes::{FailureStatuses, HashKey, cookie_name, network};
use bramah_proxy::{HashBy, IpNet, PolicyKind, ProxyProtocol};
use clap::{ArgGroup, Args, ValueEnum};

use super::LogArgs;
use super::path::parse_path;
use super::routes::parse_table_name;
use crate::input;

/// The flags that would mean nothing with `--cell`.
const NOT_FOR_A_CELL: [&str; 41] = [
    "listen_tls",
    "listen_tcp",
    "allow_http",
    "acme_key_file",
    "failure_statuses",
    "title_case_headers",
    "routes",
    "leader",
    "strict",
    "state",
    "affinity_cookie",
    "close_on_down",
    "access_log",
    "tls_certs",
    "tls_client_ca",
    "proxy_protocol_from",
    "send_proxy_protocol",
    "max_streams",
    "service",
    "to",
    "mode",
    "udp_responses",
    "policy",
    "hash_by",
    "workers",
    "upstream_http",
    "admin",
    "trust_forwarded",
    "upstream_tls",
    "max_requests",
    "max_head",
    "max_headers",
    "max_body",
    "shutdown_delay",
    "head_timeout",
    "idle_timeout",
    "request_timeout",
    "try_timeout",
    "stream_timeout",
    "connect_timeout",
    "tries",
];

/// `bramah proxy`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("from_cell").args(["routes", "service", "leader"]).conflicts_with("to"))]
pub struct ProxyArgs {
    /// Address to listen on for clients; may be repeated. It speaks TLS if there are certificates and no --listen-tls
    /// [default: 127.0.0.1:8080, unless another address is given]
    #[arg(long, value_name = "IP:PORT", value_delimiter = ',', value_parser = input::socket_address)]
    pub listen: Vec<SocketAddr>,
    /// Address to listen on with TLS; may be repeated. Plain HTTP at --listen is then redirected here
    #[arg(long, value_name = "IP:PORT", value_delimiter = ',', value_parser = input::socket_address)]
    pub listen_tls: Vec<SocketAddr>,
    /// Address to listen on for the [[tcp]] route with this name, such as db=0.0.0.0:5432; may be repeated
    #[arg(long, requires = "routes", value_name = "NAME=IP:PORT", value_delimiter = ',', value_parser = parse_tcp_listener)]
    pub listen_tcp: Vec<(Arc<str>, SocketAddr)>,
    /// With --listen-tls: also serve plain HTTP, instead of redirecting it
    #[arg(long, requires = "listen_tls")]
    pub allow_http: bool,
    /// Send requests where this route table says, and track its changes; see `bramah route`
    #[arg(long, value_name = "TABLE", value_parser = parse_table_name)]
    pub routes: Option<String>,
    /// Send requests to the HOST:PORT that the winner of this election has announced; see `bramah elect --value`
    #[arg(long, value_name = "PATH", value_parser = input::node)]
    pub leader: Option<String>,
    /// Forward to a leader only while the cell confirms it, so that no two proxies ever feed two leaders
    #[arg(long, conflicts_with_all = ["service", "to"])]
    pub strict: bool,
    /// Save the routes and instances in this folder, and start from them while the cell is down
    #[arg(long, requires = "from_cell", value_name = "FOLDER", value_parser = parse_path())]
    pub state: Option<PathBuf>,
    /// Send requests to the instances of this service, and track changes in the cell's service registry
    #[arg(long, conflicts_with = "to", value_name = "NAME")]
    pub service: Option<String>,
    /// With --service: use only instances with this tag
    #[arg(long, requires = "service", value_name = "TAG")]
    pub tag: Option<String>,
    /// Comma-separated instance addresses (HOST:PORT) to use instead of a service
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',', value_parser = parse_instance)]
    pub to: Vec<String>,
    /// Serve client sessions for the cell at --addresses, like a replica that has no vote and no log. Only
    /// --listen, --max-connections, --drain, --tls-cert, --tls-key and the logging flags apply in this mode
    #[arg(long, conflicts_with_all = NOT_FOR_A_CELL)]
    pub cell: bool,
    /// What to forward: HTTP/1.1, HTTP/2 and gRPC requests, with upgrades; TCP connections; or UDP datagrams
    #[arg(long, value_enum, ignore_case = true, default_value_t = ProxyMode::Http)]
    pub mode: ProxyMode,
    /// With --mode udp: number of responses expected per datagram; an instance that sends fewer counts as failed
    /// [default: unknown, so failures are not detected]
    #[arg(long, value_name = "COUNT")]
    pub udp_responses: Option<u32>,
    /// Load balancing policy
    #[arg(long, value_enum, ignore_case = true, default_value_t = ProxyPolicy::Automatic)]
    pub policy: ProxyPolicy,
    /// Hash key for the maglev and ring policies: header:NAME, cookie:NAME, or source (the client address)
    #[arg(long, value_name = "WHAT", value_parser = parse_hash_by)]
    pub hash_by: Option<HashBy>,
    /// Keep each client at one instance with a cookie of this name, which the proxy sets
    #[arg(long, value_name = "NAME", value_parser = cookie_name)]
    pub affinity_cookie: Option<Arc<str>>,
    /// Close the connections and requests of an instance when it is removed or becomes critical, and give a critical one no new ones
    #[arg(long)]
    pub close_on_down: bool,
    /// The statuses that count as a failure of an instance, or none [default: 502,503,504 with a cookie, a hash key or
    /// several targets; otherwise all from 500 on but 501]
    #[arg(long, value_name = "STATUS,…", value_parser = parse_failure_statuses)]
    pub failure_statuses: Option<FailureStatuses>,
    /// Spell HTTP/1 headers like Content-Type, for programs that do not accept lower case
    #[arg(long)]
    pub title_case_headers: bool,
    /// Append a line of JSON for each request or TCP connection to this file, or with -, to standard output; SIGHUP reopens it
    #[arg(long, value_name = "FILE", value_parser = parse_path())]
    pub access_log: Option<PathBuf>,
    /// Require a header of the PROXY protocol from these addresses or networks, and take the client's address from it
    #[arg(long, value_name = "NETWORK,…", value_delimiter = ',', value_parser = parse_network)]
    pub proxy_protocol_from: Vec<IpNet>,
    /// With --mode tcp or --listen-tcp: begin each connection to an instance with a header of this version of the PROXY protocol
    #[arg(long, value_name = "1|2", num_args = 0..=1, default_missing_value = "2", value_parser = parse_proxy_protocol)]
    pub send_proxy_protocol: Option<ProxyProtocol>,
    /// Number of threads [default: one per core]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1_024))]
    pub workers: Option<u16>,
    /// HTTP version for connections to instances; gRPC always uses HTTP/2
    #[arg(long, value_enum, ignore_case = true, default_value_t = ProxyHttp::Http1)]
    pub upstream_http: ProxyHttp,
    /// Also answer DNS queries for all services of the cell on this address, as replicas do
    #[arg(long, requires = "from_cell", value_name = "IP:PORT", value_parser = input::socket_address)]
    pub dns_listen: Option<SocketAddr>,
    /// With --dns-listen: the domain under which a service resolves as <service>.service.<cell>.<domain>
    #[arg(long, default_value = "internal", value_name = "DOMAIN")]
    pub dns_domain: String,
    /// With --dns-listen: upstream resolvers for all other names, so that a machine can use this proxy as its only
    /// resolver
    #[arg(long, requires = "dns_listen", value_name = "IP:PORT,…", value_delimiter = ',', value_parser = input::socket_address)]
    pub dns_forward: Vec<SocketAddr>,
    /// Address for metrics and health: /metrics, /figures, /ready
    #[arg(long, value_name = "IP:PORT", value_parser = input::socket_address)]
    pub admin: Option<SocketAddr>,
    /// Keep the x-forwarded headers that clients send, and add to them; for use behind another proxy
    #[arg(long)]
    pub trust_forwarded: bool,
    /// TLS.
    #[command(flatten)]
    pub tls: ProxyTls,
    /// Limits and timeouts.
    #[command(flatten)]
    pub limits: ProxyLimits,
    /// The log.
    #[command(flatten)]
    pub log: LogArgs,
    /// Exit when this process dies.
    #[arg(long, hide = true, value_name = "PID")]
    pub exit_with_parent: Option<u32>,
}

impl ProxyArgs {
    /// The addresses of `--listen`, or its default.
    pub fn listen(&self) -> Vec<SocketAddr> {
        let has_none = self.listen.is_empty() && self.listen_tls.is_empty() && self.listen_tcp.is_empty();
        if has_none { vec![([127, 0, 0, 1], 8080).into()] } else { self.listen.clone() }
    }
}

/// TLS with clients and with instances.
#[derive(Debug, Args)]
#[command(next_help_heading = "TLS")]
pub struct ProxyTls {
    /// PEM file with the certificate to present to clients, followed by its intermediate certificates
    #[arg(long, requires = "tls_key", value_name = "FILE", value_parser = parse_path())]
    pub tls_cert: Option<PathBuf>,
    /// PEM file with the certificate's private key
    #[arg(long, requires = "tls_cert", value_name = "FILE", value_parser = parse_path())]
    pub tls_key: Option<PathBuf>,
    /// Folder with certificates, among which the name that a client asks for chooses: NAME.pem or NAME.crt, with the key in the same
    /// file or in NAME.key
    #[arg(long, value_name = "FOLDER", value_parser = parse_path())]
    pub tls_certs: Option<PathBuf>,
    /// Order certificates for the hosts of the route table, with an account for this email address. This agrees to the authority's
    /// terms of service
    #[arg(long, requires_all = ["acme_key_file", "listen_tls"], value_name = "EMAIL", value_parser = parse_email)]
    pub acme: Option<String>,
    /// Present the certificates that the cell has for the route table. This file, from `bramah token key`, encrypts their private
    /// keys; all proxies of the table need the same one
    #[arg(long, requires = "routes", value_name = "FILE", value_parser = parse_path())]
    pub acme_key_file: Option<PathBuf>,
    /// URL of the authority's directory [default: that of Let's Encrypt]
    #[arg(long, requires = "acme", value_name = "URL", value_parser = parse_directory)]
    pub acme_directory: Option<String>,
    /// PEM file with the root certificates for that URL [default: the system's]
    #[arg(long, requires = "acme", value_name = "FILE", value_parser = parse_path())]
    pub acme_ca_file: Option<PathBuf>,
    /// PEM file with authorities; clients must present a certificate from one of them
    #[arg(long, value_name = "FILE", value_parser = parse_path())]
    pub tls_client_ca: Option<PathBuf>,
    /// Use TLS to connect to the instances
    #[arg(long, requires = "upstream_ca")]
    pub upstream_tls: bool,
    /// PEM file with the root certificates that the instances' certificates must chain to
    #[arg(long, requires = "upstream_tls", value_name = "FILE", value_parser = parse_path())]
    pub upstream_ca: Option<PathBuf>,
    /// Name to expect in the instances' certificates [default: the address of each instance]
    #[arg(long, requires = "upstream_tls", value_name = "NAME")]
    pub upstream_name: Option<String>,
    /// PEM file with the certificate to present to the instances
    #[arg(long, requires = "upstream_tls", value_name = "FILE", value_parser = parse_path())]
    pub upstream_cert: Option<PathBuf>,
    /// PEM file with its private key [default: the file of --upstream-cert]
    #[arg(long, requires = "upstream_cert", value_name = "FILE", value_parser = parse_path())]
    pub upstream_key: Option<PathBuf>,
}

/// Limits and timeouts.
#[derive(Debug, Args)]
#[command(next_help_heading = "Limits")]
pub struct ProxyLimits {
    /// Maximum number of client connections; excess connections are closed
    #[arg(long, default_value_t = 20_000, value_name = "COUNT")]
    pub max_connections: usize,
    /// Maximum number of concurrent requests; excess requests get a 503 response
    #[arg(long, default_value_t = 10_000, value_name = "COUNT")]
    pub max_requests: usize,
    /// Maximum number of concurrent requests on one HTTP/2 connection; further ones wait
    #[arg(long, default_value_t = 256, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub max_streams: u32,
    /// Maximum request head size in bytes, at least 8KiB
    #[arg(long, default_value = "16KiB", value_name = "BYTES", value_parser = parse_head_bytes)]
    pub max_head: u64,
    /// Maximum number of headers in a request
    #[arg(long, default_value_t = 100, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=1_000))]
    pub max_headers: u16,
    /// Maximum request body size in bytes, except for gRPC; 0: no limit
    #[arg(long, default_value = "1GiB", value_name = "BYTES", value_parser = input::bytes)]
    pub max_body: u64,
    /// Timeout from the first byte of a request to the end of its head
    #[arg(long, default_value = "10s", value_name = "DURATION", value_parser = parse_time)]
    pub head_timeout: Duration,
    /// Timeout for idle client connections
    #[arg(long, default_value = "75s", value_name = "DURATION", value_parser = parse_time)]
    pub idle_timeout: Duration,
    /// Timeout from the end of a request to the start of its response
    #[arg(long, default_value = "60s", value_name = "DURATION", value_parser = parse_time)]
    pub request_timeout: Duration,
    /// Timeout per attempt for a retryable request [default: the value of --request-timeout]
    #[arg(long, value_name = "DURATION", value_parser = parse_time)]
    pub try_timeout: Option<Duration>,
    /// Idle timeout for bodies, tunnels and UDP flows [default: 300s, and none for TCP connections]
    #[arg(long, value_name = "DURATION", value_parser = parse_time)]
    pub stream_timeout: Option<Duration>,
    /// Timeout for connecting to an instance
    #[arg(long, default_value = "2s", value_name = "DURATION", value_parser = parse_time)]
    pub connect_timeout: Duration,
    /// How long to keep an idle connection to an instance, unless the instance asks for a shorter time
    #[arg(long, default_value = "4s", value_name = "DURATION", value_parser = parse_time)]
    pub upstream_idle_timeout: Duration,
    /// Maximum number of attempts per request; 1: no retries
    #[arg(long, default_value_t = 3, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=10))]
    pub tries: u32,
    /// How long to wait for in-flight requests on shutdown. If it is given, WebSockets and event streams get this time too
    /// [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = parse_time)]
    pub drain: Option<Duration>,
    /// How long to go on accepting connections on shutdown, while /ready tells a load balancer in front to stop sending them
    #[arg(long, default_value = "0s", value_name = "DURATION", value_parser = input::duration)]
    pub shutdown_delay: Duration,
}

/// The default of `--drain`.
pub const DEFAULT_DRAIN: Duration = Duration::from_secs(30);

/// What the proxy forwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ProxyMode {
    /// HTTP and gRPC requests
    Http,
    /// TCP connections
    Tcp,
    /// UDP datagrams
    Udp,
}

/// HTTP version for connections to instances.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ProxyHttp {
    /// HTTP/1.1
    #[value(name = "1")]
    Http1,
    /// HTTP/2
    #[value(name = "2")]
    Http2,
}

/// Load balancing policies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ProxyPolicy {
    /// least-request for up to 32 instances, p2c for more
    Automatic,
    /// Each instance in turn
    RoundRobin,
    /// A random instance
    Random,
    /// Each instance in turn, in proportion to the weights
    SmoothWeighted,
    /// A random instance, in proportion to the weights
    WeightedRandom,
    /// The instance with the fewest requests in flight
    LeastRequest,
    /// The less busy of two random instances
    P2c,
    /// The faster of two random instances
    Ewma,
    /// The same instance for the same key, using a Maglev table
    Maglev,
    /// The same instance for the same key, using a hash ring
    Ring,
    /// Like maglev, but no instance gets more than 1.25 times the mean load
    BoundedMaglev,
    /// Like ring, but no instance gets more than 1.25 times the mean load
    BoundedRing,
}

impl From<ProxyPolicy> for PolicyKind {
    fn from(policy: ProxyPolicy) -> Self {
        match policy {
            ProxyPolicy::Automatic => PolicyKind::Automatic,
            ProxyPolicy::RoundRobin => PolicyKind::RoundRobin,
            ProxyPolicy::Random => PolicyKind::Random,
            ProxyPolicy::SmoothWeighted => PolicyKind::SmoothWeighted,
            ProxyPolicy::WeightedRandom => PolicyKind::WeightedRandom,
            ProxyPolicy::LeastRequest => PolicyKind::LeastRequest,
            ProxyPolicy::P2c => PolicyKind::TwoChoices,
            ProxyPolicy::Ewma => PolicyKind::PeakEwma,
            ProxyPolicy::Maglev => PolicyKind::Maglev,
            ProxyPolicy::Ring => PolicyKind::Ring,
            ProxyPolicy::BoundedMaglev => PolicyKind::BoundedMaglev,
            ProxyPolicy::BoundedRing => PolicyKind::BoundedRing,
        }
    }
}

fn parse_instance(text: &str) -> Result<String, String> {
    let plain = input::plain_address(text)?;
    if input::is_dialable(plain) {
        Ok(plain.to_owned())
    } else {
        Err(format!(
            "{text} is not an address to connect to; give the address at which the instance can be reached"
        ))
    }
}

fn parse_hash_by(text: &str) -> Result<HashBy, String> {
    text.parse::<HashKey>().map(HashBy::from)
}

fn parse_network(text: &str) -> Result<IpNet, String> {
    network(input::bare(text))
}

fn parse_tcp_listener(text: &str) -> Result<(Arc<str>, SocketAddr), String> {
    let split = input::bare(text).rsplit_once('=').filter(|(name, _)| !name.trim().is_empty());
    let (name, address) =
        split.ok_or("write the name of a [[tcp]] route and an address, such as db=0.0.0.0:5432")?;
    Ok((name.trim().into(), input::socket_address(address)?))
}

fn parse_failure_statuses(text: &str) -> Result<FailureStatuses, String> {
    let items = input::items(text).into_iter().filter(|item| !item.eq_ignore_ascii_case("none"));
    let statuses: Result<Vec<u16>, _> = items.map(|item| item.parse()).collect();
    FailureStatuses::of(statuses.map_err(|_| "write statuses such as 500,502,503,504, or none")?)
}

fn parse_email(text: &str) -> Result<String, String> {
    let address = input::bare(text).trim_start_matches("mailto:");
    let has_parts =
        address.split_once('@').is_some_and(|(user, domain)| !user.is_empty() && domain.contains('.'));
    let is_plain = address.bytes().all(|it| it.is_ascii_graphic() && !b"<>,?".contains(&it));
    (has_parts && is_plain)
        .then(|| address.to_owned())
        .ok_or_else(|| "write one email address, such as ops@shop.example".into())
}

fn parse_directory(text: &str) -> Result<String, String> {
    let url = input::bare(text);
    let is_valid = url.starts_with("https://") && !url.contains(char::is_whitespace);
    is_valid
        .then(|| url.to_owned())
        .ok_or_else(|| "write a URL with https://, such as https://ca.example/directory".into())
}

fn parse_proxy_protocol(text: &str) -> Result<ProxyProtocol, String> {
    let version = input::choice(text, &["1", "2", "v1", "v2"])?;
    Ok(if version.ends_with('1') { ProxyProtocol::V1 } else { ProxyProtocol::V2 })
}

fn parse_head_bytes(text: &str) -> Result<u64, String> {
    let bytes = input::bytes(text)?;
    let good = 8 * 1024..=1024 * 1024;
    if good.contains(&bytes) { Ok(bytes) } else { Err("it must be from 8KiB to 1MiB".into()) }
}

fn parse_time(text: &str) -> Result<Duration, String> {
    let time = input::duration(text)?;
    if time >= Duration::from_millis(1) { Ok(time) } else { Err("it must be at least 1ms".into()) }
}
