//! Lints, tests and installs the Go client, and builds its driver.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::checks::{self, last_lines, succeed};
use crate::suite::condition::Condition;
use crate::suite::programs::isolated;
use crate::suite::setting::{Setting, command, on_path};
use crate::suite::tally::{Missing, Tally};

/// The race detector would otherwise sleep for a second at each exit.
pub(super) const GORACE: &str = "atexit_sleep_ms=0";

fn module(setting: &Setting) -> Result<PathBuf> {
    setting.with_go(|root| Ok(root.join("clients/go")))
}

fn name(setting: &Setting) -> Result<String> {
    let manifest = fs::read_to_string(module(setting)?.join("go.mod"))?;
    let name = manifest.lines().find_map(|line| line.strip_prefix("module "));
    name.map(str::to_owned).context("go.mod names no module")
}

/// Every tool uses the race detector's build, so that the dependencies are compiled only once. Leaving out debug
/// information and optimisation, and collecting garbage less often, make that cheaper.
fn tool(setting: &Setting, program: impl AsRef<Path>, arguments: &[&str]) -> Result<Command> {
    let mut tool = command(program, arguments);
    let flags = format!(
        "{} -race -buildvcs=false '-gcflags=all=-N -l -dwarf=false'",
        env::var("GOFLAGS").unwrap_or_default()
    );
    tool.current_dir(module(setting)?).env("GOFLAGS", flags).env("GORACE", GORACE).env("GOGC", "300");
    Ok(tool)
}

pub(super) fn lint(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let goroot = setting.install(tool(setting, "go", &["env", "GOROOT"])?)?;
    let unformatted =
        succeed(setting, "gofmt", tool(setting, Path::new(goroot.trim()).join("bin/gofmt"), &["-l", "."])?);
    tally.check(
        "format",
        unformatted.and_then(|files| {
            ensure!(files.is_empty(), "run `gofmt -w` on:\n{files}");
            Ok(())
        }),
    );
    tally.check("lint", succeed(setting, "vet", tool(setting, "go", &["vet", "./..."])?).map(drop));
    Ok(())
}

pub(super) fn analyse(setting: &Setting, tally: &mut Tally) -> Result<()> {
    module(setting)?;
    checks::compare_api(setting, tally, "go", |released| apidiff(setting, released))?;
    let advice =
        "staticcheck is not on the PATH; `go install honnef.co/go/tools/cmd/staticcheck@latest` installs it";
    let staticcheck = on_path("staticcheck").ok_or_else(|| Missing(advice.to_owned()))?;
    tally.check("lint", succeed(setting, "staticcheck", tool(setting, staticcheck, &["./..."])?).map(drop));
    Ok(())
}

fn apidiff(setting: &Setting, released: &Path) -> Result<()> {
    let program = setting.folder.join("apidiff");
    let api = setting.folder.join("released.api");
    let name = name(setting)?;
    let mut build = tool(setting, "go", &["build", "-C", "tools", "-ldflags=-w", "-o"])?;
    build.arg(&program).arg("golang.org/x/exp/cmd/apidiff");
    succeed(setting, "go-build", build)?;
    let mut export = tool(setting, &program, &["-m", "-w"])?;
    export.arg(&api).arg(&name).current_dir(released);
    succeed(setting, "apidiff", export)?;
    let mut compare = tool(setting, &program, &["-m", "-incompatible"])?;
    compare.arg(&api).arg(&name);
    // It also succeeds if it finds something. Its standard output then has the list.
    let breaks = setting.install(compare)?;
    ensure!(breaks.trim().is_empty(), "apidiff found:\n{breaks}");
    Ok(())
}

pub(super) fn test(setting: &Setting, tally: &mut Tally) -> Result<()> {
    // Only the first package uses the shared cell, so the others need to run only once.
    let packages = if setting.condition == Condition::USUAL { "./..." } else { "." };
    let arguments = ["test", "-json", "-vet=off", "-count=1", "-timeout=25m", packages];
    let ended = checks::run_tests(setting, "test", tool(setting, "go", &arguments)?)?;
    count(&ended.text, tally);
    ensure!(ended.succeeded || !tally.failures.is_empty(), "go test failed:\n{}", last_lines(&ended.text));
    Ok(())
}

