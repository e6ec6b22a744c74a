//! `cargo xtask package`: builds the Debian package, and archives for other Linux distributions.

mod notices;
mod debian;
mod tar;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use lexopt::Arg::{Long, Value};
use lexopt::ValueExt;
use toml::Table;

use crate::processes::{self, Process};
use crate::workspace;

/// Timeout for building the binary.
const LIMIT: Duration = Duration::from_secs(60 * 60);

/// The architectures for which there are packages.
const ARCHITECTURES: [&str; 2] = ["x86_64", "aarch64"];

pub(crate) fn run(mut arguments: lexopt::Parser) -> Result<ExitCode> {
    let (mut kind, mut program, mut architecture) = (None, None, None);
    while let Some(argument) = arguments.next()? {
        match argument {
            Value(value) if kind.is_none() => kind = Some(value.string()?),
            Long("program") => program = Some(PathBuf::from(arguments.value()?)),
            Long("arch") => architecture = Some(arguments.value()?.string()?),
            other => return Err(other.unexpected().into()),
        }
    }
    let root = workspace::root()?;
    processes::end_all_on_signal()?;
    match (kind.as_deref(), program, architecture.as_deref()) {
        (Some("deb"), program, None) => deb(&root, program)?,
        (Some("tar"), None, None) => archives(&root, &ARCHITECTURES)?,
        (Some("tar"), None, Some(one)) if ARCHITECTURES.contains(&one) => archives(&root, &[one])?,
        (Some("notices"), None, None) => print!("{}", notices(&root)?),
        _ => bail!(
            "what should be built? Write `deb [--program PATH]`, `tar [--arch {}]` or `notices`",
            ARCHITECTURES.join("|")
        ),
    }
    Ok(ExitCode::SUCCESS)
}

fn deb(root: &Path, program: Option<PathBuf>) -> Result<()> {
    let program = match program {
        Some(program) => {
            program.canonicalize().with_context(|| format!("{} does not exist", program.display()))?
        }
        None => build(root)?,
    };
    let package = debian::build(root, &program, &notices(root)?, &workspace::target(root)?.join("debian"))?;
    println!("{}", package.display());
    Ok(())
}

fn archives(root: &Path, architectures: &[&str]) -> Result<()> {
    let (notices, folder) = (notices(root)?, workspace::target(root)?.join("tar"));
    for architecture in architectures {
        let program = tar::compile(root, architecture)?;
        println!("{}", tar::build(root, &program, architecture, &notices, &folder)?.display());
    }
    Ok(())
}

fn notices(root: &Path) -> Result<String> {
    let platforms = ARCHITECTURES.map(|architecture| format!("{architecture}-unknown-linux-gnu"));
    notices::notices(root, &workspace::metadata(root, &platforms, true)?)
}

fn build(root: &Path) -> Result<PathBuf> {
    let cargo = workspace::cargo(root, &["build", "--release", "--locked", "--package", "bramah"]);
    if !Process::spawn(cargo)?.wait(LIMIT)? {
        bail!("bramah does not build (see above)");
    }
    Ok(workspace::target(root)?.join("release").join("bramah"))
}

/// The version of the workspace.
fn version(root: &Path) -> Result<String> {
    let manifest: Table = fs::read_to_string(root.join("Cargo.toml"))?.parse().context("Cargo.toml")?;
    let package = manifest.get("workspace").and_then(|workspace| workspace.get("package"));
    let version = package.and_then(|package| package.get("version")).and_then(toml::Value::as_str);
    Ok(version.context("Cargo.toml has no workspace.package.version")?.to_owned())
}

/// Runs a command, and returns its standard output.
fn output(command: &mut Command) -> Result<Vec<u8>> {
    let name = Path::new(command.get_program()).display().to_string();
    let output = command.output().with_context(|| format!("cannot start {name}: install it first"))?;
    if !output.status.success() {
        bail!("{name} failed: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(output.stdout)
}
