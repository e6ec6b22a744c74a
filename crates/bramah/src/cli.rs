//! The command line and its help.

mod path;
mod client_tls;
mod shared;
mod jobs;
mod log;
mod mirrors;
mod cells;
mod cert;
mod etcd;
mod stores;
mod installing;
mod init;
mod locks;
mod queue;
mod access;
mod snapshot;
mod copy;
mod members;
mod routes;
mod proxy;
mod agent;
mod services;
mod top;
mod help;

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

pub use access::*;
pub use agent::*;
pub use cells::*;
pub use cert::*;
pub use client_tls::*;
pub use copy::*;
pub use etcd::*;
pub use init::*;
pub use installing::*;
pub use jobs::*;
pub use locks::*;
pub use log::*;
pub use members::*;
pub use mirrors::*;
pub use proxy::*;
pub use queue::*;
pub use routes::*;
pub use services::*;
pub use shared::*;
pub use snapshot::*;
pub use stores::*;
pub use top::*;

use clap::{Args, CommandFactory, Parser, Subcommand, ValueEnum};

use self::path::parse_path;
use crate::input;
use crate::settings::source::{Given, Source};
use crate::settings::table::{Default, Kind, SETTINGS};
use crate::settings::topics::by_topic;

/// clap breaks long lines, so each paragraph is one line.
const EXIT_CODES: &str = "\
Exit codes:
  0  done
  1  not done; the output says why (not found, generation mismatch, a failed demo, …)
  2  usage error: an invalid flag, setting or argument
  3  definitely not done, because no replica or no leader was reachable: it is safe to retry
  4  may have been done: check before you try again

The client retries automatically, and a retried command never takes effect twice. Exit code 4 means that the timeout expired after the command was sent.";

/// A coordination service: replicated files, directories, counters and locks that survive the loss of machines.
#[derive(Debug, Parser)]
#[command(name = "bramah", version = env!("VERSION_AND_COMMIT"), after_help = EXIT_CODES, propagate_version = true)]
pub struct Cli {
    /// Flags of every command.
    #[command(flatten)]
    pub shared: Shared,
    /// The command.
    #[command(subcommand)]
    pub command: Command,
}

impl Cli {
    /// Parses the arguments of this process, starting with the binary name.
    pub fn read(arguments: impl IntoIterator<Item = OsString>) -> Result<Self, clap::Error> {
        let arguments = Vec::from_iter(arguments);
        // Only an error can be the help, so other calls save the work of arranging it.
        let with_help =
            |error| help::grouped(Self::command()).try_get_matches_from(&arguments).err().unwrap_or(error);
        let mut cli = Self::try_parse_from(&arguments).map_err(with_help)?;
        cli.shared.separate_addresses();
        Ok(cli)
    }
}

