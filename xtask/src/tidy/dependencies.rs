//! Checks which crate uses which. `ARCHITECTURE.md` gives the reasons.

use anyhow::{Context, Result};
use toml::{Table, Value};

use super::TextFile;

/// Each crate in `crates/`, with the crates that it may use, and those that its tests may use in addition. A `*`
/// stands for any end of a name.
const ALLOWED: &[(&str, &[&str], &[&str])] = &[
    ("balance", &[], &[]),
    ("fuzz", &[], &[]),
    ("machine", &[], &["fuzz"]),
    ("metrics", &[], &[]),
    ("wire", &[], &["fuzz"]),
    ("cell", &["machine", "metrics", "wire"], &["fuzz"]),
    ("client", &["balance", "metrics", "wire"], &["fuzz", "server"]),
    ("dns", &[], &["fuzz"]),
    ("etcd", &["machine", "wire"], &["fuzz"]),
    ("consul", &["wire"], &["fuzz"]),
    ("agent", &["client", "consul", "dns", "metrics", "wire"], &["fuzz"]),
    ("routes", &["wire"], &[]),
    ("proxy", &["balance", "client", "metrics", "routes"], &["fuzz"]),
    ("server-front", &["cell", "dns", "etcd", "machine", "metrics", "wire"], &["fuzz"]),
    ("server-port", &["etcd", "server-front", "wire"], &["fuzz"]),
    ("server-grpc", &["cell", "machine", "server-front", "wire"], &["metrics"]),
    ("server-etcd", &["cell", "etcd", "machine", "server-front", "wire"], &["fuzz"]),
    ("server-consul", &["cell", "consul", "dns", "machine", "server-front", "wire"], &[]),
    (
        "server-http",
        &["cell", "consul", "etcd", "machine", "metrics", "routes", "server-front", "wire"],
        &["fuzz"],
    ),
    ("server-backups", &["cell", "machine", "server-front"], &[]),
    ("server-mirrors", &["cell", "machine", "server-front", "wire"], &[]),
    ("server-relay", &["cell", "server-front", "server-port", "wire"], &[]),
    ("server", &["cell", "dns", "machine", "server-*", "wire"], &["client", "etcd"]),
    ("checkers", &["client", "etcd"], &[]),
    ("sim", &["agent", "cell", "checkers", "client", "etcd", "machine", "proxy", "server", "wire"], &[]),
    ("bramah", &["agent", "client", "etcd", "proxy", "server"], &["checkers", "fuzz", "wire"]),
    ("trials", &["agent", "client", "etcd"], &["balance"]),
    ("features", &["*"], &[]),
    (
        "released",
        &[
            "balance", "cell", "client", "dns", "etcd", "machine", "metrics", "proxy", "routes", "server",
            "wire",
        ],
        &[],
    ),
    // xtask tests a workspace that does not compile, so it must compile without the other crates.
    ("xtask", &[], &[]),
];

/// Names that do not describe the contents, so that anything could be put there.
const VAGUE: &[&str] =
    &["common", "util", "utils", "types", "errors", "error", "shared", "core", "helpers", "misc"];

pub(super) fn problems(files: &[TextFile]) -> Result<Vec<String>> {
    let mut problems = Vec::new();
    for file in files {
        let Some(folder) = package_folder(&file.path) else {
            continue;
        };
        let manifest: Table = file.text.parse().with_context(|| file.path.clone())?;
        if VAGUE.contains(&folder) {
            problems.push(format!(
                "{}: the name `{folder}` does not describe the contents: choose one that does",
                file.path
            ));
        }
        problems.extend(
            of_package(folder, &manifest).into_iter().map(|problem| format!("{}: {problem}", file.path)),
        );
    }
    Ok(problems)
}

/// `cell` for `crates/cell/Cargo.toml`.
fn package_folder(path: &str) -> Option<&str> {
    let folder = path.strip_suffix("/Cargo.toml")?;
    let name = folder.strip_prefix("crates/").unwrap_or(folder);
    (!name.contains('/')).then_some(name)
}

