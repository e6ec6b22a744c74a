//! `cargo xtask package`: builds the packages for distributions of Linux.

mod notices;
mod debian;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use lexopt::Arg::{Long, Value};

use crate::processes::{self, Process};
use crate::workspace;

/// Timeout for building the program.
const LIMIT: Duration = Duration::from_secs(60 * 60);

/// The platforms for which there are packages.
const PLATFORMS: [&str; 2] = ["x86_64-unknown-linux-gnu", "aarch64-unknown-linux-gnu"];

pub(crate) fn run(mut arguments: lexopt::Parser) -> Result<ExitCode> {
    let (mut kind, mut program) = (None, None);
    while let Some(argument) = arguments.next()? {
        match argument {
            Value(value) if kind.is_none() => kind = Some(value),
            Long("program") => program = Some(PathBuf::from(arguments.value()?)),
            other => return Err(other.unexpected().into()),
        }
    }
    let root = workspace::root()?;
    match kind.as_deref().and_then(|kind| kind.to_str()) {
        Some("deb") => {}
        Some("notices") => {
            print!("{}", notices(&root)?);
            return Ok(ExitCode::SUCCESS);
        }
        _ => bail!("what should be built? Write `cargo xtask package deb` or `cargo xtask package notices`"),
    }
    processes::end_all_on_signal()?;
    let program = match program {
        Some(program) => {
            program.canonicalize().with_context(|| format!("{} does not exist", program.display()))?
        }
        None => build(&root)?,
    };
    let notices = notices(&root)?;
    let package = debian::build(&root, &program, &notices, &workspace::target(&root)?.join("debian"))?;
    println!("{}", package.display());
    Ok(ExitCode::SUCCESS)
}

fn notices(root: &Path) -> Result<String> {
    notices::notices(root, &workspace::metadata(root, &PLATFORMS.map(str::to_owned), true)?)
}

fn build(root: &Path) -> Result<PathBuf> {
    let cargo = workspace::cargo(root, &["build", "--release", "--locked", "--package", "bramah"]);
    if !Process::spawn(cargo)?.wait(LIMIT)? {
        bail!("bramah does not build (see above)");
    }
    Ok(workspace::target(root)?.join("release").join("bramah"))
}
