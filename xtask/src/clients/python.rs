//! Lints, tests and installs the Python client.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};

use super::checks::{self, last_lines, succeed};
use crate::suite::programs::{isolated, read};
use crate::suite::setting::{Setting, command};
use crate::suite::tally::Tally;

pub(super) fn package(setting: &Setting) -> PathBuf {
    setting.root.join("clients/python")
}

/// An interpreter with the client's dependencies. Checkouts share it, so the client itself is not installed there.
pub(super) fn interpreter(setting: &Setting) -> Result<PathBuf> {
    setting.python_with("client", &package(setting).join("requirements-dev.txt"))
}

pub(super) fn lint(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let python = interpreter(setting)?;
    for (name, line) in [
        ("ruff", "ruff check"),
        ("ruff-format", "ruff format --check"),
        ("mypy", "mypy --strict"),
        ("ruff-consul", "ruff check ../../tests/conformance/consul-side-by-side"),
        ("ruff-format-consul", "ruff format --check ../../tests/conformance/consul-side-by-side"),
        ("mypy-consul", "mypy --strict ../../tests/conformance/consul-side-by-side"),
    ] {
        let mut tool = command(&python, &["-m"]);
        tool.args(line.split(' ')).current_dir(package(setting));
        tool.envs(["RUFF_CACHE_DIR", "MYPY_CACHE_DIR"].map(|variable| (variable, setting.folder.join(name))));
        tally.check("lint", succeed(setting, name, tool).map(drop));
    }
    checks::compare_api(setting, tally, "python", |released| {
        let mut griffe = command(&python, &["tools/check_api.py"]);
        griffe.arg(released.join("src")).arg("src").current_dir(package(setting));
        succeed(setting, "griffe", griffe).map(drop)
    })
}

pub(super) fn test(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let mut pytest = isolated(interpreter(setting)?, &setting.folder);
    pytest
        .args(["-m", "pytest", "--tb=short", "-p", "no:cacheprovider", "-p", "verdicts"])
        .arg(package(setting).join("tests"));
    pytest.env("PYTHONPATH", env::join_paths([package(setting).join("src"), setting.source("python")])?);
    let ended = checks::run_tests(setting, "pytest", pytest)?;
    tally.read("", &read(&setting.folder.join("verdicts.txt")));
    ensure!(ended.succeeded, "pytest failed:\n{}", last_lines(&ended.text));
    Ok(())
}

pub(super) fn install(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let python = interpreter(setting)?;
    tally.check(
        "example",
        checks::run_installed(setting, "python", |folder| install_in(setting, &python, folder)),
    );
    Ok(())
}

fn install_in(setting: &Setting, python: &Path, folder: &Path) -> Result<Command> {
    let mut create = command(python, &["-m", "venv"]);
    create.arg(folder.join("venv"));
    succeed(setting, "venv", create)?;
    let python = folder.join("venv/bin/python");
    let url = format!("git+file://{}/bramah#subdirectory=clients/python", folder.display());
    // Dependencies must come as wheels, which need no compiler.
    succeed(setting, "pip", command(&python, &["-m", "pip", "install", "--only-binary=:all:", &url]))?;
    let mut example = isolated(python, folder);
    example.arg("bramah/clients/python/examples/counter.py");
    Ok(example)
}
