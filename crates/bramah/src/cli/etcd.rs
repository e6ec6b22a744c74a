//! `bramah etcd …`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};

use super::path::parse_path;
use super::shared::{HTTPS, plain_address};

/// `bramah etcd …`.
#[derive(Debug, Subcommand)]
pub enum EtcdCommand {
    /// Show the revisions, the size and the leases of the keyspace
    Status,
    /// List keys; bytes that cannot be printed appear as \xNN
    Ls {
        /// List only the keys that begin with this
        #[arg(default_value = "", hide_default_value = true)]
        prefix: OsString,
        /// Also show the revisions, the version and the lease of each key
        #[arg(short, long)]
        long: bool,
        /// List at most this many keys
        #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
        limit: Option<u64>,
        /// Who asks.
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
        /// Who asks.
        #[command(flatten)]
        user: EtcdUser,
    },
    /// Fill the unused keyspace of the cell from etcd, with all revisions, leases, users and roles
    Import(ImportArgs),
}

/// A user of etcd's Auth.
#[derive(Clone, Debug, Default, Args)]
pub struct EtcdUser {
    /// Sign in as this user of etcd's Auth
    #[arg(long, value_name = "NAME", requires = "password_file", conflicts_with = "token_file")]
    pub user: Option<String>,
    /// File with the password of that user
    #[arg(long, value_name = "FILE", requires = "user", value_parser = parse_path())]
    pub password_file: Option<PathBuf>,
}

/// `bramah etcd import`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("source").required(true))]
pub struct ImportArgs {
    /// A member of a running etcd, such as https://10.0.0.1:2379
    #[arg(long, group = "source", value_name = "URL", value_parser = parse_url)]
    pub from: Option<EtcdUrl>,
    /// A file from `etcdctl snapshot save`, or member/snap/db of a member that is not running
    #[arg(long, group = "source", value_name = "SNAPSHOT", value_parser = parse_path())]
    pub file: Option<PathBuf>,
    /// PEM file with the authority that signed etcd's certificate [default: the authorities that this system trusts]
    #[arg(long, value_name = "FILE", conflicts_with = "file", value_parser = parse_path())]
    pub from_ca_file: Option<PathBuf>,
    /// PEM file with a certificate to show to etcd
    #[arg(long, value_name = "FILE", conflicts_with = "file", value_parser = parse_path())]
    pub from_cert_file: Option<PathBuf>,
    /// PEM file with the key of that certificate [default: the file of the certificate]
    #[arg(long, value_name = "FILE", requires = "from_cert_file", value_parser = parse_path())]
    pub from_cert_key_file: Option<PathBuf>,
    /// Sign in to etcd as this user, who needs the role root
    #[arg(long, value_name = "NAME", conflicts_with = "file", requires = "from_password_file")]
    pub from_user: Option<String>,
    /// File with the password of that user
    #[arg(long, value_name = "FILE", requires = "from_user", value_parser = parse_path())]
    pub from_password_file: Option<PathBuf>,
}

/// Where a member of etcd listens.
#[derive(Clone, Debug)]
pub struct EtcdUrl {
    /// `HOST:PORT`.
    pub address: String,
    /// Whether the URL begins with `https://`.
    pub https: bool,
}

fn parse_url(text: &str) -> Result<EtcdUrl, String> {
    let url = plain_address(text)?;
    Ok(EtcdUrl { address: url.trim_start_matches(HTTPS).to_owned(), https: url.starts_with(HTTPS) })
}
