//! Runs a program in the folder of a suite. Spaces separate the arguments of a line.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use xtask::processes::{Output, Process};
use xtask::suite::conda;
use xtask::suite::programs::{self, isolated};
use xtask::suite::setting::Setting;

use crate::conformance::control::{Running, contains};

pub(super) const LIMIT: Duration = Duration::from_secs(120);

#[derive(Clone)]
pub(super) struct Tool {
    pub(super) program: PathBuf,
    folder: PathBuf,
    variables: Vec<(&'static str, String)>,
}

impl Tool {
    pub(super) fn new(setting: &Setting, program: impl Into<PathBuf>) -> Self {
        let tool = Tool { program: program.into(), folder: setting.folder.clone(), variables: Vec::new() };
        // Otherwise HashiCorp's programs ask for updates.
        tool.with("CHECKPOINT_DISABLE", "1")
    }

    pub(super) fn from_conda(setting: &Setting, package: &str, name: &str) -> Result<Self> {
        Ok(Tool::new(setting, conda::program(&setting.root, package, name)?))
    }

    pub(super) fn with(mut self, variable: &'static str, value: &str) -> Self {
        self.variables.push((variable, value.to_owned()));
        self
    }

    fn command(&self, line: &str) -> Command {
        let mut command = isolated(&self.program, &self.folder);
        command.envs(self.variables.clone()).args(line.split_whitespace());
        command
    }

    /// The output of a command that must succeed.
    pub(super) fn run(&self, line: &str) -> Result<String> {
        self.finish(line, true)
    }

    pub(super) fn prints(&self, line: &str, expected: &str) -> Result<()> {
        contains(&self.run(line)?, expected)
    }

    pub(super) fn fails(&self, line: &str, expected: &str) -> Result<()> {
        contains(&self.finish(line, false)?, expected)
    }

    pub(super) fn start(&self, name: &str, line: &str) -> Result<Running> {
        let log = self.folder.join(format!("{name}.log"));
        Ok(Running { process: Process::start(self.command(line), &log, Output::Log)?, log })
    }

    fn finish(&self, line: &str, succeeds: bool) -> Result<String> {
        let ended = programs::run(self.command(line), &self.folder.join("last.log"), LIMIT)?;
        let how = if ended.succeeded { "succeeded" } else { "failed" };
        ensure!(ended.succeeded == succeeds, "`{line}` {how}: {:.600}", ended.text.trim());
        Ok(ended.text)
    }
}
