//! Arguments of the commands for packages and health checks.

use std::path::PathBuf;

use clap::Args;

use super::path::parse_path;

/// `bramah man-pages`.
#[derive(Debug, Args)]
pub struct ManPagesArgs {
    /// The folder; created if it does not exist
    #[arg(value_parser = parse_path())]
    pub folder: PathBuf,
}

/// `bramah ready`.
#[derive(Debug, Args)]
pub struct ReadyArgs {
    /// Only check that the replica works, even if the cell has no leader. A replica that fails this check can be
    /// restarted; a restart does not help one that only waits for the others
    #[arg(long)]
    pub alive: bool,
}