/// All commands.
#[derive(Debug, Subcommand)]
#[allow(clippy::large_enum_variant, reason = "there is one of them, on its way from argv to its command")]
pub enum Command {
    /// Write the settings, certificates and keys of a closed cell for production
    ///
    /// It works offline, and overwrites nothing. Copy each host's folder to that host, and keep the folder `admin` to yourself.
    Init(InitArgs),
    /// Run one replica of a cell
    Server(ServerArgs),
    /// Check the machine, the settings and the other replicas
    ///
    /// Run it before a replica starts or while it runs. It accepts the same settings as `bramah server`, and changes nothing.
    Check(ServerArgs),
    /// Run a development cell in one process; its data persists across restarts
    Dev(DevArgs),
    /// Forward HTTP, gRPC, WebSocket, TCP and UDP traffic to the instances of a service
    Proxy(ProxyArgs),
    /// Stand in for Consul's agent on this host: run its checks, and forward its calls to the cell
    Agent(AgentArgs),
    /// Start three replicas, kill the leader, and check that no increment is lost
    Demo(DemoArgs),
    /// Benchmark a cell
    Bench(BenchArgs),
    /// Increment, read and set counters
    #[command(subcommand)]
    Counter(CounterCommand),
    /// Write the contents of a file or a key to standard output
    Get(GetArgs),
    /// Write a file or a key
    Set(SetArgs),
    /// Create a directory
    Mkdir(MkdirArgs),
    /// List a directory or keys; directory names end with /, counter names with #
    #[command(visible_alias = "list")]
    Ls(LsArgs),
    /// Show a node's kind, generations and revisions
    Stat(PathArgs),
    /// Delete a file, a counter, an empty directory or a key
    #[command(visible_alias = "remove")]
    Rm(RmArgs),
    /// Copy nodes or keys, also from another cell or a backup; repeat it to finish an interrupted copy
    Cp(CpArgs),
    /// Show a directory and everything below it
    Tree(TreeArgs),
    /// Run a command while holding a lock, or show locks
    Lock(LockArgs),
    /// Take part in an election and run a command while leading, or show the leader
    Elect(ElectArgs),
    /// Put items into a work queue, count them, or retry the failed ones
    #[command(subcommand)]
    Queue(QueueCommand),
    /// Print changes to a node, or run a command for each change
    Watch(WatchArgs),
    /// Register, look up, watch and health-check service instances
    #[command(subcommand)]
    Service(ServiceCommand),
    /// Run a command as a service instance, registered while it runs and is healthy
    Run(RunServiceArgs),
    /// Store and examine the route tables of proxies
    #[command(subcommand)]
    Route(RouteCommand),
    /// Apply several operations atomically if all guards hold
    Txn(TxnArgs),
    /// Show and change who may access what
    #[command(subcommand)]
    Acl(AclCommand),
    /// Show which directories and prefixes take the most room
    Du(DuArgs),
    /// Show and set the quotas of directories and prefixes
    #[command(subcommand)]
    Quota(QuotaCommand),
    /// Show and end sessions and leases
    #[command(subcommand)]
    Session(SessionCommand),
    /// Manage the list of other cells, which /ls/CELL/… reaches
    #[command(subcommand)]
    Cell(CellCommand),
    /// Give directories to other cells, or spread them over several cells
    #[command(subcommand)]
    Mount(MountCommand),
    /// Run a command that exits when another process does
    #[command(hide = true)]
    Tied(TiedArgs),
    /// Run a command for another process, and stop it on request or when that process dies
    #[command(hide = true)]
    Supervise(SuperviseArgs),
    /// Report which signals a process group receives
    #[command(hide = true)]
    Listen(ListenArgs),
    /// Exit by SIGINT
    #[command(hide = true)]
    Interrupted,
    /// Create and revoke authentication tokens, and create token keys
    #[command(subcommand)]
    Token(TokenCommand),
    /// Create and inspect TLS certificates
    #[command(subcommand)]
    Cert(CertCommand),
    /// Show the role, log, lag, disk and memory of every replica
    Status(StatusArgs),
    /// Check whether the first replica in --addresses is ready to serve clients
    Ready(ReadyArgs),
    /// Show a live view of the cell: replicas, requests, callers, locks, sessions and problems
    Top(TopArgs),
    /// Show, add, replace and remove the replicas of the cell
    #[command(subcommand)]
    Member(MemberCommand),
    /// Keep read-only copies of data from other cells
    #[command(subcommand)]
    Mirror(MirrorCommand),
    /// Create, list and verify backups, or restore a new cell from them
    #[command(subcommand, name = "backup", visible_alias = "snapshot")]
    Snapshot(SnapshotCommand),
    /// Inspect the etcd keyspace, or move to it from an etcd cluster
    #[command(subcommand)]
    Etcd(EtcdCommand),
    /// Print a shell completion script
    Completions(CompletionsArgs),
    /// Write a man page for each command to a folder
    ManPages(ManPagesArgs),
    /// Print the settings reference
    #[command(hide = true)]
    Settings,
}

