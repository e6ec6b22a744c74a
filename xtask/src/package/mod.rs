//! `cargo xtask package`: builds the files of a release.

mod tools;
#[cfg(test)]
mod testing;
pub(crate) mod training;
mod binary;
mod notices;
mod checksums;
mod debian;
mod tar;
mod wheel;
mod jar;
mod chart;

use std::env::consts::ARCH;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::{Context, Result, bail, ensure};
use lexopt::Arg::{Long, Value};
use lexopt::ValueExt;
use toml::Table;

use self::binary::{Compiler, Linking};
use crate::suite::programs::new_folder;
use crate::{processes, workspace};

/// The architectures for which there are packages.
const ARCHITECTURES: [&str; 2] = ["x86_64", "aarch64"];

pub(crate) fn run(mut arguments: lexopt::Parser) -> Result<ExitCode> {
    let mut kind = None;
    let mut program = None;
    let mut architecture = None;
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
    let target = workspace::target(&root)?;
    match (kind.as_deref(), program, architecture.as_deref()) {
        (Some("all"), None, only) => all(&root, &architectures(only)?, &target.join("dist"))?,
        (Some("deb"), program, None) => deb(&root, program, &target.join("debian"))?,
        (Some("tar"), None, only) => archives(&root, &architectures(only)?, &target.join("tar"))?,
        (Some("notices"), None, None) => print!("{}", notices(&root)?),
        _ => bail!(
            "what should be built? Write `all [--arch NAME]`, `deb [--program PATH]`, `tar [--arch NAME]` or `notices`"
        ),
    }
    Ok(ExitCode::SUCCESS)
}

/// The architecture that `--arch` names, or else all.
fn architectures(only: Option<&str>) -> Result<Vec<&str>> {
    match only {
        None => Ok(ARCHITECTURES.to_vec()),
        Some(one) if ARCHITECTURES.contains(&one) => Ok(vec![one]),
        Some(other) => bail!("--arch is {other:?}, but must be {}", ARCHITECTURES.join(" or ")),
    }
}

/// Replaces the contents of `folder` with all packages. The checksums come last, so a folder that has them is complete.
fn all(root: &Path, architectures: &[&str], folder: &Path) -> Result<()> {
    require([
        chart::tools(),
        wheel::tools(),
        jar::tools(),
        tar::tools(),
        static_compilers(architectures),
        debian::tools(),
        binary::tools(ARCH, Linking::Dynamic),
        checksums::tools(),
    ])?;
    let notices = notices(root)?;
    new_folder(folder)?;
    // These packages take seconds, so a failed download shows before the long compilation.
    report(&chart::build(root, folder)?);
    report(&wheel::build(root, folder)?);
    report(&jar::build(root, folder)?);
    let mut compiler = Compiler::new(root);
    build_archives(root, &mut compiler, architectures, &notices, folder)?;
    // The Debian package links glibc dynamically, to get the system's name services and security updates. Its
    // binary reuses the libraries that were compiled for the archive.
    report(&debian::build(root, &compiler.compile(ARCH, Linking::Dynamic)?, &notices, folder)?);
    report(&checksums::write(folder)?);
    Ok(())
}

fn deb(root: &Path, program: Option<PathBuf>, folder: &Path) -> Result<()> {
    require([debian::tools()])?;
    let program = match program {
        Some(program) => {
            program.canonicalize().with_context(|| format!("{} does not exist", program.display()))?
        }
        None => debian_binary(root)?,
    };
    report(&debian::build(root, &program, &notices(root)?, folder)?);
    Ok(())
}

/// Builds the binary of the Debian package, and returns its path.
pub fn debian_binary(root: &Path) -> Result<PathBuf> {
    require([binary::tools(ARCH, Linking::Dynamic)])?;
    Compiler::new(root).compile(ARCH, Linking::Dynamic)
}

fn archives(root: &Path, architectures: &[&str], folder: &Path) -> Result<()> {
    require([tar::tools(), static_compilers(architectures), checksums::tools()])?;
    build_archives(root, &mut Compiler::new(root), architectures, &notices(root)?, folder)?;
    checksums::write(folder).map(drop)
}

fn static_compilers(architectures: &[&str]) -> Vec<tools::Tool> {
    architectures.iter().flat_map(|architecture| binary::tools(architecture, Linking::Static)).collect()
}

fn build_archives(
    root: &Path,
    compiler: &mut Compiler<'_>,
    architectures: &[&str],
    notices: &str,
    folder: &Path,
) -> Result<()> {
    for architecture in architectures {
        let program = compiler.compile(architecture, Linking::Static)?;
        report(&tar::build(root, &program, architecture, notices, folder)?);
    }
    Ok(())
}

/// Checks that this machine can build the packages that need these lists of tools.
fn require(lists: impl IntoIterator<Item = Vec<tools::Tool>>) -> Result<()> {
    if !cfg!(target_os = "linux") {
        bail!("the packages contain a binary for Linux, so build them on Linux");
    }
    tools::require(lists.into_iter().flatten().collect())
}

fn report(package: &Path) {
    println!("{}", package.display());
}

/// Checks that another tool has written `package`. Such a tool takes the version in the name from its own manifest.
fn built(package: PathBuf) -> Result<PathBuf> {
    ensure!(
        package.is_file(),
        "{} was not built: give its manifest the version in Cargo.toml",
        package.display()
    );
    Ok(package)
}

fn notices(root: &Path) -> Result<String> {
    let platforms = ARCHITECTURES.map(binary::rust_target);
    notices::notices(root, &workspace::metadata(root, &platforms, true)?)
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
        // Maven reports its errors on standard output.
        let printed = [output.stdout, output.stderr].concat();
        bail!("{name} failed: {}", String::from_utf8_lossy(&printed).trim());
    }
    Ok(output.stdout)
}
