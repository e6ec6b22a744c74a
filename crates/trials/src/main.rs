//! The benchmarks and the conformance suites, which put Bramah beside other programs.
//!
//! `cargo xtask` builds and starts this program, and its help describes the commands. This is a crate of its own, so that
//! the quick tests need not compile it.

mod bench;
mod monitoring;
mod conformance;

use std::process::ExitCode;

use anyhow::{Result, bail};

/// The allocator of the released program, whose agents a benchmark runs in this one.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    xtask::exit_code(run(lexopt::Parser::from_env()))
}

fn run(mut arguments: lexopt::Parser) -> Result<ExitCode> {
    match arguments.value().unwrap_or_default().to_str() {
        Some("bench") => bench::run(arguments),
        Some("hosts") => bench::hosts::run(arguments),
        Some("soak") => bench::soak::run(arguments),
        Some("conformance") => conformance::run(arguments),
        Some("monitoring") => monitoring::run(arguments),
        _ => bail!("start this program with `cargo xtask`; `cargo xtask help` lists the commands"),
    }
}