/// The name of a node.
#[derive(Debug, Args)]
pub struct PathArgs {
    /// The node, such as /a/b/c
    #[arg(value_parser = input::node)]
    pub path: String,
}

/// `bramah counter …`.
#[derive(Debug, Subcommand)]
pub enum CounterCommand {
    /// Add to a counter and print its new value
    Incr {
        /// The counter, such as /a/b/c; a missing counter is created with the value 0
        #[arg(value_parser = input::node)]
        path: String,
        /// The number to add; may be negative
        #[arg(default_value_t = 1, allow_negative_numbers = true)]
        delta: i64,
        /// Fail if the result would be below this value
        #[arg(long, allow_negative_numbers = true)]
        floor: Option<i64>,
        /// Fail if the result would be above this value
        #[arg(long, allow_negative_numbers = true)]
        ceiling: Option<i64>,
        /// Fail if the counter does not exist, instead of creating it
        #[arg(long)]
        no_create: bool,
    },
    /// Print the value of a counter
    Get(PathArgs),
    /// Set a counter
    Reset {
        /// The counter, such as /a/b/c; a missing counter is created, unless --expect is given
        #[arg(value_parser = input::node)]
        path: String,
        /// The new value
        #[arg(default_value_t = 0, allow_negative_numbers = true)]
        value: i64,
        /// Set the counter only if this is its current value
        #[arg(long, allow_negative_numbers = true)]
        expect: Option<i64>,
    },
}

/// `bramah mkdir`.
#[derive(Debug, Args)]
pub struct MkdirArgs {
    /// The directory, such as /a/b/c
    #[arg(value_parser = input::node)]
    pub path: String,
    /// Create missing directories, and succeed if the directory exists
    #[arg(short, long)]
    pub parents: bool,
}

/// `bramah status`.
#[derive(Debug, Args)]
pub struct StatusArgs {
    /// Also compare the replicas' state digests; this reads the whole state in the background
    #[arg(long)]
    pub digest: bool,
    /// Also report the cell's health in the exit code. 0: healthy; 1: the cell works, but a replica or
    /// a link is down or has a problem; 3: the cell has no leader or cannot be reached
    #[arg(long)]
    pub check: bool,
}

/// `bramah completions`.
#[derive(Debug, Args)]
pub struct CompletionsArgs {
    /// The shell
    pub shell: clap_complete::Shell,
}

/// `bramah dev`.
#[derive(Debug, Args)]
pub struct DevArgs {
    /// Start 2 to 5 cells that know each other, such as east,west. The ports of each additional cell are 100 higher
    #[arg(long, value_name = "NAME,…")]
    pub cells: Option<String>,
    /// Number of replicas: 1 or 3
    #[arg(long, default_value_t = 1, value_parser = parse_replicas)]
    pub replicas: u64,
    /// Data folder; created if it does not exist
    #[arg(long, default_value = "./bramah-dev", value_parser = parse_path())]
    pub data: PathBuf,
    /// Client port of replica 1. Its peer port is one higher, and the ports of each additional replica are 10
    /// higher
    #[arg(long, default_value_t = 7501, value_parser = clap::value_parser!(u16).range(1..=65_000))]
    pub port_base: u16,
    /// File with the key that verifies client tokens, from `bramah token key`; without it, tokens are rejected
    #[arg(long, value_name = "FILE", value_parser = parse_path())]
    pub token_key_file: Option<PathBuf>,
    /// Use TLS, with certificates that are created in the data folder
    #[arg(long)]
    pub tls: bool,
    /// Additional address on which replica 1 serves etcd clients [default: 127.0.0.1:2379, if it is free and
    /// --port-base is unchanged]
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_address)]
    pub etcd_listen: Option<String>,
    /// Interval between progress notifications for idle etcd watches that request them
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = crate::settings::etcd::progress_interval)]
    pub etcd_progress_interval: std::time::Duration,
    /// Address on which replica 1 serves Consul's API, such as 127.0.0.1:8500
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_address)]
    pub consul_listen: Option<String>,
    /// Networks that Consul's health checks may reach besides the caller's machine, such as 172.17.0.0/16
    #[arg(long, value_name = "NETWORK,…", value_delimiter = ',', value_parser = crate::settings::consul::network)]
    pub consul_check_networks: Vec<bramah_server::IpNet>,
    /// Address on which replica 1 answers DNS queries, such as 127.0.0.1:8600
    #[arg(long, value_name = "IP:PORT", value_parser = crate::input::socket_address)]
    pub dns_listen: Option<std::net::SocketAddr>,
}

