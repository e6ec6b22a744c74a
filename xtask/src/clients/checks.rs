//! What the checks of the Go, Python and Java clients share.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{env, fs};

use anyhow::{Result, ensure};

use crate::http;
use crate::suite::programs::{self, Ended, new_folder};
use crate::suite::setting::{Setting, command};
use crate::suite::tally::Tally;
use crate::test_cell::{Plan, TestCell};
use crate::upgrade::RELEASED;

/// Enough to compile all dependencies on a busy machine.
const LIMIT: Duration = Duration::from_secs(30 * 60);

/// Runs a tool, and keeps its output in `NAME.log`.
pub(super) fn run(setting: &Setting, name: &str, mut tool: Command) -> Result<Ended> {
    tool.env("BRAMAH_PROGRAM", setting.store.program());
    programs::run(tool, &setting.folder.join(format!("{name}.log")), LIMIT)
}

/// Runs the tests of a client, which share a cell in the condition of the setting.
pub(super) fn run_tests(setting: &Setting, name: &str, mut tests: Command) -> Result<Ended> {
    let cell = TestCell::start(setting, Plan { replicas: 1, tls: false, relay: None })?;
    tests.envs([cell.variable()]);
    run(setting, name, tests)
}

/// Runs a tool that must succeed, and returns its output.
pub(super) fn succeed(setting: &Setting, name: &str, tool: Command) -> Result<String> {
    let Ended { succeeded, text } = run(setting, name, tool)?;
    ensure!(succeeded, "{name} failed:\n{}", last_lines(&text));
    Ok(text)
}

pub(super) fn last_lines(text: &str) -> String {
    let lines = Vec::from_iter(text.lines());
    lines[lines.len().saturating_sub(60)..].join("\n")
}

/// Lets `compare` check a client's API against the last release. It gets the folder with the released sources.
pub(super) fn compare_api(
    setting: &Setting,
    tally: &mut Tally,
    language: &str,
    compare: impl FnOnce(&Path) -> Result<()>,
) -> Result<()> {
    match released_sources(setting, language)? {
        Some(released) => tally.check(&format!("the API of release {RELEASED}"), compare(&released)),
        None => tally.left_out.push(format!(
            "the API: git does not have release {RELEASED}; in a shallow clone, run `git fetch --unshallow`"
        )),
    }
    Ok(())
}

fn released_sources(setting: &Setting, language: &str) -> Result<Option<PathBuf>> {
    let git = |arguments: &[&str]| {
        let mut git = command("git", arguments);
        git.current_dir(&setting.root);
        git
    };
    if !run(setting, "git", git(&["cat-file", "-e", RELEASED])).is_ok_and(|ended| ended.succeeded) {
        return Ok(None);
    }
    let client = format!("clients/{language}");
    let mut archive = git(&["archive", RELEASED, &client, "--output"]);
    archive.arg(setting.folder.join("released.tar"));
    succeed(setting, "git", archive)?;
    let mut tar = command("tar", &["-xf", "released.tar"]);
    tar.current_dir(&setting.folder);
    succeed(setting, "tar", tar)?;
    Ok(Some(setting.folder.join(client)))
}

/// Clones the last commit to `bramah` in a folder outside the checkout. `install` gets that folder, installs a client from
/// the clone, and returns the command for an example, which must then write to a new cell.
pub(super) fn run_installed(
    setting: &Setting,
    language: &str,
    install: impl FnOnce(&Path) -> Result<Command>,
) -> Result<()> {
    let folder = env::temp_dir().join(format!("bramah-install-{language}-{}", std::process::id()));
    new_folder(&folder)?;
    let mut clone = command("git", &["clone", "--quiet"]);
    clone.arg(&setting.root).arg(folder.join("bramah"));
    let result = succeed(setting, "clone", clone).and_then(|_| run_example(setting, install(&folder)?));
    fs::remove_dir_all(&folder)?;
    result
}

fn run_example(setting: &Setting, mut example: Command) -> Result<()> {
    let cluster = setting.cluster(1)?;
    let tree = || http::get(cluster.address(0), "/v1/tree/");
    let before = tree()?;
    example.env("BRAMAH_ADDRESSES", cluster.address(0));
    print!("{}", succeed(setting, "example", example)?);
    ensure!(tree()? != before, "the example wrote nothing to the cell");
    Ok(())
}
