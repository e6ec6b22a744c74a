//! `cargo xtask test CRATE [FILTER]`: builds and runs only the tests of one crate.

use std::path::Path;

use anyhow::{Context, Result, bail, ensure};

use super::rust_tests;
use super::step::{Outcome, Step};
use crate::{shared_build, workspace};

/// The options.
pub(super) struct Selection {
    /// A crate, and perhaps a kind of its tests, such as `cell` or `cell/it`.
    pub(super) name: String,
    pub(super) filter: String,
    pub(super) is_full: bool,
    /// For the test programs.
    pub(super) arguments: Vec<String>,
}

pub(super) fn run(root: &Path, selection: Selection) -> Result<Vec<Step>> {
    let Selection { name, filter, is_full, mut arguments } = selection;
    let packages = packages(root)?;
    let (package, kind) = find(&name, &Vec::from_iter(packages.iter().map(String::as_str)))?;
    // It is always given, and the test harness refuses it twice.
    arguments.retain(|argument| argument != "--show-output");
    arguments.splice(..0, Some(filter).filter(|filter| !filter.is_empty()));
    let no_test = || match arguments.join(" ") {
        selection if selection.is_empty() => format!("{name} has no tests"),
        selection => format!("{name} has no test that {selection:?} selects"),
    };
    if kind == "doc" {
        let step =
            Step::run("doc tests", || rust_tests::doc_tests(root, &["--package", package], &arguments));
        ensure!(step.outcome.passed > 0 || !step.outcome.failures.is_empty(), no_test());
        return Ok(vec![step]);
    }
    ensure!(
        kind != "it" || root.join("crates").join(folder_of(package)).join("tests/it").exists(),
        "{} has no integration tests; those of a running replica are in server/it",
        folder_of(package)
    );
    let command = build_command(package, kind)?;
    let mut built = None;
    let mut steps = vec![Step::run("build", || {
        let build = built.insert(shared_build::build(root, &command)?);
        Ok(Outcome { passed: 0, ..rust_tests::lints(root, build) })
    })];
    let Some(build) = built else { return Ok(steps) };
    for program in &build.programs {
        let names = rust_tests::list(program, &arguments)?;
        if !names.is_empty() {
            steps
                .push(Step::run(&program.name, || Ok(rust_tests::run(program, &names, is_full, &arguments))));
        }
    }
    ensure!(steps.len() > 1, no_test());
    Ok(steps)
}

/// Names the first crate whose tests compile something again, although everything has been built.
pub(super) fn unshared(root: &Path) -> Result<Vec<String>> {
    for package in packages(root)? {
        let compiled = shared_build::build(root, &build_command(&package, "")?)?.compiled;
        if !compiled.is_empty() {
            return Ok(vec![format!(
                "the tests of {package} alone have compiled {} again",
                compiled.join(", ")
            )]);
        }
    }
    Ok(Vec::new())
}

fn packages(root: &Path) -> Result<Vec<String>> {
    let metadata = workspace::metadata(root, &[], false)?;
    let packages = metadata["packages"].as_array().into_iter().flatten();
    let mut names =
        Vec::from_iter(packages.filter_map(|package| package["name"].as_str()).map(str::to_owned));
    names.sort();
    Ok(names)
}

/// The arguments of cargo that build one kind of a package's tests, or all of them.
fn build_command<'a>(package: &'a str, kind: &str) -> Result<Vec<&'a str>> {
    let targets: &[&str] = match kind {
        "" => &["build", "--tests"],
        "lib" => &["test", "--no-run", "--lib"],
        "it" => &["build", "--test", "it"],
        "model" => &["build", "--test", "model"],
        _ => bail!("{kind:?} is no kind of test: use lib, it or doc, or the crate alone"),
    };
    // The tests of the command line run its examples.
    let examples: &[&str] = if package == "bramah" && kind != "lib" { &["--examples"] } else { &[] };
    Ok([targets, &["--package", package], examples].concat())
}

fn folder_of(package: &str) -> &str {
    package.strip_prefix("bramah-").unwrap_or(package)
}

/// The package that a folder or a package's name stands for, and the kind of test after it.
fn find<'a>(name: &'a str, packages: &[&'a str]) -> Result<(&'a str, &'a str)> {
    let name = name.trim_start_matches("./").trim_start_matches("crates/");
    let (folder, kind) = name.split_once('/').unwrap_or((name, ""));
    let wanted = folder.replace('_', "-");
    let package = packages.iter().find(|package| **package == wanted || folder_of(package) == wanted);
    let all = || Vec::from_iter(packages.iter().map(|package| folder_of(package))).join(", ");
    Ok((package.with_context(|| format!("{folder:?} is not one of the crates: {}", all()))?, kind))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crate_is_named_by_its_folder_or_its_package() {
        let packages = ["bramah", "bramah-server", "bramah-server-etcd", "xtask"];
        for name in ["server-etcd", "bramah-server-etcd", "bramah_server_etcd", "./crates/server-etcd/"] {
            assert_eq!(find(name, &packages).unwrap(), ("bramah-server-etcd", ""), "{name}");
        }
        assert_eq!(find("bramah/it", &packages).unwrap(), ("bramah", "it"));
        let error = find("serve", &packages).unwrap_err().to_string();
        assert!(error.ends_with("crates: bramah, server, server-etcd, xtask"), "{error}");
    }
}
