//! Arguments of `bramah route`.

use std::path::PathBuf;

use bramah_client::discovery::is_id;
use clap::Subcommand;
use http::{HeaderName, HeaderValue, Method};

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
        /// Its method
        #[arg(short = 'X', long, default_value = "GET")]
        method: Method,
        /// One of its headers, such as "Upgrade: websocket"; may be repeated
        #[arg(short = 'H', long, value_parser = parse_header)]
        header: Vec<(HeaderName, HeaderValue)>,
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
    /// List or store the certificates that the proxies of a table share
    #[command(subcommand, visible_alias = "certs")]
    Cert(RouteCertCommand),
    /// Delete a table; running proxies keep its routes
    #[command(visible_alias = "rm")]
    Remove {
        /// The name of the table
        #[arg(value_parser = parse_table_name)]
        table: String,
    },
}

/// `bramah route cert …`.
#[derive(Debug, Subcommand)]
pub enum RouteCertCommand {
    /// List each certificate with its expiry and last error
    #[command(visible_alias = "ls")]
    List {
        /// The name of the table
        #[arg(value_parser = parse_table_name)]
        table: String,
    },
    /// Store a certificate from elsewhere, such as a wildcard; it replaces the one with the same first name
    Put {
        /// The name of the table
        #[arg(value_parser = parse_table_name)]
        table: String,
        /// PEM file with the certificate, followed by its intermediate certificates
        #[arg(long, value_name = "FILE", value_parser = parse_path())]
        tls_cert: PathBuf,
        /// PEM file with its private key [default: the file of --tls-cert]
        #[arg(long, value_name = "FILE", value_parser = parse_path())]
        tls_key: Option<PathBuf>,
        /// The key file of the proxies
        #[arg(long, value_name = "FILE", value_parser = parse_path())]
        acme_key_file: PathBuf,
    },
    /// Try a failed order again now, after you have removed its cause
    Retry {
        /// The name of the table
        #[arg(value_parser = parse_table_name)]
        table: String,
        /// The host
        #[arg(value_parser = parse_certificate_name)]
        name: String,
    },
    /// Stop presenting a certificate; a host of the table then gets a new one by ACME
    #[command(visible_alias = "rm")]
    Remove {
        /// The name of the table
        #[arg(value_parser = parse_table_name)]
        table: String,
        /// Its name in the list
        #[arg(value_parser = parse_certificate_name)]
        name: String,
        /// Its authority in the list, if the name has certificates from several
        #[arg(long, value_name = "URL")]
        authority: Option<String>,
    },
}

fn parse_header(text: &str) -> Result<(HeaderName, HeaderValue), String> {
    let header = text
        .split_once(':')
        .and_then(|(name, value)| Some((name.trim().parse().ok()?, value.trim().parse().ok()?)));
    header.ok_or_else(|| "write \"NAME: VALUE\"".into())
}

fn parse_certificate_name(text: &str) -> Result<String, String> {
    let name = input::bare(text).trim_end_matches('.').to_ascii_lowercase();
    let is_valid = !name.is_empty() && !name.starts_with('.') && !name.contains(['/', ':', '@']);
    is_valid
        .then_some(name)
        .ok_or_else(|| "write a name such as shop.example, as `bramah route cert list` shows it".into())
}

pub(super) fn parse_table_name(text: &str) -> Result<String, String> {
    let name = input::bare(text);
    is_id(name)
        .then(|| name.to_owned())
        .ok_or_else(|| "write a name such as edge: ASCII letters, digits, - and _".into())
}
