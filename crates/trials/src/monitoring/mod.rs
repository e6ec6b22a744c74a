//! `cargo xtask monitoring --program PATH`: lets Prometheus scrape a cell, and tries the alerts and the dashboard.

mod prometheus;
mod live;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use xtask::{processes, workspace};

pub(crate) fn run(mut arguments: lexopt::Parser) -> Result<ExitCode> {
    let program = PathBuf::from(arguments.value()?);
    processes::end_all_on_signal()?;
    let problems = live::problems(&workspace::root()?, &program)?;
    for problem in &problems {
        println!("{problem}");
    }
    println!("monitoring of a live cell: {} problems", problems.len());
    Ok(if problems.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
