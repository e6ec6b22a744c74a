//! `bramah etcd …`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};

use super::path::parse_path;
use super::shared::{HTTPS, plain_address};

/// `bramah etcd …`.
#[derive(Debug, Subcommand)]
pub enum EtcdCommand {
    /// Show the keyspace's revisions, size and leases
    Status,
    /// List keys; unprintable bytes appear as \xNN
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
    #[arg(long, group = "source", value_name = "SNAPSHOT", value_parser = parse_path())]
    pub file: Option<PathBuf>,
    /// PEM file with the CA that signed etcd's certificate [default: the system's trusted CAs]
    #[arg(long, value_name = "FILE", conflicts_with = "file", value_parser = parse_path())]
    pub from_ca_file: Option<PathBuf>,
    /// PEM file with a client certificate to present to etcd
    #[arg(long, value_name = "FILE", conflicts_with = "file", value_parser = parse_path())]
    pub from_cert_file: Option<PathBuf>,
    /// PEM file with that certificate's private key [default: the certificate file]
    #[arg(long, value_name = "FILE", requires = "from_cert_file", value_parser = parse_path())]
    pub from_cert_key_file: Option<PathBuf>,
    /// Authenticate to etcd as this user, who needs the root role
    #[arg(long, value_name = "NAME", conflicts_with = "file", requires = "from_password_file")]
    pub from_user: Option<String>,
    /// File with that user's password
    #[arg(long, value_name = "FILE", requires = "from_user", value_parser = parse_path())]
    pub from_password_file: Option<PathBuf>,
}

/// The URL of an etcd member.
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
