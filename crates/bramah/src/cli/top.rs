//! `bramah top`.

use std::time::Duration;

use clap::Args;

use crate::input;

/// `bramah top`.
#[derive(Debug, Args)]
pub struct TopArgs {
    /// Refresh interval, from 200ms to 60s
    #[arg(long, default_value = "1s", value_parser = parse_interval)]
    pub interval: Duration,
    /// Print one screen and exit; the default when the output is not a terminal
    #[arg(long)]
    pub once: bool,
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    let interval = input::duration(text)?;
    let good = Duration::from_millis(200)..=Duration::from_secs(60);
    if good.contains(&interval) { Ok(interval) } else { Err("it must be from 200ms to 60s".into()) }
}
