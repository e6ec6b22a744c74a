//! Logging flags of long-running commands. They have the same names as the replica settings.

use clap::{Args, ValueEnum};

use crate::input;

/// Logging flags.
#[derive(Debug, Args)]
#[command(next_help_heading = "Log")]
pub struct LogArgs {
    /// What to log to standard error: error, warn, info, debug, trace, off, or a filter such as
    /// info,bramah_proxy=debug
    #[arg(long, default_value = "warn", value_name = "LEVEL", value_parser = input::log_filter)]
    pub log_level: String,
    /// Log format; json writes one object per line
    #[arg(long, value_enum, ignore_case = true, default_value_t = LogFormatName::Text)]
    pub log_format: LogFormatName,
}

/// The log format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LogFormatName {
    /// Human-readable text
    Text,
    /// Machine-readable JSON
    Json,
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;
    use crate::cli::{Cli, Command};

    fn log_of(flags: &[&str]) -> LogArgs {
        let arguments = ["bramah", "proxy", "--to", "127.0.0.1:1"].iter().chain(flags).map(OsString::from);
        match Cli::read(arguments).unwrap_or_else(|error| panic!("{error}")).command {
            Command::Proxy(args) => args.log,
            other => panic!("it is another command: {other:?}"),
        }
    }

    #[test]
    fn a_proxy_logs_warnings_as_text_unless_told_otherwise() {
        let usual = log_of(&[]);
        assert_eq!((usual.log_level.as_str(), usual.log_format), ("warn", LogFormatName::Text));
        let told = log_of(&["--log-level", "INFO,bramah_proxy=debug", "--log-format", "JSON"]);
        assert_eq!(told.log_format, LogFormatName::Json);
        assert!(told.log_level.ends_with("bramah_proxy=debug"), "{}", told.log_level);
    }
}
