//! `bramah cert …`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;

use super::path::parse_path;
use crate::input;

/// `bramah cert …`.
#[derive(Debug, Subcommand)]
pub enum CertCommand {
    /// Create a certificate authority: ca.pem, which is public, and ca.key, which signs certificates
    Authority {
        /// Folder for the files; created if it does not exist
        #[arg(long, default_value = ".", value_parser = parse_path())]
        folder: PathBuf,
    },
    /// Create a replica certificate, with its key in the same file
    Member {
        /// Name of the cell
        #[arg(long, env = "BRAMAH_CELL")]
        cell: String,
        /// Host names and IP addresses at which clients reach the replica; the first one names the file
        #[arg(required = true, value_name = "HOST")]
        hosts: Vec<String>,
        /// How to sign it, and where to write it.
        #[command(flatten)]
        signing: Signing,
    },
    /// Create a client certificate for a user, with its key in the same file
    User {
        /// The principal, as written in ACLs
        principal: String,
        /// How to sign it, and where to write it.
        #[command(flatten)]
        signing: Signing,
    },
    /// Show the names in a certificate, and when it expires
    Show {
        /// PEM file with the certificate
        #[arg(value_parser = parse_path())]
        file: PathBuf,
    },
}

/// How to sign a certificate, and where to write it.
#[derive(Debug, clap::Args)]
pub struct Signing {
    /// Folder with the certificate authority's ca.pem and ca.key
    #[arg(long, default_value = ".", value_parser = parse_path())]
    pub folder: PathBuf,
    /// File to write; an existing one is replaced atomically [default: the name with .pem, in the folder]
    #[arg(long, value_parser = parse_path())]
    pub file: Option<PathBuf>,
    /// How long the certificate is valid, such as 90d
    #[arg(long, default_value = "365d", value_parser = input::duration)]
    pub valid: Duration,
}