/// Counts the output of `go test -json`. A subtest counts only if it did not pass.
fn count(output: &str, tally: &mut Tally) {
    let mut printed: BTreeMap<String, String> = BTreeMap::new();
    for event in output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()) {
        let field = |name: &str| event[name].as_str().unwrap_or_default();
        let test = field("Test");
        let name = format!("{}{} {test}", field("Package"), field("ImportPath"));
        let text = printed.entry(name.clone()).or_default();
        text.push_str(field("Output"));
        if let Some(seconds) = event["Elapsed"].as_f64().filter(|_| !test.is_empty() && !test.contains('/')) {
            tally.times.push((test.to_owned(), seconds));
        }
        match field("Action") {
            "pass" if !test.is_empty() && !test.contains('/') => tally.passed += 1,
            "skip" if !test.is_empty() => tally.left_out.push(format!("{name}:\n{}", last_lines(text))),
            "fail" | "build-fail" => tally.failures.push(format!("{name}:\n{}", last_lines(text))),
            _ => {}
        }
    }
}

/// Builds the driver with these build tags, and returns its path.
pub(super) fn driver(setting: &Setting, tags: &str) -> Result<PathBuf> {
    let path = setting.folder.join(format!("go-driver{tags}"));
    let mut build = tool(setting, "go", &["build", "-ldflags=-w", "-tags", tags, "-o"])?;
    build.arg(&path).arg("./internal/driver");
    succeed(setting, "go-build", build)?;
    Ok(path)
}

pub(super) fn install(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let name = name(setting)?;
    tally.check(
        "example",
        checks::run_installed(setting, "go", |folder| build_example(setting, &name, folder)),
    );
    Ok(())
}

/// Go fetches only from host names, so git is told that a reserved name stands for the clone.
fn build_example(setting: &Setting, module: &str, folder: &Path) -> Result<Command> {
    let application = folder.join("application");
    fs::create_dir(&application)?;
    fs::copy(folder.join("bramah/clients/go/examples/counter/main.go"), application.join("main.go"))?;
    let mut head = command("git", &["rev-parse", "HEAD"]);
    head.current_dir(folder.join("bramah"));
    let replace =
        format!("mod edit -replace {module}=git.example/bramah.git/clients/go@{}", setting.install(head)?);
    for line in ["mod init application", &replace, "mod tidy", "build"] {
        let mut go = command("go", &Vec::from_iter(line.split_whitespace()));
        go.current_dir(&application).envs([
            ("CGO_ENABLED", "0"),
            ("GOPRIVATE", "git.example"),
            ("GIT_ALLOW_PROTOCOL", "file:https"),
            ("GIT_CONFIG_COUNT", "1"),
            ("GIT_CONFIG_KEY_0", &format!("url.file://{}/.insteadOf", folder.display())),
            ("GIT_CONFIG_VALUE_0", "https://git.example/"),
        ]);
        succeed(setting, "go", go)?;
    }
    Ok(isolated(application.join("application"), folder))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tests_are_counted_and_failures_keep_their_output() {
        let output = r#"go: downloading something
            {"Action":"pass","Package":"a","Test":"TestGood/case"}
            {"Action":"output","Package":"a","Test":"TestBad","Output":"got 2\n"}
            {"Action":"pass","Package":"a","Test":"TestGood","Elapsed":11.5}
            {"Action":"fail","Package":"a","Test":"TestBad"}
            {"Action":"skip","Package":"a","Test":"TestSkipped"}
            {"Action":"skip","Package":"without-tests"}
            {"Action":"build-output","ImportPath":"b","Output":"undefined: x\n"}
            {"Action":"build-fail","ImportPath":"b"}"#;
        let mut tally = Tally::default();
        count(output, &mut tally);
        assert_eq!((tally.passed, tally.left_out.len()), (1, 1));
        assert_eq!(tally.times, [("TestGood".to_owned(), 11.5)]);
        assert_eq!(tally.failures, ["a TestBad:\ngot 2", "b :\nundefined: x"]);
    }
}
