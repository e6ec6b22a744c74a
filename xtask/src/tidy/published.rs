//! Checks that each crate without `publish = false` has what registries and their users need.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use toml::{Table, Value};

use super::TextFile;
use super::dependencies::ours;

/// What the manifest of a published crate says, with the reason.
const NEEDED: &[(&str, &str)] = &[
    ("description", "registries refuse a crate without one"),
    ("license", "registries refuse a crate without one"),
    ("readme", "it is the page of the crate"),
    ("include", "the package would contain tests that only work in this repository"),
];

pub(super) fn problems(files: &[TextFile]) -> Result<Vec<String>> {
    let mut manifests = Vec::new();
    for file in files.iter().filter(|file| file.path.ends_with("Cargo.toml")) {
        let manifest: Table = file.text.parse().with_context(|| file.path.clone())?;
        manifests.push((file.path.as_str(), manifest));
    }
    let Some((_, workspace)) = manifests.iter().find(|(path, _)| *path == "Cargo.toml") else {
        return Ok(Vec::new());
    };
    let published = || manifests.iter().filter(|(_, manifest)| is_published(manifest));
    let names: BTreeSet<&str> = published().filter_map(|(_, manifest)| name(manifest)).collect();
    let mut problems = Vec::new();
    for (path, manifest) in published() {
        let package = &manifest["package"];
        let missing = NEEDED.iter().filter(|(key, _)| package.get(key).is_none());
        problems.extend(missing.map(|(key, reason)| format!("{path}: `{key}` is missing: {reason}")));
        let used =
            ["dependencies", "build-dependencies"].into_iter().flat_map(|section| ours(manifest, section));
        for used in used.filter(|used| !names.contains(used)) {
            problems.push(format!("{path}: uses `{used}`, which is not published: publish it, too"));
        }
    }
    problems.extend(versions(workspace, &names));
    Ok(problems)
}

fn is_published(manifest: &Table) -> bool {
    manifest.get("package").is_some_and(|package| package.get("publish").is_none())
}

/// The name of a crate as `ours` has it.
fn name(manifest: &Table) -> Option<&str> {
    let name = manifest.get("package")?.get("name")?.as_str()?;
    Some(name.strip_prefix("bramah-").unwrap_or(name))
}

/// A published crate finds the others by their exact version. Crates that are not published have none, so that what
/// only tests use is left out of the package.
fn versions(workspace: &Table, published: &BTreeSet<&str>) -> Vec<String> {
    let Some(workspace) = workspace.get("workspace") else { return Vec::new() };
    let current = workspace.get("package").and_then(|package| package.get("version"));
    let exact = current.and_then(Value::as_str).map(|version| Value::from(format!("={version}")));
    let dependencies = workspace.get("dependencies").and_then(Value::as_table).into_iter().flatten();
    let mut problems = Vec::new();
    for (name, dependency) in dependencies {
        let Some(short) = name.strip_prefix("bramah-") else { continue };
        let expected = exact.as_ref().filter(|_| published.contains(short));
        if dependency.get("version") != expected {
            problems.push(match expected {
                Some(version) => format!("Cargo.toml: the dependency `{name}` needs version = {version}"),
                None => {
                    format!("Cargo.toml: the dependency `{name}` must have no version: it is not published")
                }
            });
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "[package]\nname = \"bramah-wire\"\ndescription = \"a\"\nlicense.workspace = true\n\
                        readme = \"README.md\"\ninclude = [\"/src\"]\n";

    fn found(workspace: &str, wire: &str) -> Vec<String> {
        let file = |path: &str, text: &str| TextFile { path: path.to_owned(), text: text.to_owned() };
        let fuzz = "[package]\nname = \"bramah-fuzz\"\npublish.workspace = true";
        let workspace =
            format!("[workspace.package]\nversion = \"0.2.0\"\n[workspace.dependencies]\n{workspace}");
        let files = [
            file("Cargo.toml", &workspace),
            file("crates/fuzz/Cargo.toml", fuzz),
            file("crates/wire/Cargo.toml", wire),
        ];
        problems(&files).unwrap()
    }

    #[test]
    fn complete_manifests_are_fine() {
        let workspace =
            "bramah-wire = { version = \"=0.2.0\", path = \"a\" }\nbramah-fuzz = { path = \"b\" }";
        let tested = format!("{GOOD}[dev-dependencies]\nbramah-fuzz.workspace = true");
        assert_eq!(found(workspace, &tested), [""; 0]);
    }

    #[test]
    fn what_a_published_crate_lacks_is_named() {
        assert_eq!(
            found("", &GOOD.replace("readme", "homepage")),
            ["crates/wire/Cargo.toml: `readme` is missing: it is the page of the crate"]
        );
        assert_eq!(found("", &format!("{GOOD}[dependencies]\nbramah-fuzz.workspace = true")).len(), 1);
    }

    #[test]
    fn versions_follow_the_workspace() {
        for wrong in [
            "bramah-wire = { version = \"=0.1.0\" }",
            "bramah-wire = { version = \"0.2.0\" }",
            "bramah-wire = { path = \"a\" }",
        ] {
            assert_eq!(
                found(wrong, GOOD),
                ["Cargo.toml: the dependency `bramah-wire` needs version = \"=0.2.0\""],
                "{wrong}"
            );
        }
        assert_eq!(found("bramah-fuzz = { version = \"0.2.0\" }", GOOD).len(), 1);
    }
}
