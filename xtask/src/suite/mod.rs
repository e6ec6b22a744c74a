//! Runs suites of checks in which other programs use real replicas, and counts their results.

pub mod tally;
pub mod programs;
pub mod stores;
pub mod condition;
pub mod setting;
pub mod conda;
pub mod consul;

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result};

use self::setting::Setting;
use self::stores::Store;
use self::tally::{Missing, Tally};
use crate::{shared_build, workspace};

pub type Checks = fn(&Setting, &mut Tally) -> Result<()>;

/// The given binary, or one that is built as for the tests, with assertions.
pub fn bramah(root: &Path, given: Option<PathBuf>) -> Result<Store> {
    let program = match given {
        Some(program) => program,
        None => shared_build::program(root, "bramah", "bramah")?,
    };
    Ok(Store::Bramah(
        program.canonicalize().with_context(|| format!("{} does not exist", program.display()))?,
    ))
}

/// Runs a suite. `name` is also its folder below the target folder.
pub fn run(setting: &Setting, name: &str, checks: Checks) -> Tally {
    let mut tally = Tally::default();
    let ran = workspace::target(&setting.root).and_then(|target| {
        let folder = target.join(name);
        programs::new_folder(&folder)?;
        let setting = Setting { folder, ..setting.clone() };
        let ran = checks(&setting, &mut tally);
        if !tally.failures.is_empty() {
            println!("{name}: the logs are in {}", setting.folder.display());
        }
        ran
    });
    match ran {
        Err(error) if error.is::<Missing>() => tally.left_out.push(format!("{error:#}")),
        Err(error) => tally.failures.push(format!("{error:#}")),
        Ok(()) if tally.passed == 0 => tally.failures.push("no test passed".to_owned()),
        Ok(()) => {}
    }
    tally
}

pub fn summary(results: &[(impl Display, Tally, Duration)]) -> ExitCode {
    let counts = |passed, failed, left_out| format!("{passed} passed, {failed} failed, {left_out} left out");
    let mut passed = 0;
    let mut failed = 0;
    let mut left_out = 0;
    println!("\n==> summary");
    for (name, tally, took) in results {
        let line = counts(tally.passed, tally.failures.len(), tally.left_out.len());
        println!("{name:<24} {line:<40} {:>6.1} s", took.as_secs_f64());
        passed += tally.passed;
        failed += tally.failures.len();
        left_out += tally.left_out.len();
    }
    let list = |title: &str, pick: fn(&Tally) -> &Vec<String>| {
        let all = results.iter().flat_map(|(name, tally, _)| pick(tally).iter().map(move |one| (name, one)));
        for (index, (name, one)) in all.enumerate() {
            if index == 0 {
                println!("\n{title}:");
            }
            println!("  {name}: {one}");
        }
    };
    list("Figures", |tally| &tally.notes);
    list("Left out", |tally| &tally.left_out);
    list("Failed", |tally| &tally.failures);
    println!("\n{}", counts(passed, failed, left_out));
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
