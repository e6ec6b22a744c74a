//! Checks the dashboard with the npm scripts of `tests/dashboard/`. They print the details themselves.

use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::time::Duration;

use anyhow::Result;

use crate::processes::{Process, lock};

/// What to do if a check was left out.
pub(crate) const NOT_INSTALLED: &str = "the checks of the dashboard need Node.js 20.19 or newer with npm";

const OLDEST_NODE: (u32, u32) = (20, 19);

/// The longest script takes about a minute.
const LIMIT: Duration = Duration::from_secs(15 * 60);

/// The scripts that need no browser.
pub(crate) const WITHOUT_BROWSER: &[&str] = &["lint", "types", "unit"];
pub(crate) const IN_BROWSER: &[&str] = &["browser"];

/// What these scripts find; `None` without Node.js.
pub(crate) fn problems(root: &Path, program: &Path, scripts: &[&str]) -> Result<Option<Vec<String>>> {
    // Each run installs the packages anew.
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = lock(&TURN);
    has_node().then(|| run_scripts(root, program, scripts)).transpose()
}

pub(crate) fn has_browser() -> bool {
    version("chromium").is_some()
}

fn run_scripts(root: &Path, program: &Path, scripts: &[&str]) -> Result<Vec<String>> {
    let program = std::path::absolute(program)?;
    let npm = |arguments: &[&str]| -> Result<Option<String>> {
        let mut npm = Command::new("npm");
        npm.current_dir(root.join("tests/dashboard")).args(arguments);
        npm.env("BRAMAH_PROGRAM", &program).stdin(Stdio::null());
        let passed = Process::spawn(npm)?.wait(LIMIT)?;
        Ok((!passed).then(|| format!("`npm {}` failed in tests/dashboard (see above)", arguments.join(" "))))
    };
    if let Some(problem) = npm(&["ci", "--prefer-offline", "--include=dev", "--loglevel=error"])? {
        return Ok(vec![problem]);
    }
    scripts.iter().filter_map(|script| npm(&["run", script]).transpose()).collect()
}

fn has_node() -> bool {
    version("node").is_some_and(|version| is_recent(&version)) && version("npm").is_some()
}

fn is_recent(node_version: &str) -> bool {
    let mut numbers = node_version.trim_start_matches('v').split('.').map_while(|part| part.parse().ok());
    numbers.next().zip(numbers.next()).is_some_and(|version| version >= OLDEST_NODE)
}

/// What a program says about its version, if it is installed.
fn version(program: &str) -> Option<String> {
    let output = Command::new(program).arg("--version").output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_node_counts_as_missing() {
        assert!(is_recent("v20.19.0\n") && is_recent("v24.1.0\n"));
        assert!(!is_recent("v18.20.4\n") && !is_recent("v20.9.0\n") && !is_recent(""));
    }
}
