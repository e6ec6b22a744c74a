//! `bramah etcd …`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};

use super::path::parse_path;
use super::shared::{HTTPS, plain_address};
use crate::input;

/// `bramah etcd …`.
#[derive(Debug, Subcommand)]
pub enum EtcdCommand {
    /// Show the keyspace's revisions, size and leases
    Status,
    /// List keys; unprintable bytes appear as \xNN
    #[command(visible_alias = "list")]
    Ls {
        /// List only keys with this prefix
        #[arg(default_value = "", hide_default_value = true)]
        prefix: OsString,
        /// Also show the revisions, the version and the lease of each key
        #[arg(short, long)]
        long: bool,
        /// List at most this many keys
        #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
        limit: Option<u64>,
        /// The etcd user to authenticate as.
        #[command(flatten)]
        user: EtcdUser,
    },
    /// Write the value of a key to standard output
    Get {
        /// The key; \xNN stands for any byte, and \\ for a backslash
        key: OsString,
        /// Read the value that the key had at this revision
        #[arg(long, value_parser = clap::value_parser!(i64).range(1..))]
        revision: Option<i64>,
        /// The etcd user to authenticate as.
        #[command(flatten)]
        user: EtcdUser,
    },
    /// Import etcd's data into the cell's unused keyspace, with all revisions, leases, users and roles
    Import(ImportArgs),
    /// Keep a copy of a running etcd, and pass the calls of etcd's clients on to it
    Follow(EtcdSource),
    /// Take over from the etcd that the cell follows, fence it, and keep it current as a standby
    Switch {
        /// Put etcd in charge again
        #[arg(long)]
        back: bool,
        /// Switch although clients may still use etcd directly, a password may have been changed there, or the standby may lag
        #[arg(long, conflicts_with = "back")]
        force: bool,
        /// State that no application has a client certificate for the name root, which would pass the fence
        #[arg(long, conflicts_with = "back")]
        no_root_certificate: bool,
        /// Switch although clients write faster than the standby is expected to follow
        #[arg(long, conflicts_with = "back")]
        accept_lag: bool,
        /// Where the replicas can read the metrics of all members, if not at their client URLs
        #[arg(long, value_name = "URL,…", value_delimiter = ',', value_parser = parse_metrics_url, conflicts_with = "back")]
        metrics: Vec<String>,
        /// For etcd 3.4: its --bcrypt-cost, 10 by default. The cell remembers it for later switches
        #[arg(long, value_name = "COST", value_parser = clap::value_parser!(u32).range(4..=31))]
        bcrypt_cost: Option<u32>,
        /// The etcd user to authenticate as.
        #[command(flatten)]
        user: EtcdUser,
    },
    /// End the link with etcd, which stays fenced
    Finish {
        /// Empty the keyspace for another try, while etcd is in charge
        #[arg(long)]
        discard: bool,
        /// Go on although etcd does not answer, or although this drops the newer data or the locks of clients
        #[arg(long)]
        force: bool,
        /// The etcd user to authenticate as.
        #[command(flatten)]
        user: EtcdUser,
    },
    /// Lift the fence of an etcd without the cell, which must have stopped for good
    Unfence(UnfenceArgs),
}

/// `bramah etcd unfence`.
#[derive(Debug, Args)]
pub struct UnfenceArgs {
    /// The etcd.
    #[command(flatten)]
    pub source: EtcdSource,
    /// State that all replicas are killed; the command still checks those that etcd knows
    #[arg(long)]
    pub cell_has_stopped: bool,
    /// Go on although a replica may still run
    #[arg(long)]
    pub force: bool,
    /// How long to wait first, because clients may still hold locks of the cell [default: the longest lease that a lock has had, and at least 2m]
    #[arg(long, value_parser = input::duration)]
    pub lock_delay: Option<Duration>,
}

/// A running etcd.
#[derive(Debug, Args)]
pub struct EtcdSource {
    /// A member of the etcd cluster, such as https://10.0.0.1:2379
    #[arg(long, value_name = "URL", value_parser = parse_url)]
    pub from: EtcdUrl,
    /// How to get in.
    #[command(flatten)]
    pub access: EtcdAccess,
}

/// The credentials for a running etcd.
#[derive(Debug, Args)]
pub struct EtcdAccess {
    /// PEM file with the CA that signed etcd's certificate [default: the system's trusted CAs]
    #[arg(long, value_name = "FILE", value_parser = parse_path())]
    pub from_ca_file: Option<PathBuf>,
    /// PEM file with a client certificate to present to etcd
    #[arg(long, value_name = "FILE", value_parser = parse_path())]
    pub from_cert_file: Option<PathBuf>,
    /// PEM file with that certificate's private key [default: the certificate file]
    #[arg(long, value_name = "FILE", requires = "from_cert_file", value_parser = parse_path())]
    pub from_cert_key_file: Option<PathBuf>,
    /// Authenticate to etcd as this user, who needs the root role
    #[arg(long, value_name = "NAME", requires = "from_password_file")]
    pub from_user: Option<String>,
    /// File with that user's password
    #[arg(long, value_name = "FILE", requires = "from_user", value_parser = parse_path())]
    pub from_password_file: Option<PathBuf>,
}

/// An etcd user.
#[derive(Clone, Debug, Default, Args)]
pub struct EtcdUser {
    /// Authenticate as this etcd user
    #[arg(long, value_name = "NAME", requires = "password_file", conflicts_with = "token_file")]
    pub user: Option<String>,
    /// File with that user's password
    #[arg(long, value_name = "FILE", requires = "user", value_parser = parse_path())]
    pub password_file: Option<PathBuf>,
}

/// `bramah etcd import`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("source").required(true))]
pub struct ImportArgs {
    /// A member of a running etcd cluster, such as https://10.0.0.1:2379
    #[arg(long, group = "source", value_name = "URL", value_parser = parse_url)]
    pub from: Option<EtcdUrl>,
    /// A file from `etcdctl snapshot save`, or member/snap/db of a member that is not running
    #[arg(long, group = "source", value_name = "SNAPSHOT", conflicts_with = "EtcdAccess", value_parser = parse_path())]
    pub file: Option<PathBuf>,
    /// First make etcd refuse all writes, until `etcdctl alarm disarm`
    #[arg(long, conflicts_with = "file")]
    pub fence: bool,
    /// How to get into a running etcd.
    #[command(flatten)]
    pub access: EtcdAccess,
}

/// The URL of an etcd member.
#[derive(Clone, Debug)]
pub struct EtcdUrl {
    /// `HOST:PORT`.
    pub address: String,
    /// Whether the URL begins with `https://`.
    pub https: bool,
}

fn parse_metrics_url(text: &str) -> Result<String, String> {
    plain_address(text.trim().trim_end_matches('/').trim_end_matches("/metrics"))
}

fn parse_url(text: &str) -> Result<EtcdUrl, String> {
    let url = plain_address(text)?;
    Ok(EtcdUrl { address: url.trim_start_matches(HTTPS).to_owned(), https: url.starts_with(HTTPS) })
}
