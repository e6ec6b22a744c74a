//! Tells the program its version with the commit, and whether it is optimised, so that the demo can say why it is slow.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

/// Enough digits to tell the commits of this repository apart.
const DIGITS: usize = 8;

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    let variable = |name| env::var(name).unwrap_or_default();
    println!("cargo:rustc-env=OPT_LEVEL={}", variable("OPT_LEVEL"));
    // A build for the tests names no commit, because each new one would compile this crate again.
    let commit = (variable("PROFILE") == "release").then(|| of_package().or_else(of_checkout)).flatten();
    let commit = commit.and_then(|id| Some(format!(" ({})", id.get(..DIGITS)?))).unwrap_or_default();
    println!("cargo:rustc-env=VERSION_AND_COMMIT={}{commit}", variable("CARGO_PKG_VERSION"));
}

/// `cargo package` records the commit in this file.
fn of_package() -> Option<String> {
    let text = fs::read_to_string(".cargo_vcs_info.json").ok()?;
    text.split('"').skip_while(|word| *word != "sha1").nth(2).map(str::to_owned)
}

fn of_checkout() -> Option<String> {
    // Sources that were unpacked inside another repository must not name its commit.
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    for name in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
        // Cargo takes a missing file for one that always changes.
        if let Some(file) = git(&["rev-parse", "--git-path", name]).filter(|file| Path::new(file).exists()) {
            println!("cargo:rerun-if-changed={file}");
        }
    }
    git(&["rev-parse", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output =
        Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
