//! `cargo xtask portable`: what Linux can find out about macOS and Windows. It type-checks the code for them, and runs the
//! binary with the modules that they use.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::step::{Outcome, Step};
use super::{basic, rust_tests};
use crate::shared_build::{self, TestProgram};
use crate::workspace;

/// Each system, its target, and what must compile for it. On macOS that includes both commands of the README.
const TARGETS: [(&str, &str, &[&str]); 2] = [
    ("macOS", "aarch64-apple-darwin", &["--package=bramah", "--package=xtask", "--bins", "--test=it"]),
    ("Windows", "x86_64-pc-windows-msvc", &["--package=bramah-client", "--all-features"]),
];

/// The modules of the binary's tests that cover what is meant to work on macOS.
const MODULES: [&str; 7] =
    ["platform::", "basic::", "demo::", "dev_cells::", "locks::", "jobs::", "services::"];

/// The soft limit with which macOS starts a process.
const OPEN_FILES: u64 = 256;

/// This lowers a limit of the whole process for a while, so no other step may run beside it.
pub(super) fn run(root: &Path) -> Result<Vec<Step>> {
    let mut steps = Vec::from(TARGETS.map(|(system, target, selection)| {
        Step::run(&format!("check for {system}"), || check(root, target, selection))
    }));
    let mut built = None;
    steps.push(Step::run("portable build", || {
        let mut cargo = basic::build_for_binary(root);
        cargo.env("RUSTC_WORKSPACE_WRAPPER", root.join("xtask/compile-portable.sh"));
        Ok(rust_tests::findings(built.insert(shared_build::run_build(cargo)?)))
    }));
    if let Some(build) = built {
        steps.extend(run_with_few_files(build.program("bramah/it")?)?);
        // Nobody may take this binary for the usual one, which cargo links to the same name when it is next needed.
        let binary = workspace::target(root)?.join("quick/bramah");
        fs::remove_file(&binary).with_context(|| format!("cannot remove {}", binary.display()))?;
    }
    Ok(steps)
}

fn check(root: &Path, target: &str, selection: &[&str]) -> Result<Outcome> {
    if !has_standard_library(target) {
        return Ok(Outcome::left_out(target, &format!("`rustup target add {target}` installs it")));
    }
    let mut cargo = workspace::cargo(root, &["check", "--profile=quick", "--keep-going", "--target", target]);
    cargo.args(selection);
    // The build scripts of ring and mimalloc would need a C compiler for the target. A check links nothing, and cargo skips
    // the script of a native library that its configuration describes.
    let metadata = workspace::metadata(root, &[target.to_owned()], true)?;
    let packages = metadata["packages"].as_array().into_iter().flatten();
    for library in packages.filter_map(|package| package["links"].as_str()) {
        cargo.arg(format!("--config=target.{target}.{library:?}.rustc-link-lib=[]"));
    }
    Ok(rust_tests::findings(&shared_build::run_build(cargo)?))
}

fn has_standard_library(target: &str) -> bool {
    let output = Command::new("rustc").args(["--print=target-libdir", "--target", target]).output();
    output.is_ok_and(|output| Path::new(String::from_utf8_lossy(&output.stdout).trim()).exists())
}

fn run_with_few_files(program: &TestProgram) -> Result<Vec<Step>> {
    let usual = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: Some(OPEN_FILES), ..usual })?;
    let steps = MODULES.map(|module| {
        let name = format!("portable {}", module.trim_end_matches(':'));
        Step::run(&name, || rust_tests::run_those(program, |test| test.starts_with(module)))
    });
    setrlimit(Resource::Nofile, usual)?;
    Ok(steps.into())
}
