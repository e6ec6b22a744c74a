//! Flags with which every command connects by TLS.

use std::path::PathBuf;

use clap::Args;

use super::path::parse_path_or_none;

/// How commands connect by TLS. One of these flags, or `https://` in an address, is enough for them to do so.
#[derive(Clone, Debug, Default, Args)]
pub struct ClientTls {
    /// PEM file with the authority that signed the certificates of the replicas; commands then connect by TLS, as
    /// with https:// in --addresses [default: the authorities that this system trusts]
    #[arg(long, global = true, help_heading = "Flags of every command", value_name = "FILE", env = "BRAMAH_CA_FILE", value_parser = parse_path_or_none())]
    pub ca_file: Option<PathBuf>,
    /// PEM file with a certificate that proves who you are; a token takes precedence
    #[arg(long, global = true, help_heading = "Flags of every command", value_name = "FILE", env = "BRAMAH_CERT_FILE", value_parser = parse_path_or_none())]
    pub cert_file: Option<PathBuf>,
    /// PEM file with the key of the certificate [default: the file of the certificate]
    #[arg(long, global = true, help_heading = "Flags of every command", value_name = "FILE", env = "BRAMAH_CERT_KEY_FILE", value_parser = parse_path_or_none())]
    pub cert_key_file: Option<PathBuf>,
    /// The name in the certificates of the replicas [default: the host in each address]
    #[arg(
        long,
        global = true,
        help_heading = "Flags of every command",
        value_name = "NAME",
        env = "BRAMAH_SERVER_NAME"
    )]
    pub server_name: Option<String>,
    /// Whether an address begins with `https://`.
    #[arg(skip)]
    pub https: bool,
}
