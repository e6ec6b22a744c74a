//! `bramah mirror`.

use std::time::Duration;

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
        /// How long the data grants no locks, because clients of the source may still hold them [default: 2m]
        #[arg(long, value_parser = input::duration)]
        lock_delay: Option<Duration>,
    },
    /// Make a mirror writable and its source a mirror of it, without losing a write; safe to repeat
    Switch(MirrorName),
    /// Keep a mirror as it is until it is resumed
    Pause(MirrorName),
    /// Let a paused mirror catch up, and discard data that only the mirror has
    Resume(DiscardArgs),
    /// List what differs between this cell and another one
    #[command(
        after_help = "Examples:\n  bramah mirror diff /config\n  bramah mirror diff /config /ls/east/config\n  \
                            bramah mirror diff --keys --from east app/ --side here"
    )]
    Diff {
        /// The data in this cell.
        #[command(flatten)]
        mirror: MirrorName,
        /// What to compare with: /ls/CELL/PATH, or with --from, a path or prefix [default: the source of the mirror, or with
        /// --from, TARGET]
        source: Option<String>,
        /// The other cell, if TARGET is not a mirror
        #[arg(long, value_name = "CELL")]
        from: Option<String>,
        /// List only the names of one side
        #[arg(long, value_enum, ignore_case = true)]
        side: Option<DiffSide>,
    },
    /// Let a stopped mirror follow its restored source, and discard data that only the mirror has
    Resync(DiscardArgs),
    /// Delete a mirror with its data
    #[command(visible_alias = "rm")]
    Remove(DiscardArgs),
}

/// Where a node or key that differs exists.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum DiffSide {
    /// Only in this cell
    Here,
    /// Only in the other cell
    There,
    /// In both, with different contents
    Both,
}

/// A command that may destroy the only copy of some data.
#[derive(Debug, Args)]
pub struct DiscardArgs {
    /// The mirror.
    #[command(flatten)]
    pub mirror: MirrorName,
    /// Whether to do it.
    #[command(flatten)]
    pub consent: Consent,
}

/// Without these, the command asks on a terminal if data may be lost.
#[derive(Clone, Copy, Debug, Args)]
pub struct Consent {
    /// Only show what would be lost
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask for confirmation on a terminal
    #[arg(long)]
    pub yes: bool,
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
