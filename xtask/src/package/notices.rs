//! The licences of all crates and scripts that the program contains. Most ask that their text comes with it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use serde_json::Value;

/// How the names of files with licences begin, in upper case.
const NAMES: &[&str] = &["LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE", "UNLICENSE"];

/// The title and the folder of the scripts that the dashboard takes from others.
const VENDORED: (&str, &str) = ("htm with Preact, in the dashboard", "crates/server-http/dashboard/vendor");

/// All texts, each once, with the crates that have it. `metadata` is the output of `cargo metadata`.
pub(super) fn notices(root: &Path, metadata: &Value) -> Result<String> {
    let mut crates_by_text: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for package in contained(metadata)? {
        let text = |key: &str| package[key].as_str().unwrap_or_default();
        let title = format!("{} {} {}", text("name"), text("version"), text("repository"));
        let folder = Path::new(text("manifest_path")).parent().context("a manifest is in a folder")?;
        let mut texts = licences(folder).with_context(|| format!("cannot read {}", folder.display()))?;
        if texts.is_empty() {
            texts.push(text("license").to_owned());
        }
        for text in texts {
            crates_by_text.entry(text).or_default().push(title.trim_end().to_owned());
        }
    }
    let (title, folder) = VENDORED;
    for text in licences(&root.join(folder)).with_context(|| format!("cannot read {folder}"))? {
        crates_by_text.entry(text).or_default().push(title.to_owned());
    }
    let mut notices: Vec<String> = crates_by_text
        .into_iter()
        .map(|(text, crates)| format!("{}\n\n{}\n\n{}\n", crates.join("\n"), text.trim_end(), "-".repeat(80)))
        .collect();
    notices.sort();
    Ok(notices.join("\n"))
}

/// The packages that are compiled into the program, without those of this repository.
fn contained(metadata: &Value) -> Result<Vec<&Value>> {
    let packages = metadata["packages"].as_array().context("cargo metadata has no packages")?;
    let nodes = metadata["resolve"]["nodes"].as_array().context("cargo metadata has no resolved graph")?;
    let program = packages.iter().find(|package| package["name"] == "bramah");
    let program = program.and_then(|package| package["id"].as_str()).context("there is no package bramah")?;
    let mut found = BTreeSet::from([program]);
    let mut waiting = vec![program];
    while let Some(id) = waiting.pop() {
        let node = nodes.iter().find(|node| node["id"] == id);
        for dependency in node.and_then(|node| node["deps"].as_array()).into_iter().flatten() {
            let mut kinds = dependency["dep_kinds"].as_array().into_iter().flatten();
            // Those for tests and builds have a name.
            let is_normal = kinds.any(|kind| kind["kind"].is_null());
            if let Some(id) = dependency["pkg"].as_str().filter(|_| is_normal)
                && found.insert(id)
            {
                waiting.push(id);
            }
        }
    }
    let is_contained = |package: &&Value| package["id"].as_str().is_some_and(|id| found.contains(id));
    Ok(packages.iter().filter(is_contained).filter(|package| !package["source"].is_null()).collect())
}

/// The texts of the files with licences in a folder.
fn licences(folder: &Path) -> Result<Vec<String>> {
    let mut texts = BTreeMap::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_uppercase();
        if NAMES.iter().any(|begin| name.starts_with(begin)) && entry.path().is_file() {
            texts.insert(name, String::from_utf8_lossy(&fs::read(entry.path())?).into_owned());
        }
    }
    Ok(texts.into_values().collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::workspace;

    #[test]
    fn licences_of_what_the_program_contains_are_collected() {
        // The root of the repository has a licence, and its folder `docs` has none.
        let root = workspace::root().unwrap();
        let package = |name: &str, folder: &str| {
            let manifest = root.join(folder).join("Cargo.toml");
            json!({
                "id": name, "name": name, "version": "1.0.0", "license": "MIT", "source": "registry",
                "manifest_path": manifest,
            })
        };
        let uses = |id: &str, kind: Value| json!({ "pkg": id, "dep_kinds": [{ "kind": kind }] });
        let mut program = package("bramah", "");
        program["source"] = Value::Null;
        let metadata = json!({
            "packages": [program, package("a", ""), package("b", "docs"), package("tested-with", "docs")],
            "resolve": { "nodes": [
                { "id": "bramah", "deps": [uses("a", Value::Null), uses("tested-with", "dev".into())] },
                { "id": "a", "deps": [uses("b", Value::Null)] },
            ]},
        });
        let notices = notices(&root, &metadata).unwrap();
        assert!(notices.contains("in the dashboard\n\nThe MIT License"), "{notices}");
        assert!(notices.starts_with("a 1.0.0\n\n") && notices.contains("Apache License"), "{notices}");
        assert!(notices.contains("\nb 1.0.0\n\nMIT\n\n---"), "{notices}");
        assert!(!notices.contains("tested-with") && !notices.contains("bramah 1.0.0"), "{notices}");
    }
}
