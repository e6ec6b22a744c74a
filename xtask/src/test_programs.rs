//! Builds and lints the whole workspace in one pass, and lists the test programs.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::processes::Process;
use crate::workspace;

/// Timeout for the build, including all dependencies.
const LIMIT: Duration = Duration::from_secs(60 * 60);

/// The compiler for the crates of the workspace, if clippy is installed.
const COMPILER: &str = "xtask/compile-and-lint.sh";

/// A program that runs the unit tests or the integration tests of a crate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TestProgram {
    /// The crate's folder and the kind or name of the target, for example `cell/lib` or `cell/it`.
    pub(crate) name: String,
    path: PathBuf,
    package: PathBuf,
}

impl TestProgram {
    /// Starts it as `cargo test` would.
    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(&self.path);
        command.current_dir(&self.package).env("CARGO_MANIFEST_DIR", &self.package);
        command
    }
}

#[derive(Debug, Default)]
pub(crate) struct Build {
    pub(crate) programs: Vec<TestProgram>,
    /// What the compiler and clippy report. A finding in a library also occurs in its unit tests, but counts once.
    pub(crate) findings: BTreeSet<String>,
}

impl Build {
    pub(crate) fn program(&self, name: &str) -> Result<&TestProgram> {
        let found = self.programs.iter().find(|program| program.name == name);
        found.with_context(|| format!("the build has no test program {name}"))
    }

    /// Processes one of cargo's JSON messages. Returns a finding that is new.
    fn note<'a>(&mut self, message: &'a Value) -> Option<&'a str> {
        self.programs.extend(test_program(message));
        let text = message["message"]["rendered"].as_str()?;
        self.findings.insert(text.to_owned()).then_some(text)
    }
}

fn test_program(message: &Value) -> Option<TestProgram> {
    if message["profile"]["test"] != true || message["target"]["test"] != true {
        return None;
    }
    let package = Path::new(message["manifest_path"].as_str()?).parent()?;
    let kind = message["target"]["kind"][0].as_str()?;
    let target = if kind == "test" { message["target"]["name"].as_str()? } else { kind };
    Some(TestProgram {
        name: format!("{}/{target}", package.file_name()?.display()),
        path: message["executable"].as_str()?.into(),
        package: package.to_owned(),
    })
}

pub(crate) fn has_component(root: &Path, command: &str) -> bool {
    workspace::cargo(root, &[command, "--version"]).output().is_ok_and(|output| output.status.success())
}

/// A cargo command that reuses what [`build`] has compiled.
pub(crate) fn cargo(root: &Path, arguments: &[&str]) -> Command {
    let mut cargo = workspace::cargo(root, arguments);
    if has_component(root, "clippy") {
        cargo.env("RUSTC_WORKSPACE_WRAPPER", root.join(COMPILER));
    }
    cargo.stdin(Stdio::null());
    cargo
}

/// Builds all tests, examples, benchmarks and binaries, and prints each finding.
pub(crate) fn build(root: &Path) -> Result<Build> {
    let arguments = ["build", "--workspace", "--all-targets", "--keep-going", "--message-format=json"];
    let mut cargo = cargo(root, &arguments);
    cargo.stdout(Stdio::piped());
    let process = Process::spawn(cargo)?;
    let messages = BufReader::new(process.take_stdout().context("the output is not a pipe")?);
    let reader = thread::spawn(move || {
        let mut build = Build::default();
        for line in messages.lines().map_while(Result::ok) {
            // Build scripts and macros may print lines that are not JSON.
            if let Some(finding) = build.note(&serde_json::from_str(&line).unwrap_or_default()) {
                eprintln!("{finding}");
            }
        }
        build
    });
    if !process.wait(LIMIT)? {
        bail!("the workspace does not build (see above)");
    }
    let mut build = reader.join().ok().context("cannot read the messages of cargo")?;
    build.programs.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(build)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn test_programs_are_listed_and_other_artifacts_are_not() {
        let mut build = Build::default();
        for (kind, has_tests, is_test_build) in
            [("lib", true, true), ("test", true, true), ("bin", true, false), ("bench", false, true)]
        {
            build.note(&json!({
                "manifest_path": "/source/crates/cell/Cargo.toml",
                "target": { "kind": [kind], "name": "it", "test": has_tests },
                "profile": { "test": is_test_build },
                "executable": "/target/program",
            }));
        }
        let names: Vec<&str> = build.programs.iter().map(|program| program.name.as_str()).collect();
        assert_eq!(names, ["cell/lib", "cell/it"]);
        assert!(build.findings.is_empty());
    }

    #[test]
    fn a_finding_counts_once() {
        let mut build = Build::default();
        let warning = json!({ "message": { "rendered": "warning: unused" } });
        assert_eq!(build.note(&warning), Some("warning: unused"));
        assert_eq!(build.note(&warning), None);
        assert_eq!(build.findings.len(), 1);
    }
}
