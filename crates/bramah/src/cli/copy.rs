//! `bramah cp`.

use clap::Args;

use super::etcd::EtcdUser;

/// `bramah cp`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  bramah cp -r /reports /ls/west/reports\n  \
                        bramah cp -r --keys --from 127.0.0.1:7601 /registry/secrets/ /registry/secrets/")]
pub struct CpArgs {
    /// What to copy: a node, or with --keys, a key or a prefix
    pub source: String,
    /// The name of the copy. What exists there is overwritten, and nothing is deleted
    pub target: String,
    /// Copy a directory with everything below it, or all keys with the prefix
    #[arg(short, long)]
    pub recursive: bool,
    /// Copy keys of the etcd API instead of nodes
    #[arg(long)]
    pub keys: bool,
    /// Leave keys that exist as they are
    #[arg(short, long, requires = "keys")]
    pub no_clobber: bool,
    /// The cell to copy from: a name in the list of cells, or client addresses [default: this cell]
    #[arg(long, value_name = "CELL|HOST:PORT")]
    pub from: Option<String>,
    /// For keys.
    #[command(flatten)]
    pub user: EtcdUser,
}
