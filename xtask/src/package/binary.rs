//! Compiles the binary of a package. On x86-64, a profile of the [training](super::training) guides the optimisation.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use anyhow::{Context, Result, ensure};

use super::output;
use super::tools::{Tool, rustc};
use super::training::Training;
use crate::processes::Process;
use crate::workspace::{self, BUILD_LIMIT};

/// How a binary gets the C library.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Linking {
    Static,
    Dynamic,
}

/// The tools for a binary.
pub(super) fn tools(architecture: &str, linking: Linking) -> Vec<Tool> {
    let mut tools = Vec::new();
    if linking == Linking::Static {
        tools.push(Tool::static_libc(&cross_compiler(architecture).unwrap_or_else(|| "cc".to_owned())));
    }
    if architecture != env::consts::ARCH {
        tools.push(Tool::rust_target(&rust_target(architecture)));
    }
    if is_guided(architecture) {
        let name = "Rust's llvm-profdata (`rustup component add llvm-tools`, or name it in LLVM_PROFDATA)";
        tools.push(Tool::new(name, &profile_merger().to_string_lossy(), &["merge", "--help"]));
    }
    tools
}

pub(super) fn rust_target(architecture: &str) -> String {
    format!("{architecture}-unknown-linux-gnu")
}

fn cross_compiler(architecture: &str) -> Option<String> {
    (architecture != env::consts::ARCH).then(|| format!("{architecture}-linux-gnu-gcc"))
}

/// The training must run on this machine, and its gain has been measured only on x86-64.
fn is_guided(architecture: &str) -> bool {
    architecture == "x86_64" && architecture == env::consts::ARCH
}

/// The `llvm-profdata` on the `PATH` is usually of another LLVM than the compiler's, and cannot read its profiles.
fn profile_merger() -> PathBuf {
    env::var_os("LLVM_PROFDATA").map(PathBuf::from).unwrap_or_else(|| {
        let libraries = output(Command::new(rustc()).args(["--print", "target-libdir"])).unwrap_or_default();
        Path::new(String::from_utf8_lossy(&libraries).trim()).with_file_name("bin/llvm-profdata")
    })
}

/// Builds binaries, which share one training and the libraries that were compiled with it.
pub(super) struct Compiler<'a> {
    root: &'a Path,
    profile: Option<PathBuf>,
}

impl<'a> Compiler<'a> {
    pub(super) fn new(root: &'a Path) -> Self {
        Compiler { root, profile: None }
    }

    /// Returns the path of the binary. The next one for this architecture replaces it.
    pub(super) fn compile(&mut self, architecture: &str, linking: Linking) -> Result<PathBuf> {
        if !is_guided(architecture) {
            return self.cargo(architecture, linking, None);
        }
        if self.profile.is_none() {
            self.profile = Some(self.train(architecture)?);
        }
        let flag = self.profile.as_ref().map(|profile| format!("-Cprofile-use={}", profile.display()));
        self.cargo(architecture, linking, flag)
    }

    /// Runs a binary that counts its branches, and returns the file with the counts.
    fn train(&self, architecture: &str) -> Result<PathBuf> {
        let folder = workspace::target(self.root)?.join("training");
        let counts = folder.join("counts");
        let flag = format!("-Cprofile-generate={}", counts.display());
        let program = self.cargo(architecture, Linking::Dynamic, Some(flag))?;
        eprintln!("xtask: running the training load");
        Training { program: &program, folder: &folder }
            .run()
            .with_context(|| format!("the training has failed: see the logs in {}", folder.display()))?;
        let profile = folder.join("bramah.profdata");
        output(Command::new(profile_merger()).args(["merge", "--output"]).arg(&profile).arg(&counts))?;
        fs::remove_dir_all(counts)?;
        Ok(profile)
    }

    /// `flag` applies to all crates of the binary. `--target` keeps it from build scripts and macros.
    fn cargo(&self, architecture: &str, linking: Linking, flag: Option<String>) -> Result<PathBuf> {
        let target = rust_target(architecture);
        let mut cargo = workspace::cargo(self.root, &["rustc", "--release", "--locked", "--target", &target]);
        cargo.args(["--package", "bramah", "--bin", "bramah"]);
        if let Some(linker) = cross_compiler(architecture) {
            cargo.args(["--config", &format!("target.{target}.linker='{linker}'")]);
        }
        if let Some(flag) = flag {
            // This variable allows spaces in a path. It replaces `RUSTFLAGS`, in which distributions set their own flags.
            let others = env::var("RUSTFLAGS").unwrap_or_default();
            let flags = Vec::from_iter(others.split_whitespace().chain([&*flag]));
            cargo.env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"));
        }
        if linking == Linking::Static {
            cargo.args(["--", "-C", "target-feature=+crt-static"]);
        }
        ensure!(
            Process::spawn(cargo)?.wait(BUILD_LIMIT)?,
            "bramah does not build for {architecture} (see above)"
        );
        Ok(workspace::target(self.root)?.join(target).join("release/bramah"))
    }
}
