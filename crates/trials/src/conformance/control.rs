//! Runs etcdctl and etcdutl.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use xtask::go_programs;
use xtask::processes::{Output, Process};
use xtask::suite::programs::{self, isolated, read, within};
use xtask::suite::setting::Setting;

const LIMIT: Duration = Duration::from_secs(5 * 60);

pub(super) struct Control {
    programs: PathBuf,
    pub(super) folder: PathBuf,
    endpoints: String,
    /// Further flags of each command.
    flags: String,
}

/// An etcdctl that goes on until it is dropped.
pub(super) struct Running {
    pub(super) process: Process,
    pub(super) log: PathBuf,
}

impl Control {
    pub(super) fn new(setting: &Setting, endpoints: &str) -> Result<Self> {
        let programs = setting.with_go(go_programs::etcd)?;
        Ok(Control {
            programs,
            folder: setting.folder.clone(),
            endpoints: endpoints.to_owned(),
            flags: String::new(),
        })
    }

    pub(super) fn with_flags(self, flags: &str) -> Self {
        Control { flags: flags.to_owned(), ..self }
    }

    /// The flags with which it connects.
    pub(super) fn connection(&self) -> String {
        format!("--endpoints {} {}", self.endpoints, self.flags)
    }

    fn command(&self, line: &str) -> Command {
        let mut command = isolated(self.programs.join("etcdctl"), &self.folder);
        // The default timeouts are too short for a busy machine.
        command.args(["--endpoints", &self.endpoints, "--dial-timeout=30s", "--command-timeout=30s"]);
        command.args(self.flags.split_whitespace());
        command.args(line.split(' '));
        command
    }

    /// The output of an etcdctl that must succeed. Spaces separate the arguments.
    pub(super) fn run(&self, line: &str) -> Result<String> {
        self.finish(self.command(line), true)
    }

    pub(super) fn prints(&self, line: &str, expected: &str) -> Result<()> {
        contains(&self.run(line)?, expected)
    }

    pub(super) fn fails(&self, line: &str, expected: &str) -> Result<()> {
        contains(&self.finish(self.command(line), false)?, expected)
    }

    pub(super) fn txn(&self, input: &str) -> Result<String> {
        let file = self.folder.join("txn.txt");
        let log = self.folder.join("txn.log");
        fs::write(&file, input)?;
        let mut command = self.command("txn");
        let output = File::create(&log)?;
        command.stdin(File::open(file)?).stdout(output.try_clone()?).stderr(output);
        ensure!(Process::spawn(command)?.wait(LIMIT)?, "{}", read(&log).trim());
        Ok(read(&log))
    }

    pub(super) fn start(&self, name: &str, line: &str) -> Result<Running> {
        let log = self.folder.join(format!("{name}.log"));
        Ok(Running { process: Process::start(self.command(line), &log, Output::Log)?, log })
    }

    pub(super) fn etcdutl(&self, line: &str) -> Result<String> {
        let mut command = isolated(self.programs.join("etcdutl"), &self.folder);
        command.args(line.split(' '));
        self.finish(command, true)
    }

    pub(super) fn finish(&self, command: Command, succeeds: bool) -> Result<String> {
        let ended = programs::run(command, &self.folder.join("last.log"), LIMIT)?;
        let how = if ended.succeeded { "succeeded" } else { "failed" };
        ensure!(ended.succeeded == succeeds, "it {how}: {}", end_of(&ended.text));
        Ok(ended.text)
    }
}

impl Running {
    pub(super) fn prints(&self, expected: &str) -> Result<()> {
        within(30, || contains(&read(&self.log), expected))
    }
}

pub(super) fn contains(text: &str, expected: &str) -> Result<()> {
    ensure!(text.contains(expected), "expected {expected:?}, got {:?}", end_of(text));
    Ok(())
}

/// The verdict comes last, after warnings and progress bars.
fn end_of(text: &str) -> &str {
    let from = text.char_indices().rev().take(400).last().map_or(0, |(index, _)| index);
    text[from..].trim()
}
