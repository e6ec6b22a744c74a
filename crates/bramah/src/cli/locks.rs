//! Arguments of the commands for locks, elections, watches, transactions, quotas and sessions.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

use super::path::parse_path;
use super::{RunArgs, StoreFlags};
use crate::input;

/// `bramah lock`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct LockArgs {
    /// Show locks instead of acquiring one
    #[command(subcommand)]
    pub command: Option<LockCommand>,
    /// The node to lock; a missing node is created as a file
    #[arg(required = true, value_parser = input::node)]
    pub name: Option<String>,
    /// Acquire the lock in shared mode, together with other --shared holders
    #[arg(long, conflicts_with = "count")]
    pub shared: bool,
    /// Let up to this many clients hold the lock at once (a semaphore)
    #[arg(long)]
    pub count: Option<usize>,
    /// Delete a newly created node when nobody holds or waits for its lock, and its new directories once they are empty
    #[arg(long, conflicts_with = "count")]
    pub ephemeral: bool,
    /// Run the command only if it has not started anywhere in the present period, such as 1h, and is not running; otherwise
    /// exit with 0. Periods are counted from 1970 in UTC
    #[arg(long, value_name = "PERIOD", value_parser = parse_period, conflicts_with_all = ["shared", "count", "ephemeral", "wait"])]
    pub once_per: Option<Duration>,
    /// How long to wait for the lock; 0s: do not wait [default: no limit]
    #[arg(long, value_parser = input::duration)]
    pub wait: Option<Duration>,
    /// If this process dies without releasing the lock, nobody can acquire it for this long; at most 60s [default:
    /// the value of --grace]
    #[arg(long, value_parser = parse_lock_delay)]
    pub lock_delay: Option<Duration>,
    /// The command to run while the lock is held, and how to stop it.
    #[command(flatten)]
    pub run: RunArgs,
}

fn parse_lock_delay(text: &str) -> Result<Duration, String> {
    let delay = input::duration(text)?;
    if delay <= Duration::from_secs(60) { Ok(delay) } else { Err("it must be at most 60s".into()) }
}

fn parse_period(text: &str) -> Result<Duration, String> {
    // Elsewhere `1M` is a minute, but here people mean a month.
    let period = input::duration(text).ok().filter(|_| !text.trim_end().ends_with('M'));
    let period = period
        .ok_or("write a fixed length of up to a year, such as 5m, 1h or 7d; a monthly job can use 1d")?;
    if period.as_millis() > 0 { Ok(period) } else { Err("it must be at least 1ms".into()) }
}

/// `bramah lock …`.
#[derive(Debug, Subcommand)]
pub enum LockCommand {
    /// Show who holds each lock, who waits for it, and since when
    ///
    /// Without arguments, it shows all three stores. etcd's locks and elections are recognised by their keys NAME/LEASE, as etcdctl and
    /// the Lock service write them. Other keys with a lease are in `bramah session ls`.
    #[command(visible_alias = "list")]
    Ls {
        /// Only this node and everything below it, or only this prefix of keys
        below: Option<String>,
        /// The store.
        #[command(flatten)]
        flags: StoreFlags,
    },
}

/// `bramah elect`.
#[derive(Debug, Args)]
pub struct ElectArgs {
    /// The election file, which names the current leader
    #[arg(value_parser = input::node)]
    pub name: String,
    /// Value to publish while this process is the leader, such as its address [default: host name and process ID]
    #[arg(long)]
    pub value: Option<String>,
    /// Do not campaign; print the current leader and each new one
    #[arg(long)]
    pub observe: bool,
    /// With --observe: exit after printing this many lines
    #[arg(long, requires = "observe")]
    pub lines: Option<u64>,
    /// If this process dies or is cut off, its leadership ends after this time [default: the cell's lease]
    #[arg(long, value_parser = input::duration)]
    pub lease: Option<Duration>,
    /// If this process dies without resigning, nobody is elected for this long; at most 60s [default: the value
    /// of --grace]
    #[arg(long, value_parser = parse_lock_delay)]
    pub lock_delay: Option<Duration>,
    /// Time between SIGTERM and SIGKILL for the command when leadership is lost
    #[arg(long, default_value = "5s", value_parser = input::duration)]
    pub grace: Duration,
    /// Exit code if the command was not run or was stopped [default: 1 to 4, which the command itself may also
    /// return]
    #[arg(long, value_name = "CODE")]
    pub failure_code: Option<u8>,
    /// The command to run while this process is the leader, after --
    #[arg(last = true, required_unless_present = "observe", value_name = "COMMAND")]
    pub command_line: Vec<OsString>,
}