fn of_package(folder: &str, manifest: &Table) -> Vec<String> {
    let Some((_, built_from, tested_with)) = ALLOWED.iter().find(|(name, ..)| *name == folder) else {
        return vec![format!(
            "`{folder}` is missing in the table `ALLOWED` (xtask/src/tidy/dependencies.rs): add the crates that it may use"
        )];
    };
    let mut problems = Vec::new();
    for section in ["dependencies", "build-dependencies"] {
        for used in ours(manifest, section) {
            if !is_among(used, built_from) {
                problems.push(format!("`{folder}` may not use `{used}`"));
            }
        }
    }
    for used in ours(manifest, "dev-dependencies") {
        if used != folder && !is_among(used, built_from) && !is_among(used, tested_with) {
            problems.push(format!("the tests of `{folder}` may not use `{used}`"));
        }
    }
    problems
}

fn is_among(name: &str, allowed: &[&str]) -> bool {
    allowed
        .iter()
        .any(|one| one.strip_suffix('*').map_or(*one == name, |beginning| name.starts_with(beginning)))
}

/// The crates of this workspace in a section, by the names of their folders.
pub(super) fn ours<'a>(manifest: &'a Table, section: &str) -> Vec<&'a str> {
    let own = manifest.get(section).and_then(Value::as_table).into_iter();
    let by_platform = manifest.get("target").and_then(Value::as_table).into_iter().flat_map(Table::values);
    let by_platform = by_platform.filter_map(|platform| platform.get(section)?.as_table());
    own.chain(by_platform).flat_map(Table::iter).filter_map(|(name, value)| our_crate(name, value)).collect()
}

fn our_crate<'a>(name: &'a str, value: &'a Value) -> Option<&'a str> {
    // If a dependency is renamed, the entry contains the name of the package.
    let name = value.get("package").and_then(Value::as_str).unwrap_or(name);
    if name == "bramah" { Some(name) } else { name.strip_prefix("bramah-") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(path: &str, text: &str) -> Vec<String> {
        problems(&[TextFile { path: path.to_owned(), text: text.to_owned() }]).unwrap()
    }

    #[test]
    fn allowed_dependencies_are_fine() {
        let cell = "[dependencies]\nbramah-machine.workspace = true\nbramah-wire = { path = \"../wire\" }\nserde = \"1\"";
        assert_eq!(found("crates/cell/Cargo.toml", cell), [""; 0]);
        assert_eq!(
            found("crates/client/Cargo.toml", "[dev-dependencies]\nbramah-server.workspace = true"),
            [""; 0]
        );
        assert_eq!(
            found("Cargo.toml", "[workspace.dependencies]\nbramah-cell = { path = \"crates/cell\" }"),
            [""; 0]
        );
    }

    #[test]
    fn other_dependencies_are_reported() {
        let client = "[dependencies]\nbramah-machine.workspace = true";
        assert_eq!(
            found("crates/client/Cargo.toml", client),
            ["crates/client/Cargo.toml: `client` may not use `machine`"]
        );
        for (text, what) in [
            ("[build-dependencies]\nbramah-cell.workspace = true", "built with"),
            ("[dev-dependencies]\nbramah-cell.workspace = true", "tested with"),
            ("[target.'cfg(unix)'.dependencies]\nbramah-cell.workspace = true", "on a platform"),
            ("[dependencies]\nx = { package = \"bramah-cell\", path = \"../cell\" }", "renamed"),
        ] {
            assert_eq!(found("crates/machine/Cargo.toml", text).len(), 1, "{what}");
        }
    }

    #[test]
    fn the_server_uses_its_parts_but_no_protocol_uses_another() {
        let etcd = "[dependencies]\nbramah-server-etcd.workspace = true";
        assert_eq!(found("crates/server/Cargo.toml", etcd), [""; 0]);
        assert_eq!(found("crates/server-http/Cargo.toml", etcd).len(), 1);
    }

    #[test]
    fn a_new_crate_needs_an_entry_and_a_name_that_describes_it() {
        assert_eq!(found("crates/novel/Cargo.toml", "[package]").len(), 1);
        assert_eq!(found("crates/util/Cargo.toml", "[package]").len(), 2);
    }
}