fn parse_address(text: &str) -> Result<String, String> {
    crate::input::plain_address(text).map(str::to_owned)
}

fn parse_replicas(text: &str) -> Result<u64, String> {
    match text {
        "1" => Ok(1),
        "3" => Ok(3),
        _ => Err("it must be 1 or 3: 1 is the simplest, and 3 replicas survive the loss of one".into()),
    }
}

/// `bramah demo`.
#[derive(Clone, Debug, Args)]
pub struct DemoArgs {
    /// Total number of increments
    #[arg(long, default_value_t = 500_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub increments: u64,
    /// Number of concurrent callers, each with one request in flight
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u64).range(1..=4_096))]
    pub workers: u64,
    /// Number of counters that share the increments
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u64).range(1..=1_000))]
    pub counters: u64,
    /// How many times to kill the leader, at regular intervals
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(0..=1_000))]
    pub kills: u64,
    /// Demonstrate service discovery instead: send requests through the proxy while servers start, slow down, die
    /// and leave
    #[arg(long, conflicts_with_all = ["increments", "counters", "kills", "keep"])]
    pub services: bool,
    /// With --services: duration of each step, in seconds
    #[arg(long, default_value_t = 3.0, requires = "services", value_parser = parse_act_seconds)]
    pub act_seconds: f64,
    /// Leave the cell running at the end, and print how to use it and how to stop it
    #[arg(long)]
    pub keep: bool,
    /// Use TLS, with certificates that are created for the demo
    #[arg(long)]
    pub tls: bool,
}

fn parse_act_seconds(text: &str) -> Result<f64, String> {
    match input::seconds(text) {
        Ok(seconds) if (0.2..=600.0).contains(&seconds) => Ok(seconds),
        _ => Err("it must be a number from 0.2 to 600".into()),
    }
}

/// The operation that a benchmark repeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Workload {
    /// Overwrite a random file
    Write,
    /// Read a random file, linearizably
    Read,
    /// Increment a counter
    Increment,
    /// Acquire and release a lock that no other client uses
    LockOwn,
    /// Acquire and release one lock that all clients compete for
    LockOne,
    /// One caller writes a file that all clients watch. Each event delivered to a client counts as an
    /// operation; the latency is that of the writes
    Watch,
    /// Hold a session, a connection and a watch per client and send nothing else, to measure the cost of idle
    /// clients on the replicas
    Idle,
    /// One caller writes continuously and prints a line for each acknowledged write
    Probe,
    /// With --protocol etcd: overwrite a random key with the transaction that Kubernetes uses
    Update,
    /// One thread reads random files from the client cache
    CachedRead,
    /// One caller writes a file that all clients cache, ten times a second or at --rate, while another caller
    /// writes other files
    CachedWrite,
    /// Keep --clients sessions or etcd leases alive over --connections connections, and count how many are lost
    Sessions,
    /// With --protocol etcd: read a random key without consensus, to measure the per-request overhead
    SerializableRead,
    /// Write to /bench/mirrored 1,000 times a second or at --rate, and measure the lag of its mirror at
    /// --mirror-addresses
    Mirror,
}

