//! Arguments of `bramah route`.

use std::path::PathBuf;

use bramah_client::discovery::is_id;
use clap::Subcommand;

use super::path::parse_path;
use crate::input;

/// `bramah route …`.
#[derive(Debug, Subcommand)]
pub enum RouteCommand {
    /// Validate a table and store it, so that all its proxies use it at once
    #[command(
        after_help = "Example of FILE:\n  [[route]]\n  host = \"shop.example\"\n  path = \"/api\"\n  to = [{ service = \"api\" }]"
    )]
    Apply {
        /// The name of the table
        #[arg(value_parser = parse_table_name)]
        table: String,
        /// The table in TOML, or - for standard input
        #[arg(value_parser = parse_path())]
        file: PathBuf,
        /// Only validate the file, which needs no cell
        #[arg(long)]
        dry_run: bool,
    },
    /// Say where a request would go
    Explain {
        /// The name of the table
        #[arg(value_parser = parse_table_name)]
        table: String,
        /// The request, such as https://shop.example/api/carts
        url: String,
    },
    /// List the tables
    #[command(visible_alias = "ls")]
    List,
    /// Print a table as it was applied
    Show {
        /// The name of the table
        #[arg(value_parser = parse_table_name)]
        table: String,
    },
    /// Delete a table; running proxies keep its routes
    #[command(visible_alias = "rm")]
    Remove {
        /// The name of the table
        #[arg(value_parser = parse_table_name)]
        table: String,
    },
}

pub(super) fn parse_table_name(text: &str) -> Result<String, String> {
    let name = input::bare(text);
    is_id(name)
        .then(|| name.to_owned())
        .ok_or_else(|| "write a name such as edge: ASCII letters, digits, - and _".into())
}
