//! Runs the `sh` and `toml` blocks of the manual with the addresses and ports that they name, in a private network.
//!
//! `docs_walks.sh` has a walk for each page. `docs.rs` runs the `console` blocks of the guides.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::docs::{blocks, path_with_bramah, repository};
use crate::support::wait;

const WALKS: &str = include_str!("docs_walks.sh");

/// Pages whose `sh` blocks need more than the binary and one machine, or only run cargo.
const WITHOUT_WALK: [&str; 7] = [
    "conformance",
    "etcd-kubernetes",
    "etcd-patroni",
    "guarantees",
    "http-examples",
    "installing",
    "kubernetes",
];

/// The exit code of a walk that has printed why it was left out.
const LEFT_OUT: i32 = 77;

/// A shell whose network has only loopback, and whose processes end with it.
fn private_shell(script: &str) -> Command {
    let mut shell = Command::new("unshare");
    shell.args(["--map-root-user", "--net", "--pid", "--fork", "--kill-child", "bash", "-c", script, "walk"]);
    shell.env_clear().env("PATH", path_with_bramah()).env("LANG", "C.UTF-8").stdin(Stdio::null());
    shell
}

/// Writes the blocks of a page into files, and returns the names of those that the walk must use.
fn write_blocks(page: &str, folder: &Path) -> Vec<String> {
    let text = fs::read_to_string(repository().join(format!("docs/{page}.md"))).expect("the page is there");
    fs::create_dir(folder).expect("a new folder");
    let mut required = Vec::new();
    for language in ["sh", "toml", "console"] {
        for (block, number) in blocks(&text, language).iter().zip(1..) {
            let name = format!("{language}-{number}");
            fs::write(folder.join(&name), format!("{block}\n")).expect("it is written");
            required.extend((language == "sh" && !block.starts_with("cargo ")).then_some(name));
        }
    }
    required
}

fn walk(function: &str) {
    let probe = private_shell("ip link set lo up && command -v curl && command -v dig").output();
    if !probe.is_ok_and(|probe| probe.status.success()) {
        return println!("LEFT OUT: this needs user namespaces, unshare, ip, curl and dig");
    }
    let folder = tempfile::tempdir().expect("a temporary folder");
    let (blocks, log) = (folder.path().join("blocks"), folder.path().join("log"));
    let required = write_blocks(&function.replace('_', "-"), &blocks);
    let output = File::create(&log).expect("a new file");
    let mut shell = private_shell(WALKS);
    shell.arg(function).current_dir(folder.path()).stderr(output.try_clone().expect("a file")).stdout(output);
    let status = wait(&mut shell.spawn().expect("a shell"), Duration::from_secs(300));
    let log = fs::read_to_string(log).expect("text");
    if status.code() == Some(LEFT_OUT) {
        return println!("{log}");
    }
    assert!(status.success(), "{log}");
    for name in required {
        assert!(
            blocks.join(format!("{name}.used")).exists(),
            "walk_{function} does not run the block {name}"
        );
    }
}

macro_rules! walks {
    ($($page:ident),*) => {
        const WALKED: &[&str] = &[$(stringify!($page)),*];
        $(#[test] fn $page() { walk(stringify!($page)) })*
    };
}

walks!(
    backups,
    cells,
    dns,
    etcd,
    getting_started,
    http,
    logging,
    lost_majority,
    members,
    mirrors,
    operating,
    permissions,
    sharing,
    proxy,
    regions,
    routes,
    sessions,
    tls
);

#[test]
fn every_page_with_commands_has_a_walk() {
    for entry in fs::read_dir(repository().join("docs")).expect("the manual is there") {
        let path = entry.expect("an entry").path();
        let page = path.file_stem().and_then(|stem| stem.to_str()).expect("a plain name");
        let has_commands = fs::read_to_string(&path).is_ok_and(|text| !blocks(&text, "sh").is_empty());
        let is_known = WALKED.contains(&page.replace('-', "_").as_str()) || WITHOUT_WALK.contains(&page);
        assert_eq!(has_commands, is_known, "{page}: add a walk, or remove it from the lists");
    }
}
