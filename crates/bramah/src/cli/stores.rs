//! The flags that choose a store, and the commands that read and write any of them.

use std::ffi::OsString;
use std::path::PathBuf;

use bramah_server::internal::stores::Store;
use clap::Args;

use super::etcd::EtcdUser;
use super::path::parse_path;

/// The store that a command is about.
#[derive(Clone, Debug, Default, Args)]
pub struct StoreFlags {
    /// Use etcd's keys. In a key, \xNN stands for any byte
    #[arg(long)]
    pub keys: bool,
    /// Use Consul's keys
    #[arg(long, conflicts_with = "keys")]
    pub consul: bool,
    /// For etcd's keys.
    #[command(flatten)]
    pub user: EtcdUser,
}

impl StoreFlags {
    /// Without a flag, a name is one in the tree.
    pub fn store(&self) -> Store {
        match (self.keys, self.consul) {
            (true, _) => Store::Etcd,
            (_, true) => Store::Consul,
            _ => Store::Tree,
        }
    }
}

/// `bramah get`.
#[derive(Debug, Args)]
pub struct GetArgs {
    /// The file, such as /a/b/c, or the key
    pub path: String,
    /// The store.
    #[command(flatten)]
    pub flags: StoreFlags,
}

/// `bramah du`.
#[derive(Debug, Args)]
pub struct DuArgs {
    /// The directory, or the prefix of keys [default: all stores, unless a flag chooses one]
    pub path: Option<String>,
    /// How many levels to show; keys are divided at slashes [default: 1 below a PATH, otherwise 2]
    #[arg(short, long)]
    pub depth: Option<u8>,
    /// How many of the largest parts of each store to show
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(0..=1_000))]
    pub limit: u32,
    /// The store.
    #[command(flatten)]
    pub flags: StoreFlags,
}

/// `bramah set`.
#[derive(Debug, Args)]
pub struct SetArgs {
    /// The file, such as /a/b/c, or the key
    pub path: String,
    /// The contents. Put -- before contents that may look like a flag. '-' reads standard input. So does omitting
    /// the contents, unless standard input is /dev/null
    #[arg(allow_hyphen_values = true)]
    pub value: Option<OsString>,
    /// Read the contents from this file
    #[arg(long, conflicts_with = "value", value_parser = parse_path())]
    pub file: Option<PathBuf>,
    /// Write only if the file has this content generation; 0: only if the node does not exist
    #[arg(long, conflicts_with_all = ["keys", "consul"])]
    pub if_generation: Option<u64>,
    /// Create missing directories
    #[arg(short, long)]
    pub parents: bool,
    /// The store.
    #[command(flatten)]
    pub flags: StoreFlags,
}

/// `bramah ls`.
#[derive(Debug, Args)]
pub struct LsArgs {
    /// The directory, or the prefix of keys [default: / or all keys]
    pub path: Option<String>,
    /// Also show the kind, length, generation and revision of each entry
    #[arg(short, long)]
    pub long: bool,
    /// Print only the names, without / and #, in the form that other commands accept
    #[arg(long, conflicts_with = "long")]
    pub names: bool,
    /// The store.
    #[command(flatten)]
    pub flags: StoreFlags,
}

/// `bramah rm`.
#[derive(Debug, Args)]
pub struct RmArgs {
    /// The node, such as /a/b/c, or the key
    pub path: String,
    /// Delete only if the node has this content generation
    #[arg(long, conflicts_with_all = ["recursive", "keys", "consul"])]
    pub if_generation: Option<u64>,
    /// Delete a directory and everything below it, atomically unless it is too large for one step. A mount is only emptied.
    /// With --keys or --consul, delete all keys with the prefix
    #[arg(short, long)]
    pub recursive: bool,
    /// The store.
    #[command(flatten)]
    pub flags: StoreFlags,
}
