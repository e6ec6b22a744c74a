//! Runs the programs of a suite, and waits for what they do.

use std::env;
use std::ffi::OsStr;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use crate::processes::{Output, Process};

/// A command without the variables of the user, which could name a proxy, another cluster or settings of a replica.
pub fn isolated(program: impl AsRef<OsStr>, folder: &Path) -> Command {
    let mut command = Command::new(program);
    command.current_dir(folder).env_clear().env("HOME", folder).env("LANG", "C.UTF-8");
    // Some installations of Python need the second.
    command.envs(env::vars_os().filter(|(name, _)| name == "PATH" || name == "LD_LIBRARY_PATH"));
    command
}

/// A program that has ended.
pub struct Ended {
    pub succeeded: bool,
    /// Both outputs.
    pub text: String,
}

/// Runs a command to its end. `log` is replaced by what it prints.
pub fn run(command: Command, log: &Path, limit: Duration) -> Result<Ended> {
    fs::write(log, "")?;
    let process = Process::start(command, log, Output::Log)?;
    let succeeded = process.wait(limit).with_context(|| format!("see {}", log.display()))?;
    Ok(Ended { succeeded, text: read(log) })
}

/// What a log contains so far.
pub fn read(log: &Path) -> String {
    String::from_utf8_lossy(&fs::read(log).unwrap_or_default()).into_owned()
}

/// Repeats `attempt` until it succeeds, and returns its last error if that takes too long.
pub fn within<T>(seconds: u64, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + Duration::from_secs(seconds);
    let mut pause = Duration::from_millis(50);
    loop {
        match attempt() {
            Err(_) if Instant::now() < deadline => thread::sleep(pause),
            result => return result.with_context(|| format!("not within {seconds} s")),
        }
        pause = (pause * 3 / 2).min(Duration::from_secs(1));
    }
}

pub fn port(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(_, port)| port)
}

/// Creates an empty folder, in the place of what is there.
pub fn new_folder(folder: &Path) -> Result<()> {
    if folder.exists() {
        fs::remove_dir_all(folder).with_context(|| format!("cannot remove {}", folder.display()))?;
    }
    fs::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))
}
