//! `bramah backup …`.

use std::path::PathBuf;
use std::time::Duration;

use bramah_server::backup::Until;
use clap::{Args, Subcommand};

use super::path::parse_path;
use crate::input;
use crate::settings;

/// `bramah backup …`.
#[derive(Debug, Subcommand)]
pub enum SnapshotCommand {
    /// Write a backup of the running cell to a file
    Save {
        /// The file or s3://BUCKET/NAME; an existing one is replaced once the new backup is complete. '-' writes to standard output
        #[arg(value_parser = parse_path())]
        file: PathBuf,
        /// The object store.
        #[command(flatten)]
        store: StoreArgs,
    },
    /// Check a backup, and show what it contains
    Inspect {
        /// The file or s3://BUCKET/NAME; '-' reads standard input
        #[arg(value_parser = parse_path())]
        file: PathBuf,
        /// The object store.
        #[command(flatten)]
        store: StoreArgs,
    },
    /// Show the scheduled backups, and the times that can be restored
    #[command(visible_alias = "ls")]
    List {
        /// The folder or s3://BUCKET/PREFIX set in `backup.to`
        #[arg(value_parser = parse_path())]
        from: PathBuf,
        /// The object store.
        #[command(flatten)]
        store: StoreArgs,
    },
    /// Show the largest deletions in the archive, each with the command that undoes it
    Deletions(DeletionsArgs),
    /// Check that everything can be restored: replay the archive, compare digests, and restore into a temporary folder
    Verify(SearchArgs),
    /// Create the data folder of a new cell from a backup or from a point in time in the archive
    Restore(RestoreArgs),
}

/// How to reach the object store of an `s3://` address.
#[derive(Debug, Args)]
pub struct StoreArgs {
    /// URL of an S3-compatible object store [default: Amazon S3]
    #[arg(long, value_name = "URL", env = "BRAMAH_BACKUP_ENDPOINT")]
    pub backup_endpoint: Option<String>,
    /// Region of the bucket [default: AWS_REGION, or us-east-1]
    #[arg(
        long,
        value_name = "REGION",
        env = "BRAMAH_BACKUP_REGION",
        default_value = "",
        hide_default_value = true
    )]
    pub backup_region: String,
}

/// The history and time range that a command scans.
#[derive(Debug, Args)]
pub struct SearchArgs {
    /// The folder or s3://BUCKET/PREFIX set in `backup.to`
    #[arg(value_parser = parse_path())]
    pub from: PathBuf,
    /// Start at this time, such as 2026-12-22T10:00:00Z or '2h ago' [default: at the oldest backup]
    #[arg(long, value_name = "TIME", value_parser = input::time)]
    pub since: Option<u64>,
    /// The history, as `bramah backup list` shows it [default: the latest]
    #[arg(long, value_name = "ID", value_parser = input::history)]
    pub history: Option<u64>,
    /// The object store.
    #[command(flatten)]
    pub store: StoreArgs,
}

/// `bramah backup deletions`.
#[derive(Debug, Args)]
pub struct DeletionsArgs {
    /// Where to search.
    #[command(flatten)]
    pub search: SearchArgs,
    /// Count only nodes and keys with this prefix
    #[arg(long)]
    pub prefix: Option<String>,
    /// How many deletions to show
    #[arg(long, default_value = "20", value_parser = input::number)]
    pub limit: u64,
}

/// `bramah backup restore`.
#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// A backup, or the folder or s3://BUCKET/PREFIX set in `backup.to`; '-' reads standard input and needs --yes
    #[arg(value_name = "FROM", value_parser = parse_path())]
    pub file: PathBuf,
    /// The point to restore to: a time such as 2026-12-22T10:00:00Z, revision:N, etcd:N or entry:N [default: the
    /// latest possible]
    #[arg(long, value_name = "MOMENT", value_parser = input::moment)]
    pub until: Option<Until>,
    /// The history, as `bramah backup list` shows it [default: the cell's history at that point]
    #[arg(long, value_name = "ID", value_parser = input::history)]
    pub history: Option<u64>,
    /// The object store.
    #[command(flatten)]
    pub store: StoreArgs,
    /// The data folder of the first replica; it must be empty or missing
    #[arg(long, env = "BRAMAH_DATA", value_parser = parse_path())]
    pub data: PathBuf,
    /// ID and addresses of this replica, such as 1=10.0.0.1:7502/10.0.0.1:7501
    #[arg(long, value_name = "ID=PEERS/CLIENTS", value_parser = input::member)]
    pub member: input::MemberAddresses,
    /// Name of the new cell [default: the name of the old one]
    #[arg(long, value_name = "NAME", value_parser = parse_cell)]
    pub cell: Option<String>,
    /// How long the new cell grants no locks, because clients of the old one may still hold them [default: 2m]
    #[arg(long, value_parser = input::duration)]
    pub lock_delay: Option<Duration>,
    /// Do not ask for confirmation; for scripts
    #[arg(long)]
    pub yes: bool,
}

pub(super) fn parse_cell(text: &str) -> Result<String, String> {
    let name = input::bare(text);
    settings::check_cell_name(name).map(|()| name.to_owned())
}
