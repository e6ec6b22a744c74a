//! Checks that the client library builds without features, and with each feature alone, because applications
//! choose them.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result};
use toml::Table;

use crate::processes::Process;
use crate::workspace;

const PACKAGE: &str = "bramah-client";
const MANIFEST: &str = "crates/client/Cargo.toml";

/// Timeout for one combination, including the check of all dependencies.
const LONGEST: Duration = Duration::from_secs(30 * 60);

/// The combinations that do not build, and how to reproduce each.
pub(crate) fn problems(root: &Path) -> Result<Vec<String>> {
    let manifest =
        std::fs::read_to_string(root.join(MANIFEST)).with_context(|| format!("cannot read {MANIFEST}"))?;
    let mut problems = Vec::new();
    for choice in choices(&manifest)? {
        let arguments: Vec<&str> = choice.iter().map(String::as_str).collect();
        let mut cargo = workspace::cargo(root, &arguments);
        // With this variable, cargo would enable the features that other crates of the workspace need, and
        // check the same combination each time.
        cargo.env_remove("CARGO_RESOLVER_FEATURE_UNIFICATION").stdin(Stdio::null());
        if !Process::spawn(cargo)?.wait(LONGEST)? {
            problems.push(format!("{MANIFEST}: does not build: cargo {}", choice.join(" ")));
        }
    }
    Ok(problems)
}

/// The arguments of cargo for no feature, and for each feature alone.
fn choices(manifest: &str) -> Result<Vec<Vec<String>>> {
    let manifest: Table = manifest.parse().with_context(|| MANIFEST.to_owned())?;
    let features = manifest.get("features").and_then(toml::Value::as_table).into_iter().flat_map(Table::keys);
    let plain: Vec<String> =
        ["check", "--package", PACKAGE, "--lib", "--no-default-features"].map(str::to_owned).to_vec();
    let with = features.filter(|feature| *feature != "default").map(|feature| {
        let mut arguments = plain.clone();
        arguments.extend(["--features".to_owned(), feature.clone()]);
        arguments
    });
    Ok(std::iter::once(plain.clone()).chain(with).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_feature_is_checked_alone() {
        let choices = choices("[features]\ndefault = [\"a\"]\na = []\nb = [\"a\"]\n").unwrap();
        let ends: Vec<_> = choices.iter().map(|arguments| arguments.last().unwrap().as_str()).collect();
        assert_eq!(ends, ["--no-default-features", "a", "b"]);
    }
}
