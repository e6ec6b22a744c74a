//! The arguments of `bramah cell` and `bramah mount`.

use clap::Subcommand;

use super::shared::parse_addresses;
use crate::input;

/// The commands for the list of cells.
#[derive(Debug, Subcommand)]
pub enum CellCommand {
    /// Add a running cell to the list, or update its addresses and identity
    Add {
        /// Name of the cell
        name: String,
        /// Client addresses of all its replicas
        #[arg(required = true, value_name = "HOST:PORT", value_parser = parse_addresses)]
        replicas: Vec<String>,
    },
    /// Show the cells that this cell knows
    #[command(visible_alias = "ls")]
    List,
    /// After a restore: make this cell writable, reopen its mounts, and resume its mirrors; safe to repeat
    Resume {
        /// Whether it may discard what only a paused mirror has.
        #[command(flatten)]
        consent: super::mirrors::Consent,
        /// Go on without the cells that cannot be asked. Data that they have taken over becomes writable here too
        #[arg(long)]
        force: bool,
        /// Shorten a longer --lock-delay of etcd's locks to two minutes
        #[arg(long)]
        forget_leases: bool,
    },
    /// Remove a cell from the list, and forget that it has mirrored this one
    #[command(visible_alias = "rm")]
    Remove {
        /// Name of the cell
        name: String,
    },
}

/// The commands for mounts.
#[derive(Debug, Subcommand)]
pub enum MountCommand {
    /// Give an empty directory to another cell, or spread its children over several cells; safe to repeat
    Add {
        /// The directory; it is created if necessary
        #[arg(value_parser = input::node)]
        path: String,
        /// The cells that store its children, which may include this one
        #[arg(required = true, value_name = "CELL")]
        cells: Vec<String>,
    },
    /// Show the mounts of this cell
    #[command(visible_alias = "ls")]
    List,
    /// Take back an empty directory, or cancel an unfinished mount; safe to repeat
    #[command(visible_alias = "rm")]
    Remove {
        /// The directory
        #[arg(value_parser = input::node)]
        path: String,
    },
}