/// `bramah watch`.
#[derive(Debug, Args)]
pub struct WatchArgs {
    /// The node to watch
    #[arg(value_parser = input::node)]
    pub path: String,
    /// Include everything below the node
    #[arg(short, long)]
    pub subtree: bool,
    /// Start with the events after this revision, if the cell still retains them
    #[arg(long)]
    pub from: Option<u64>,
    /// Include lock events
    #[arg(long)]
    pub locks: bool,
    /// Exit after this many events
    #[arg(long)]
    pub count: Option<u64>,
    /// Time between forwarding a termination signal to the running command and sending SIGKILL
    #[arg(long, default_value = "5s", value_parser = input::duration)]
    pub grace: Duration,
    /// Command to run for each event, after --. It receives the event in BRAMAH_PATH, BRAMAH_EVENT and
    /// BRAMAH_REVISION; the event `gap` means that events up to this revision may be missing, and BRAMAH_GAP
    /// then has the reason
    #[arg(last = true, value_name = "COMMAND")]
    pub command_line: Vec<OsString>,
}

/// `bramah txn`.
#[derive(Debug, Args)]
#[command(after_help = TXN_HELP)]
pub struct TxnArgs {
    /// A guard; may be repeated. The --then operations are applied only if all guards hold
    #[arg(long = "if", value_name = "GUARD")]
    pub guards: Vec<String>,
    /// An operation to apply if all guards hold; may be repeated
    #[arg(long = "then", value_name = "OPERATION")]
    pub then: Vec<String>,
    /// An operation to apply if a guard does not hold; may be repeated
    #[arg(long = "else", value_name = "OPERATION")]
    pub otherwise: Vec<String>,
    /// Read the transaction from this file [default: standard input, if none of these flags is given]
    #[arg(long, conflicts_with_all = ["guards", "then", "otherwise"], value_parser = parse_path())]
    pub file: Option<PathBuf>,
}

const TXN_HELP: &str = "\
Guards:
  exists PATH            absent PATH            generation PATH NUMBER
  held SEQUENCER         counter PATH <|<=|=|!=|>=|> NUMBER

Operations:
  set PATH CONTENTS      mkdir PATH             rm PATH
  incr PATH NUMBER       reset PATH NUMBER      rm-tree PATH

Quote a PATH that contains spaces: --then \"rm '/a b'\". CONTENTS is the rest of the text, unchanged. \
--parents before the PATH of set and mkdir creates missing directories. The transaction is atomic: either all operations take effect or none does.

In a file, each line begins with if, then or else, followed by the same text as after the flag. Lines that begin \
with '#' are comments.

Exit code 0: the guards held; 1: they did not hold, and the --else operations were applied.";

/// `bramah quota …`.
#[derive(Debug, Subcommand)]
pub enum QuotaCommand {
    /// List the quotas of all stores, with their usage
    #[command(visible_alias = "list")]
    Ls(StoreFlags),
    /// Show the usage and the limits of a directory or a prefix
    Get {
        /// The directory, or the prefix of keys [default: / or all keys]
        path: Option<String>,
        /// The store.
        #[command(flatten)]
        flags: StoreFlags,
    },
    /// Set the quota of a directory and everything below it, or of a prefix; omitting a flag removes that limit
    Set {
        /// The directory, or the prefix of keys
        path: String,
        /// The store.
        #[command(flatten)]
        flags: StoreFlags,
        /// Maximum number of nodes or keys
        #[arg(long, visible_alias = "entries")]
        nodes: Option<u64>,
        /// Maximum total size of the contents, or of the keys with their values, such as 65536 or 8GiB
        #[arg(long, value_parser = input::bytes)]
        bytes: Option<u64>,
    },
}

/// `bramah session …`.
#[derive(Debug, Subcommand)]
pub enum SessionCommand {
    /// List the sessions and leases of all stores, with their clients and what they hold
    #[command(visible_alias = "list")]
    Ls(StoreFlags),
    /// Show a session's locks, other handles and client address
    Show(SessionName),
    /// End a session, and wait until its client has given up its locks or its lease has run out
    ///
    /// etcd's leases and Consul's sessions end at once. Their holders are not waited for.
    #[command(visible_aliases = ["remove", "rm"])]
    End(SessionName),
}

/// A session or a lease.
#[derive(Debug, Args)]
pub struct SessionName {
    /// The ID, as `bramah session ls` shows it
    pub session: String,
    /// The store.
    #[command(flatten)]
    pub flags: StoreFlags,
}

/// `bramah tree`.
#[derive(Debug, Args)]
pub struct TreeArgs {
    /// The directory to start from
    #[arg(default_value = "/", value_parser = input::node)]
    pub path: String,
    /// Maximum number of levels to show
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=64))]
    pub depth: u32,
}
