//! Lints, tests and installs the Java client.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::checks::{self, succeed};
use crate::suite::programs::isolated;
use crate::suite::setting::{Setting, command, on_path};
use crate::suite::tally::{Missing, Tally};

/// These let a short-lived JVM use less processor time.
const QUICK_START: [&str; 2] = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"];

fn maven(project: &Path, arguments: &[&str]) -> Result<Command> {
    ensure!(
        on_path("mvn").and(on_path("javac")).is_some(),
        Missing("needs Maven, and a JDK 17 or newer".to_owned())
    );
    let mut maven = command("mvn", &["--batch-mode", "--no-transfer-progress"]);
    maven.args(arguments).current_dir(project);
    Ok(maven)
}

/// Builds in the folder of the suite, and returns what Maven prints.
fn build(setting: &Setting, log: &str, arguments: &[&str]) -> Result<String> {
    let mut maven = maven(&setting.root.join("clients/java"), arguments)?;
    maven.arg(format!("-Doutput={}", setting.folder.join("java").display()));
    maven.env("JAVA_TOOL_OPTIONS", QUICK_START.join(" "));
    succeed(setting, log, maven)
}

/// Checks the format, the compiler's warnings, the Javadoc and the API, and runs the tests, which start cells of their own.
pub(super) fn test(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let output = build(setting, "maven", &["-Dmaven.compiler.failOnWarning", "spotless:check", "package"])?;
    let count = output.rsplit_once("Tests run: ").and_then(|(_, rest)| rest.split_once(',')?.0.parse().ok());
    tally.passed = count.context("Maven ran no tests")?;
    checks::compare_api(setting, tally, "java", |released| japicmp(setting, released))
}

/// Compares the jar that `test` has built with one from the released sources.
fn japicmp(setting: &Setting, released: &Path) -> Result<()> {
    let mut package = maven(released, &["compile", "jar:jar"])?;
    package.env("JAVA_TOOL_OPTIONS", QUICK_START.join(" "));
    succeed(setting, "maven-released", package)?;
    let mut files = fs::read_dir(released.join("target"))?.flatten().map(|entry| entry.path());
    let jar =
        files.find(|file| file.extension().is_some_and(|it| it == "jar")).context("Maven built no jar")?;
    // The plugin finds the present jar only if the same run of Maven has packed it.
    build(setting, "japicmp", &[&format!("-Dreleased.jar={}", jar.display()), "jar:jar", "japicmp:cmp"])
        .map(drop)
}

/// The command that starts the driver. Its class path shows that the client needs no library.
pub(super) fn driver(setting: &Setting) -> Result<Vec<PathBuf>> {
    build(setting, "maven", &["test-compile"])?;
    let rest = ["-cp", "java/classes:java/test-classes", "example.bramah.Driver"];
    Ok(["java"].into_iter().chain(QUICK_START).chain(rest).map(PathBuf::from).collect())
}

pub(super) fn install(setting: &Setting, tally: &mut Tally) -> Result<()> {
    checks::run_installed(setting, "java", |folder| {
        let client = folder.join("bramah/clients/java");
        let example = folder.join("example");
        succeed(setting, "install", maven(&client, &["install", "-DskipTests"])?)?;
        fs::rename(client.join("example"), &example)?;
        succeed(setting, "compile", maven(&example, &["compile", "dependency:copy-dependencies"])?)?;
        let mut java = isolated("java", &example);
        java.args(["-cp", "target/classes:target/dependency/*", "Visits"]);
        Ok(java)
    })?;
    tally.passed += 1;
    Ok(())
}
