//! The build that all test commands but the basic tier share. It lints what it compiles.
//!
//! Cargo gives a dependency the features that the selected packages ask for, so each selection would compile its own
//! copies. Every command therefore also selects the package [`FEATURES`], which asks for all that any crate uses.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{fs, thread};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use crate::processes::Process;
use crate::workspace::{self, BUILD_LIMIT};

pub(crate) const FEATURES: &str = "bramah-features";

/// The compiler for the crates of the workspace.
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
    /// The targets that were compiled, and not reused.
    pub(crate) compiled: Vec<String>,
}

impl Build {
    pub(crate) fn program(&self, name: &str) -> Result<&TestProgram> {
        let found = self.programs.iter().find(|program| program.name == name);
        found.with_context(|| format!("the build has no test program {name}"))
    }

    /// Processes one of cargo's JSON messages. Returns a finding that is new.
    fn note<'a>(&mut self, message: &'a Value) -> Option<&'a str> {
        self.programs.extend(test_program(message));
        if message["fresh"] == false {
            self.compiled.extend(message["target"]["name"].as_str().map(str::to_owned));
        }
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

/// A cargo command for the shared build. The arguments select packages and targets.
pub(crate) fn cargo(root: &Path, arguments: &[&str]) -> Result<Command> {
    let mut cargo = workspace::cargo(root, arguments);
    if !arguments.contains(&"--workspace") {
        cargo.args(["--package", FEATURES]);
    }
    cargo
        .env("RUSTC_WORKSPACE_WRAPPER", root.join(COMPILER))
        .env("BRAMAH_BUILD_TIMES", times_file(root, "build")?);
    cargo
        .envs(has_component(root, "clippy").then_some(("BRAMAH_LINTER", "clippy-driver")))
        .stdin(Stdio::null());
    Ok(cargo)
}

/// The file in which a command keeps how long its parts took.
pub(crate) fn times_file(root: &Path, name: &str) -> Result<PathBuf> {
    let folder = workspace::target(root)?.join("times");
    fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    Ok(folder.join(name).with_extension("tsv"))
}

/// Builds a program of a package, and returns its path.
pub(crate) fn program(root: &Path, package: &str, name: &str) -> Result<PathBuf> {
    build(root, &["build", "--package", package, "--bin", name])?;
    Ok(workspace::target(root)?.join("debug").join(name))
}

/// What [`FEATURES`] lacks. Each of these would be compiled again for some selection of packages.
pub(crate) fn missing_features(root: &Path) -> Result<Vec<String>> {
    Ok(missing_in(&tree(root, &["--package", FEATURES])?, &tree(root, &["--workspace"])?))
}

/// A line for each package that a selection needs, with its features.
pub(crate) fn tree(root: &Path, selection: &[&str]) -> Result<String> {
    let mut cargo = workspace::cargo(root, &["tree", "--prefix=none", "--format={p} [{f}]"]);
    let output = cargo.args(selection).output().context("cannot start cargo")?;
    ensure!(output.status.success(), "cargo tree failed: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8(output.stdout)?)
}

/// The distinct lines of a [`tree`].
pub(crate) fn packages(tree: &str) -> BTreeSet<&str> {
    tree.lines().map(|line| line.trim_end_matches(" (*)")).collect()
}

fn missing_in(own_tree: &str, whole_tree: &str) -> Vec<String> {
    let own = packages(own_tree);
    let all = packages(whole_tree);
    // A crate of the workspace has its path in parentheses. Without features, it is always the same.
    let missing = all.difference(&own).filter(|line| !line.is_empty() && !line.ends_with(") []"));
    missing
        .map(|line| {
            format!(
                "crates/features/Cargo.toml does not lead to {line}: add the dependency or feature there, too"
            )
        })
        .collect()
}

/// Runs `cargo build` or `cargo test --no-run` with these arguments, and prints each finding.
pub(crate) fn build(root: &Path, arguments: &[&str]) -> Result<Build> {
    run_build(cargo(root, arguments)?)
}

/// Runs a cargo command that builds something, also outside the shared build, and prints each finding.
pub(crate) fn run_build(mut cargo: Command) -> Result<Build> {
    cargo.arg("--message-format=json");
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
    if !process.wait(BUILD_LIMIT)? {
        bail!("the code does not build (see above)");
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
    fn a_feature_or_a_dependency_that_only_some_crates_use_is_named() {
        let own = "bramah-features v1 (/crates/features) []\ntokio v1 [rt]\nserde v1 []\nserde v1 [] (*)\n";
        assert_eq!(missing_in(own, &format!("{own}\nbramah-released v1 (/crates/released) []\n")), [""; 0]);
        for other in ["tokio v1 [rt,test-util]", "proptest v1 []", "bramah-cell v1 (/crates/cell) [planted]"]
        {
            let missing = missing_in(own, &format!("{own}{other} (*)\n{other}\n"));
            assert!(missing.len() == 1 && missing[0].contains(other), "{missing:?}");
        }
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