/// Which replicas a benchmark connects to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum BenchRoute {
    /// Spread evenly over all addresses
    Spread,
    /// All to the leader
    Leader,
}

/// The protocol that a benchmark uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Protocol {
    /// Bramah's own protocol
    Bramah,
    /// The etcd v3 gRPC API, for comparison
    Etcd,
}

/// `bramah bench`.
#[derive(Clone, Debug, Args)]
pub struct BenchArgs {
    /// The operation to repeat
    #[arg(long, value_enum, ignore_case = true, default_value_t = Workload::Write)]
    pub workload: Workload,
    /// Number of callers, each with one request in flight
    #[arg(long, default_value_t = 64, value_parser = parse_count)]
    pub clients: usize,
    /// Number of connections that the callers share [default: 16, or one per caller if there are fewer]
    #[arg(long, value_parser = parse_count)]
    pub connections: Option<usize>,
    /// Which replicas to connect to
    #[arg(long, value_enum, ignore_case = true, default_value_t = BenchRoute::Spread)]
    pub route: BenchRoute,
    /// How long to measure, in seconds
    #[arg(long, default_value_t = 10.0, value_parser = input::seconds)]
    pub seconds: f64,
    /// How long to run before measuring, in seconds
    #[arg(long, default_value_t = 2.0, value_parser = input::seconds)]
    pub warmup: f64,
    /// Number of files to write or read
    #[arg(long, default_value_t = 10_000, value_parser = parse_count)]
    pub keys: usize,
    /// Size of each file in bytes
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u64).range(0..=262_144))]
    pub value_bytes: u64,
    /// Number of counters to increment
    #[arg(long, default_value_t = 1, value_parser = parse_count)]
    pub counters: usize,
    /// The protocol to use
    #[arg(long, value_enum, ignore_case = true, default_value_t = Protocol::Bramah)]
    pub protocol: Protocol,
    /// Process IDs of the servers on this machine, to measure their CPU time [default for bramah: the replicas
    /// report it]
    #[arg(long, value_delimiter = ',')]
    pub server_pids: Vec<u32>,
    /// Number of load generator threads
    #[arg(long, default_value_t = 1, value_parser = parse_count)]
    pub threads: usize,
    /// With `--workload probe` and etcd: timeout per attempt, after which the next address is tried
    #[arg(long, default_value = "200ms", value_parser = input::duration)]
    pub try_timeout: Duration,
    /// Total requests per second across all callers [default: unlimited]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    pub rate: Option<u32>,
    /// With `--workload mirror`: client addresses of the cell that has the mirror
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',', value_parser = parse_address, required_if_eq("workload", "mirror"))]
    pub mirror_addresses: Vec<String>,
}

fn parse_count(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(count @ 1..=10_000_000) => Ok(count),
        _ => Err("it must be a whole number from 1 to 10,000,000".into()),
    }
}

/// `bramah server`: one flag per row of the settings table.
#[derive(Clone, Debug)]
pub struct ServerArgs {
    /// The settings file.
    pub config: Option<PathBuf>,
    /// Exit when this process dies.
    pub exit_with_parent: Option<u32>,
    /// The settings given as flags.
    pub flags: Vec<Given>,
}

impl Args for ServerArgs {
    fn augment_args(command: clap::Command) -> clap::Command {
        let command = command
            .arg(clap::Arg::new("config").long("config").value_name("FILE").value_parser(parse_path()).help(
                "TOML file with settings; flags and BRAMAH_… variables take precedence over it [env: \
                 BRAMAH_CONFIG]",
            ))
            .arg(
                clap::Arg::new("exit-with-parent")
                    .long("exit-with-parent")
                    .value_name("PID")
                    .value_parser(clap::value_parser!(u32))
                    .hide(true),
            );
        let flags = |(topic, settings): (&'static str, Vec<_>)| {
            settings.into_iter().map(move |it| flag_of_setting(it).help_heading(topic))
        };
        command.args(by_topic().flat_map(flags))
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        Self::augment_args(command)
    }
}

