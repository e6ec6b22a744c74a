//! Runs the program in `tests/conformance/side-by-side/history`: concurrent clients, whose calls must be linearizable.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use xtask::go_programs;
use xtask::processes::{Output, Process};
use xtask::suite::programs::{isolated, read};
use xtask::suite::setting::Setting;
use xtask::suite::tally::Tally;

use super::control::{Control, Running};

const CHECK_LIMIT: Duration = Duration::from_secs(120);

pub(super) struct History {
    running: Running,
}

impl History {
    /// Starts clients that connect as this etcdctl does.
    pub(super) fn start(setting: &Setting, like: &Control, flags: &str) -> Result<History> {
        let program = setting.cache()?.join("history");
        let log = setting.folder.join("history.log");
        go_programs::go(
            &setting.source("side-by-side"),
            &["build", "-o", &program.to_string_lossy(), "./history"],
        )?;
        let mut command = isolated(program, &setting.folder);
        command.args(like.connection().split_whitespace().chain(flags.split_whitespace()));
        let _ = std::fs::remove_file(&log);
        let running = Running { process: Process::start(command, &log, Output::Log)?, log };
        running.prints("started").map(|()| History { running })
    }

    /// Of the calls that began since then, the milliseconds of the slowest, or 0 if none took 50, and those that have failed.
    pub(super) fn since(&self, time: SystemTime) -> (u64, Vec<String>) {
        let log = read(&self.running.log);
        let is_later =
            |began: &str| began.parse().is_ok_and(|ms| UNIX_EPOCH + Duration::from_millis(ms) >= time);
        let lines = Vec::from_iter(
            log.lines().filter_map(|line| Some(line.split_once(' ').filter(|(began, _)| is_later(began))?.1)),
        );
        let slowest = lines.iter().filter_map(|line| line.strip_prefix("slow ")?.parse().ok()).max();
        (
            slowest.unwrap_or(0),
            lines.iter().filter_map(|line| Some(line.strip_prefix("failed ")?.to_owned())).collect(),
        )
    }

    pub(super) fn check(self, prefix: &str, tally: &mut Tally) -> Result<()> {
        self.running.process.terminate()?;
        let is_linearizable = self.running.process.wait(CHECK_LIMIT)?;
        tally.read(prefix, &read(&self.running.log));
        ensure!(is_linearizable, "see {}", self.running.log.display());
        Ok(())
    }
}
