//! `bramah --version`, and the build script that finds the commit for it.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::support::BRAMAH;

fn output(command: &mut Command) -> String {
    let output = command.output().expect("it starts");
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

fn git(folder: &Path, line: &str) -> String {
    let mut git = Command::new("git");
    git.current_dir(folder).env("GIT_CONFIG_GLOBAL", "/dev/null");
    output(git.args(["-c", "user.name=test", "-c", "user.email=test@example.com"]).args(line.split(' ')))
}

#[test]
fn the_version_begins_with_the_number_of_the_release() {
    let printed = output(Command::new(BRAMAH).arg("--version"));
    assert_eq!(Vec::from_iter(printed.split_whitespace().take(2)), ["bramah", env!("CARGO_PKG_VERSION")]);
}

#[test]
fn a_build_for_users_names_the_commit_if_it_knows_it() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let (folder, script) = (folder.path(), folder.path().join("script"));
    output(Command::new("rustc").args(["--edition=2024", "build.rs", "-o"]).arg(&script));
    let run = |profile| {
        let variables = [("PROFILE", profile), ("CARGO_PKG_VERSION", "1.2.3")];
        output(Command::new(&script).current_dir(folder).envs(variables))
    };
    let version =
        |profile| run(profile).split_once("VERSION_AND_COMMIT=").expect("it is set").1.trim().to_owned();
    assert_eq!(version("release"), "1.2.3");

    fs::write(folder.join("build.rs"), "").expect("it is writable");
    git(folder, "init");
    git(folder, "commit --allow-empty --message other");
    assert_eq!(version("release"), "1.2.3", "the repository is not that of the sources");

    git(folder, "add build.rs");
    git(folder, "commit --message ours");
    assert_eq!(version("release"), format!("1.2.3 ({:.8})", git(folder, "rev-parse HEAD")));
    assert!(
        run("release").contains("rerun-if-changed=.git/logs/HEAD"),
        "the next commit would not be noticed"
    );
    assert_eq!(version("debug"), "1.2.3");

    let of_package = r#"{ "git": { "sha1": "0123456789abcdef" }, "path_in_vcs": "crates/bramah" }"#;
    fs::write(folder.join(".cargo_vcs_info.json"), of_package).expect("it is writable");
    assert_eq!(version("release"), "1.2.3 (01234567)");
}
