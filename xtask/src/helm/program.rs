//! Runs the commands of `helm` that need no cluster.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};

use crate::processes::{self, Process};
use crate::workspace;

pub const CHART: &str = "packaging/helm/bramah";

/// What to do if `helm` is missing.
pub const NOT_INSTALLED: &str = "needs `helm` 3.17 or newer";

/// The oldest version that the chart supports. Otherwise the result would depend on the version of `helm`.
const KUBERNETES: &str = "1.31.0";

/// Each command takes less than a second.
const LIMIT: Duration = Duration::from_secs(120);

pub(super) struct Helm {
    root: PathBuf,
    log: PathBuf,
}

impl Helm {
    /// `None` if it is not installed.
    pub(super) fn find(root: &Path) -> Result<Option<Self>> {
        let mut version = Command::new("helm");
        version.arg("version").stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        if !Process::spawn(version).and_then(|process| process.wait(LIMIT)).unwrap_or(false) {
            return Ok(None);
        }
        let target = workspace::target(root)?;
        fs::create_dir_all(&target).with_context(|| format!("cannot create {}", target.display()))?;
        Ok(Some(Helm { root: root.to_owned(), log: target.join("helm.log") }))
    }

    pub(super) fn lint(&self, options: &[&str]) -> Result<()> {
        // It prints its findings on standard output, which is not part of an error.
        let mut command = self.command(&["lint", "--strict", "--quiet"], options);
        command.stdin(Stdio::null()).stderr(Stdio::null());
        anyhow::ensure!(Process::spawn(command)?.wait(LIMIT)?, "`helm lint` failed (see above)");
        Ok(())
    }

    /// The objects of a release with the name `bramah`.
    pub(super) fn template(&self, options: &[&str]) -> Result<String> {
        fs::write(&self.log, "")?;
        processes::output(self.command(&["template", "bramah"], options), &self.log, LIMIT)
    }

    fn command(&self, words: &[&str], options: &[&str]) -> Command {
        let mut command = Command::new("helm");
        command.current_dir(&self.root).args(words).arg(CHART).args(options);
        // Nothing may depend on the cluster of the user.
        command.args(["--kube-version", KUBERNETES, "--namespace", "test", "--kubeconfig", "/dev/null"]);
        command
    }
}
