//! `bramah cp`.

use std::path::PathBuf;

use bramah_server::backup::Until;
use clap::Args;

use super::path::parse_path;
use super::{StoreArgs, StoreFlags};
use crate::input;

/// `bramah cp`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  bramah cp -r /reports /ls/west/reports\n  \
                        bramah cp -r --keys --from 127.0.0.1:7601 /registry/secrets/ /registry/secrets/\n  \
                        bramah cp -r --consul --from-backup /backups --until '1h ago' --no-clobber app/ app/")]
pub struct CpArgs {
    /// What to copy: a node, or with --keys or --consul, a key or a prefix
    pub source: String,
    /// The name of the copy. What exists there is overwritten, and nothing is deleted
    pub target: String,
    /// Copy a directory with everything below it, or all keys with the prefix
    #[arg(short, long)]
    pub recursive: bool,
    /// The store.
    #[command(flatten)]
    pub flags: StoreFlags,
    /// Leave nodes, keys and quotas that exist as they are
    #[arg(short, long)]
    pub no_clobber: bool,
    /// Only show what would change
    #[arg(long)]
    pub dry_run: bool,
    /// The cell to copy from: a name in the list of cells, or client addresses [default: this cell]
    #[arg(long, value_name = "CELL|HOST:PORT")]
    pub from: Option<String>,
    /// Copy from a backup, or from the folder or s3://BUCKET/PREFIX set in `backup.to`. Quotas are copied too
    #[arg(long, value_name = "BACKUP", conflicts_with = "from", value_parser = parse_path())]
    pub from_backup: Option<PathBuf>,
    /// The point to copy from: a time such as 2026-12-22T10:00:00Z, revision:N, etcd:N or entry:N [default: the latest possible]
    #[arg(long, value_name = "MOMENT", requires = "from_backup", conflicts_with = "from", value_parser = input::moment)]
    pub until: Option<Until>,
    /// The history, as `bramah backup list` shows it [default: the cell's history at that point]
    #[arg(long, value_name = "ID", requires = "from_backup", conflicts_with = "from", value_parser = input::history)]
    pub history: Option<u64>,
    /// The object store.
    #[command(flatten)]
    pub object_store: StoreArgs,
}
