//! Paths and commands: the root of the workspace, cargo, and the target folder.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::processes::Process;

/// Timeout for a build, including all dependencies.
pub(crate) const BUILD_LIMIT: Duration = Duration::from_secs(60 * 60);

/// The folder with the `Cargo.toml` of the workspace.
pub fn root() -> Result<PathBuf> {
    // Cargo sets this variable for the programs that it runs. A path from compile time would be wrong in a
    // moved checkout.
    let package = env::var_os("CARGO_MANIFEST_DIR").context("run this program with `cargo xtask`")?;
    let root = Path::new(&package).ancestors().find(|folder| folder.join("Cargo.lock").exists());
    Ok(root.context("the workspace has no Cargo.lock")?.to_path_buf())
}

/// A cargo command that runs in the root folder.
pub fn cargo(root: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(root).args(arguments);
    // Removes the variables that cargo set for this program: build scripts that depend on them would run
    // again.
    for (name, _) in env::vars_os() {
        if name.to_str().is_some_and(|name| OF_OURSELVES.iter().any(|ours| name.starts_with(ours))) {
            command.env_remove(name);
        }
    }
    // The compiler is faster if its allocator asks for huge pages.
    if cfg!(target_os = "linux") {
        command.env("MALLOC_CONF", "thp:always,metadata_thp:always");
    }
    command
}

/// Builds a program of a package with an optimising profile, and returns its path.
pub fn optimised(root: &Path, profile: &str, package: &str, program: &str) -> Result<PathBuf> {
    eprintln!("xtask: building {program} with the profile `{profile}`");
    let build = cargo(root, &["build", "--profile", profile, "--package", package, "--bin", program]);
    if !Process::spawn(build)?.wait(BUILD_LIMIT)? {
        bail!("{program} does not build (see above)");
    }
    Ok(target(root)?.join(profile).join(program))
}

/// The variables that cargo sets for the program that it runs begin with these texts.
const OF_OURSELVES: [&str; 2] = ["CARGO_PKG_", "CARGO_MANIFEST_"];

/// The output of `cargo metadata` for these platforms, or for all if there are none.
pub fn metadata(root: &Path, platforms: &[String], dependencies: bool) -> Result<Value> {
    let mut command = cargo(root, &["metadata", "--format-version", "1"]);
    if dependencies {
        // The checks must apply to what is built, so an outdated lock file is an error, and is not updated.
        command.args(["--locked", "--all-features"]);
    } else {
        command.arg("--no-deps");
    }
    for platform in platforms {
        command.args(["--filter-platform", platform]);
    }
    let output = command.output().context("cannot start cargo")?;
    if !output.status.success() {
        bail!("cargo metadata failed: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    serde_json::from_slice(&output.stdout).context("cannot read what cargo metadata printed")
}

/// The folder for build results, in which xtask also installs programs and writes files.
pub fn target(root: &Path) -> Result<PathBuf> {
    let metadata = metadata(root, &[], false)?;
    let target = metadata["target_directory"].as_str().context("cargo metadata reports no target folder")?;
    Ok(PathBuf::from(target))
}
