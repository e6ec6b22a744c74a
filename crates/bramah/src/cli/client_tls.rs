//! Global TLS flags.

use std::path::PathBuf;

use clap::Args;

use super::path::parse_path_or_none;

/// Client TLS options. Any of these flags, or `https://` in an address, enables TLS.
#[derive(Clone, Debug, Default, Args)]
pub struct ClientTls {
    /// PEM file with the CA that signed the replica certificates; enables TLS, as does https:// in --addresses
    /// [default: the system's trusted CAs]
    #[arg(long, global = true, help_heading = "Flags of every command", value_name = "FILE", env = "BRAMAH_CA_FILE", value_parser = parse_path_or_none())]
    pub ca_file: Option<PathBuf>,
    /// PEM file with a client certificate to authenticate with; a token takes precedence
    #[arg(long, global = true, help_heading = "Flags of every command", value_name = "FILE", env = "BRAMAH_CERT_FILE", value_parser = parse_path_or_none())]
    pub cert_file: Option<PathBuf>,
    /// PEM file with the certificate's private key [default: the certificate file]
    #[arg(long, global = true, help_heading = "Flags of every command", value_name = "FILE", env = "BRAMAH_CERT_KEY_FILE", value_parser = parse_path_or_none())]
    pub cert_key_file: Option<PathBuf>,
    /// Name to expect in the replica certificates [default: the host in each address]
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
