//! `bramah mirror`.

use clap::{Args, Subcommand};

use crate::input;

/// `bramah mirror`.
#[derive(Debug, Subcommand)]
pub enum MirrorCommand {
    /// Keep a read-only copy of data from another cell in this one, and wait for the first copy
    #[command(
        after_help = "Examples:\n  bramah mirror add /ls/east/config\n  bramah mirror add /ls/east/services/web \
                            /services/web-east\n  bramah mirror add --keys --from east app/"
    )]
    Add {
        /// What to copy: /ls/CELL/PATH, or with --keys, a prefix
        source: String,
        /// Where to keep the copy [default: the same path or prefix]
        target: Option<String>,
        /// The source cell, unless SOURCE names it
        #[arg(long, value_name = "CELL")]
        from: Option<String>,
        /// Copy keys of the etcd API instead of nodes
        #[arg(long, requires = "from")]
        keys: bool,
    },
    /// List the mirrors with their source revision and age
    #[command(visible_alias = "ls")]
    List,
    /// Wait until a mirror has a revision of its source, for at most --timeout
    Wait {
        /// The mirror.
        #[command(flatten)]
        mirror: MirrorName,
        /// The revision that a write at the source returned [default: wait for the first copy]
        #[arg(value_parser = input::number)]
        revision: Option<u64>,
    },
    /// End a mirror, make its data writable, and show what may be missing
    Promote {
        /// The mirror.
        #[command(flatten)]
        mirror: MirrorName,
        /// Only show what may be missing
        #[arg(long)]
        dry_run: bool,
    },
    /// Let a stopped mirror follow its restored source, and discard data that only the mirror has
    Resync(MirrorName),
    /// Delete a mirror with its data
    #[command(visible_alias = "rm")]
    Remove(MirrorName),
}

/// A mirror in this cell.
#[derive(Debug, Args)]
pub struct MirrorName {
    /// The path of the mirror in this cell, or with --keys, its prefix
    pub target: String,
    /// TARGET is a prefix of keys of the etcd API
    #[arg(long)]
    pub keys: bool,
}
