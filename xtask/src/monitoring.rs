//! `cargo xtask monitoring`: checks the files in `monitoring/` with the code of a real Prometheus.
//!
//! `promtool` loads the rules as Prometheus does, and evaluates them over the examples in `alerts-test.yml`.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;

use anyhow::{Result, ensure};
use lexopt::Arg::Long;

use crate::processes::{self, Process};
use crate::{trials, workspace};

/// What to do if `promtool` is missing.
pub(crate) const NOT_INSTALLED: &str =
    "promtool is not installed; it is part of Prometheus, and in Debian's package `prometheus`";

const CHECKS: [[&str; 3]; 4] = [
    ["check", "config", "prometheus.yml"],
    ["check", "rules", "alerts.yml"],
    ["test", "rules", "alerts-test.yml"],
    ["test", "rules", "proxy-alerts-test.yml"],
];

/// Each check takes about a second.
const LIMIT: Duration = Duration::from_secs(120);

pub(crate) fn run(mut arguments: lexopt::Parser) -> Result<ExitCode> {
    let mut program = None;
    while let Some(argument) = arguments.next()? {
        match argument {
            Long("program") => program = Some(PathBuf::from(arguments.value()?)),
            other => return Err(other.unexpected().into()),
        }
    }
    processes::end_all_on_signal()?;
    let root = workspace::root()?;
    let Some(problems) = problems(&root)? else {
        ensure!(program.is_none(), NOT_INSTALLED);
        println!("monitoring: left out: {NOT_INSTALLED}");
        return Ok(ExitCode::SUCCESS);
    };
    for problem in &problems {
        println!("{problem}");
    }
    println!("monitoring: {} problems", problems.len());
    match program {
        _ if !problems.is_empty() => Ok(ExitCode::FAILURE),
        Some(program) => trials::replace_this(["monitoring".into(), program.into()]),
        None => Ok(ExitCode::SUCCESS),
    }
}

/// What is wrong with the files; `None` without `promtool`. It prints the details itself.
pub(crate) fn problems(root: &Path) -> Result<Option<Vec<String>>> {
    let mut version = Command::new("promtool");
    version.arg("--version").stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    if !version.status().is_ok_and(|status| status.success()) {
        return Ok(None);
    }
    let mut problems = Vec::new();
    for arguments in CHECKS {
        let mut promtool = Command::new("promtool");
        promtool.current_dir(root.join("monitoring")).args(arguments).stdin(Stdio::null());
        if !Process::spawn(promtool)?.wait(LIMIT)? {
            problems.push(format!("`promtool {}` failed (see above)", arguments.join(" ")));
        }
    }
    Ok(Some(problems))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_dashboard_is_json_and_has_panels() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace is above");
        let text =
            std::fs::read_to_string(root.join("monitoring/grafana-dashboard.json")).expect("it is there");
        let dashboard: serde_json::Value = serde_json::from_str(&text).expect("JSON");
        let panels = dashboard["panels"].as_array().expect("a list");
        assert!(panels.iter().any(|panel| panel["targets"][0]["expr"].is_string()));
    }
}
