//! `bramah tied`: becomes a command that Linux kills when the process that started it dies.

use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::process::Command;

use rustix::process::getppid;

use super::helper_connection::connect_blocking;
use crate::cli::TiedArgs;
use crate::output::{Exit, Failure};
use crate::platform::die_with_parent;

/// Helpers have this variable at 0. Otherwise their allocator clears huge pages, which is a sixth of their CPU time.
pub(crate) const EAGER_COMMIT: &str = "MIMALLOC_ARENA_EAGER_COMMIT";

/// Runs the command, and returns only if that fails.
pub fn run(args: &TiedArgs) -> Result<(), Failure> {
    exit_with_parent(args.parent)?;
    let [program, arguments @ ..] = args.command_line.as_slice() else {
        return Err(Failure::usage("the command is missing; give one after --"));
    };
    let Some(environment) = args.line.as_deref().map_or(Some(Vec::new()), await_start) else {
        return Err(Failure { exit: Exit::OfCommand(1), ..Failure::refused("") });
    };
    let error = Command::new(program).args(arguments).env_remove(EAGER_COMMIT).envs(environment).exec();
    Err(Failure::usage(format!("cannot run {}: {error}", program.display())))
}

/// Blocks until the command may run, and returns its further variables. `None`: it will not run, and the parent says why.
fn await_start(line: &str) -> Option<Vec<(String, String)>> {
    let line = connect_blocking(line).ok()?;
    serde_json::from_str(&BufReader::new(line).lines().next()?.ok()?).ok()
}

/// From now on, this process is killed when its parent dies.
pub fn exit_with_parent(parent: u32) -> Result<(), Failure> {
    die_with_parent().map_err(|error| {
        Failure::refused(format!("cannot make this process end with process {parent}: {error}"))
    })?;
    // The parent may have died before the line above.
    match getppid() {
        Some(actual) if actual.as_raw_nonzero().get() as u32 == parent => Ok(()),
        _ => Err(Failure::refused(format!("the parent process {parent} has already exited"))),
    }
}
