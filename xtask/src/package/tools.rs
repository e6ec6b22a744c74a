//! Checks that the tools for a package are installed, so that a long build does not fail at its last step.

use std::env;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

use super::output;

/// Something that a package needs, and a command that shows whether it is installed.
pub(super) struct Tool {
    /// What the user must install.
    name: String,
    probe: Command,
    /// Whether the output of the probe shows that the tool is usable.
    accepts: fn(&str) -> bool,
}

impl Tool {
    /// A tool that is installed if `program` succeeds with `arguments`.
    pub(super) fn new(name: &str, program: &str, arguments: &[&str]) -> Self {
        let mut probe = Command::new(program);
        probe.args(arguments);
        Tool { name: name.to_owned(), probe, accepts: |_| true }
    }

    /// A program that understands `--version`.
    pub(super) fn program(name: &str) -> Self {
        Tool::new(name, name, &["--version"])
    }

    /// Rust's standard library for another platform.
    pub(super) fn rust_target(target: &str) -> Self {
        let name = format!("Rust's standard library for {target} (`rustup target add {target}`)");
        Tool::new(&name, &rustc(), &["--print", "target-libdir", "--target", target])
            .if_output(is_existing_path)
    }

    /// The static C library that `compiler` links with. Many distributions package it separately.
    pub(super) fn static_libc(compiler: &str) -> Self {
        let name = format!("{compiler}, with the static C library");
        Tool::new(&name, compiler, &["-print-file-name=libc.a"]).if_output(is_existing_path)
    }

    /// Counts the tool as installed only if `accepts` holds for the output of its probe.
    pub(super) fn if_output(self, accepts: fn(&str) -> bool) -> Self {
        Tool { accepts, ..self }
    }

    fn is_installed(&mut self) -> bool {
        output(&mut self.probe).is_ok_and(|printed| (self.accepts)(String::from_utf8_lossy(&printed).trim()))
    }
}

/// The compiler that cargo uses.
pub(super) fn rustc() -> String {
    env::var("RUSTC").unwrap_or_else(|_| "rustc".to_owned())
}

/// Compilers print the path of a library even if it is not installed.
fn is_existing_path(printed: &str) -> bool {
    Path::new(printed).exists()
}

/// Fails with the names of all tools that are missing.
pub(super) fn require(mut tools: Vec<Tool>) -> Result<()> {
    tools.retain_mut(|tool| !tool.is_installed());
    let mut missing: Vec<String> = tools.into_iter().map(|tool| tool.name).collect();
    // Several packages may need the same tool.
    missing.sort();
    missing.dedup();
    ensure!(missing.is_empty(), "install these tools first: {}", missing.join("; "));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_missing_tools_are_named_at_once() {
        let tools = vec![
            Tool::new("present", "echo", &["/"]).if_output(is_existing_path),
            Tool::new("absent", "/nonexistent", &[]),
            Tool::new("failing", "false", &[]),
            Tool::new("without its library", "echo", &["libc.a"]).if_output(is_existing_path),
        ];
        let error = require(tools).unwrap_err().to_string();
        assert_eq!(error, "install these tools first: absent; failing; without its library");
    }
}
