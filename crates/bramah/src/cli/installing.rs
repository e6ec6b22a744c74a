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
    /// Check liveness only, so that a replica passes even if the cell has no leader. Restart a replica that fails
    /// this check; a restart does not help one that is only waiting for the others
    #[arg(long)]
    pub alive: bool,
}
