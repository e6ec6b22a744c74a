//! Flags of every command.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};

use super::client_tls::ClientTls;
use super::path::parse_path_or_none;
use crate::input;

/// The addresses of a cell that `bramah dev` starts.
pub const DEFAULT_ADDRESSES: &str = "127.0.0.1:7501,127.0.0.1:7511,127.0.0.1:7521";

/// This prefix on any address enables TLS.
pub(super) const HTTPS: &str = "https://";

/// Flags of every command.
#[derive(Clone, Debug, Args)]
pub struct Shared {
    /// Comma-separated client addresses of one or more replicas, as HOST:PORT or https://HOST:PORT; the first one
    /// that responds is used
    #[arg(long, global = true, help_heading = "Flags of every command", env = "BRAMAH_ADDRESSES", default_value = DEFAULT_ADDRESSES, value_parser = parse_addresses)]
    pub addresses: Vec<String>,
    /// Name that the cell must have; replicas of other cells are not used
    #[arg(
        long,
        global = true,
        help_heading = "Flags of every command",
        env = "BRAMAH_EXPECT_CELL",
        value_name = "NAME"
    )]
    pub expect_cell: Option<String>,
    /// Format of results and errors; json prints one object on one line
    #[arg(long, global = true, help_heading = "Flags of every command", value_enum, ignore_case = true, default_value_t = Output::Text)]
    pub output: Output,
    /// The same as --output json
    #[arg(long, global = true, help_heading = "Flags of every command")]
    pub json: bool,
    /// File with your authentication token; without it you are anonymous
    #[arg(long, global = true, help_heading = "Flags of every command", env = "BRAMAH_TOKEN_FILE", value_parser = parse_path_or_none())]
    pub token_file: Option<PathBuf>,
    /// TLS.
    #[command(flatten)]
    pub tls: ClientTls,
    /// How long to try before giving up; the wait for a lock has its own flag, --wait
    #[arg(long, global = true, help_heading = "Flags of every command", default_value = "10s", value_parser = parse_timeout)]
    pub timeout: Duration,
}

impl Shared {
    /// Whether the output is JSON.
    pub fn is_json(&self) -> bool {
        self.json || self.output == Output::Json
    }

    /// Each flag, and the variable, may contain several addresses. If it contains none, this counts as not
    /// given.
    pub(crate) fn separate_addresses(&mut self) {
        let all = self.addresses.join(",");
        let mut each = input::items(&all);
        if each.is_empty() {
            each = input::items(DEFAULT_ADDRESSES);
        }
        self.tls.https |= each.iter().any(|address| address.starts_with(HTTPS));
        self.addresses = each.iter().map(|each| each.trim_start_matches(HTTPS).to_owned()).collect();
    }
}

/// Parses several addresses at once, because different characters may separate them. The result has commas.
pub(crate) fn parse_addresses(text: &str) -> Result<String, String> {
    let items = input::items(text);
    let plain: Result<Vec<String>, String> = items.iter().map(|item| plain_address(item)).collect();
    Ok(plain?.join(","))
}

/// Keeps `https://`, and no other scheme.
pub(super) fn plain_address(text: &str) -> Result<String, String> {
    let bare = input::bare(text);
    match bare.split_at_checked(HTTPS.len()) {
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case(HTTPS) => {
            Ok(format!("{HTTPS}{}", input::plain_address(rest)?))
        }
        _ => input::plain_address(text).map(str::to_owned),
    }
}

fn parse_timeout(text: &str) -> Result<Duration, String> {
    let timeout = input::duration(text)?;
    let good = Duration::from_millis(1)..=Duration::from_secs(60);
    if good.contains(&timeout) { Ok(timeout) } else { Err("it must be from 1ms to 60s".into()) }
}

/// The output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// Human-readable text
    Text,
    /// Machine-readable JSON
    Json,
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use crate::cli::Cli;

    fn addresses(flags: &[&str]) -> Vec<String> {
        let arguments = ["bramah"].iter().chain(flags).chain(&["ls"]).map(OsString::from);
        Cli::read(arguments).unwrap_or_else(|error| panic!("{error}")).shared.addresses
    }

    #[test]
    fn https_in_an_address_asks_for_tls() {
        let shared = |addresses: &str| {
            let arguments = ["bramah", "--addresses", addresses, "ls"].map(OsString::from);
            Cli::read(arguments).unwrap_or_else(|error| panic!("{error}")).shared
        };
        for secure in ["https://a:1,https://b:2/", "\"HTTPS://a:1\" b:2"] {
            let shared = shared(secure);
            assert!(shared.tls.https && shared.addresses == ["a:1", "b:2"], "{secure}: {shared:?}");
        }
        assert!(!shared("http://a:1,b:2").tls.https);
    }

    #[test]
    fn addresses_are_taken_as_people_write_them() {
        for flags in [
            &["--addresses", "a:1,b:2"][..],
            &["--addresses", "a:1; b:2"],
            &["--addresses", "http://a:1/ http://b:2/"],
            &["--addresses", "\"a:1\",\"b:2\""],
            &["--addresses", "a:1", "--addresses", "b:2"],
        ] {
            assert_eq!(addresses(flags), ["a:1", "b:2"], "{flags:?}");
        }
        for nothing in ["", " , ", "\"\""] {
            assert_eq!(addresses(&["--addresses", nothing]).len(), 3, "those of a development cell");
        }
        let wrong = ["bramah", "--addresses", "a:1 b", "ls"].map(OsString::from);
        let error = Cli::read(wrong).expect_err("b has no port").to_string();
        assert!(error.contains("\"b\" is not an address: the port is missing"), "{error}");
    }
}