fn flag_of_setting(setting: &'static crate::settings::table::Setting) -> clap::Arg {
    let default = match setting.default {
        Default::Value(text) => format!("default: {text}"),
        Default::Required => "required".into(),
        Default::Derived(words) => format!("default: {words}"),
    };
    let help = format!("{} [{default}; env: {}]", setting.help, setting.variable());
    let summary = setting.help.split("; ").next().and_then(|clause| clause.split(". ").next());
    let arg = clap::Arg::new(setting.key).long(setting.flag()).help(summary).long_help(help);
    match setting.kind {
        Kind::Switch => {
            arg.num_args(0..=1).require_equals(true).default_missing_value("true").value_name("true|false")
        }
        kind => arg.value_name(value_name(kind)),
    }
}

fn value_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Text => "TEXT",
        Kind::Number | Kind::Priority => "NUMBER",
        Kind::Path => "PATH",
        Kind::Address => "HOST:PORT",
        Kind::Duration => "DURATION",
        Kind::Bytes => "BYTES",
        Kind::Switch => "true|false",
        Kind::LogFilter => "LEVEL",
        Kind::Choice(_) => "WORD",
        Kind::Addresses => "HOST:PORT,…",
        Kind::SocketAddresses => "IP:PORT,…",
        Kind::List => "ITEM,…",
        Kind::Members => "ID=PEERS/CLIENTS,…",
    }
}

impl clap::FromArgMatches for ServerArgs {
    fn from_arg_matches(matches: &clap::ArgMatches) -> Result<Self, clap::Error> {
        let flags = SETTINGS.iter().filter_map(|setting| {
            let value = matches.get_one::<String>(setting.key)?.clone();
            Some(Given { setting, value, source: Source::Flag })
        });
        Ok(ServerArgs {
            config: matches.get_one::<PathBuf>("config").cloned(),
            exit_with_parent: matches.get_one::<u32>("exit-with-parent").copied(),
            flags: flags.collect(),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &clap::ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_definition_is_consistent() {
        Cli::command().debug_assert();
    }

    /// clap breaks the lines of a paragraph that are too long, and keeps the other line ends, so that single words are
    /// left on a line.
    #[test]
    fn paragraphs_of_the_help_are_single_lines() {
        let mut commands = vec![Cli::command()];
        while let Some(command) = commands.pop() {
            let text = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            for (line, next) in text.lines().zip(text.lines().skip(1)) {
                let is_broken = !line.is_empty() && !next.is_empty() && !next.starts_with(' ');
                assert!(!is_broken, "{}: {line}\n{next}", command.get_name());
                // A list would lose its indentation.
                assert!(!next.starts_with(' ') || next.chars().count() <= 100, "{next}");
            }
            commands.extend(command.get_subcommands().cloned());
        }
    }

    #[test]
    fn every_setting_has_a_flag() {
        for setting in SETTINGS {
            let value = if setting.kind == Kind::Switch { "=true" } else { "=x" };
            let flag = format!("--{}{value}", setting.flag());
            let cli = Cli::try_parse_from(["bramah", "server", &flag])
                .unwrap_or_else(|error| panic!("{flag}: {error}"));
            let Command::Server(args) = cli.command else { panic!("{flag} is not for the server") };
            assert_eq!(args.flags.len(), 1);
            assert_eq!(args.flags[0].setting.key, setting.key);
        }
    }

    #[test]
    fn counters_take_negative_numbers() {
        let cli = Cli::try_parse_from(["bramah", "counter", "incr", "/a", "-5", "--floor", "-9"])
            .expect("it is meant to");
        assert!(matches!(
            cli.command,
            Command::Counter(CounterCommand::Incr { delta: -5, floor: Some(-9), .. })
        ));
    }
}
