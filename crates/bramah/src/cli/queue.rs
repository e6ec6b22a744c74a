//! Arguments of `bramah queue`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Subcommand;

use super::path::parse_path;
use crate::input;

/// `bramah queue …`.
#[derive(Debug, Subcommand)]
pub enum QueueCommand {
    /// Append an item to a work queue or a plain queue
    Put {
        /// The directory of the queue, such as /outbox
        #[arg(value_parser = input::node)]
        queue: String,
        /// The contents. Put -- before contents that may look like a flag. '-' reads standard input
        #[arg(allow_hyphen_values = true, required_unless_present = "file")]
        value: Option<OsString>,
        /// Read the contents from this file
        #[arg(long, conflicts_with = "value", value_parser = parse_path())]
        file: Option<PathBuf>,
    },
    /// Count the items that are ready, in progress, delayed and failed
    Status {
        /// The directory of the queue
        #[arg(value_parser = input::node)]
        queue: String,
    },
    /// Move failed items back into a work queue, with all their attempts
    Retry {
        /// The directory of the queue
        #[arg(value_parser = input::node)]
        queue: String,
        /// Their numbers, or their names in the queue's directory `failed` [default: all]
        items: Vec<String>,
    },
}
