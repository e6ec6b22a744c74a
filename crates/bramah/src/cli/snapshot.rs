//! `bramah snapshot …`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::path::parse_path;
use crate::input;
use crate::settings;

/// `bramah snapshot …`.
#[derive(Debug, Subcommand)]
pub enum SnapshotCommand {
    /// Write a backup of the cell to a file, while the cell keeps running
    Save {
        /// The file; an existing one is replaced once the new backup is complete. '-' writes to standard output
        #[arg(value_parser = parse_path())]
        file: PathBuf,
    },
    /// Check a backup, and show what it contains
    Inspect {
        /// The file; '-' reads standard input
        #[arg(value_parser = parse_path())]
        file: PathBuf,
    },
    /// Create the data folder of a new cell that begins with a backup
    Restore(RestoreArgs),
}

/// `bramah snapshot restore`.
#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// The backup; '-' reads standard input and needs --yes
    #[arg(value_parser = parse_path())]
    pub file: PathBuf,
    /// The data folder of the first replica; it must be empty or missing
    #[arg(long, env = "BRAMAH_DATA", value_parser = parse_path())]
    pub data: PathBuf,
    /// Number and addresses of this replica, such as 1=10.0.0.1:7502/10.0.0.1:7501
    #[arg(long, value_name = "ID=PEERS/CLIENTS", value_parser = input::member)]
    pub member: input::MemberAddresses,
    /// Name of the new cell [default: the name of the old one]
    #[arg(long, value_name = "NAME", value_parser = parse_cell)]
    pub cell: Option<String>,
    /// Do not ask for confirmation; for scripts
    #[arg(long)]
    pub yes: bool,
}

fn parse_cell(text: &str) -> Result<String, String> {
    let name = input::bare(text);
    settings::check_cell_name(name).map(|()| name.to_owned())
}
