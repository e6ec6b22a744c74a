//! Arguments of commands that run other commands.

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;

use crate::input;

/// A command that runs for as long as `bramah` holds something.
#[derive(Debug, Args)]
pub struct RunArgs {
    /// Time between SIGTERM and SIGKILL when the command must be stopped
    #[arg(long, default_value = "5s", value_parser = input::duration)]
    pub grace: Duration,
    /// Exit code if the command was not run or was stopped [default: 1 to 4, which the command itself may also
    /// return]
    #[arg(long, value_name = "CODE")]
    pub failure_code: Option<u8>,
    /// The command to run and its arguments, after --
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub command_line: Vec<OsString>,
}

/// The processes that every job starts.
#[derive(Debug, clap::Parser)]
pub(crate) enum Helper {
    Tied(TiedArgs),
    Supervise(SuperviseArgs),
    Listen(ListenArgs),
}

/// `bramah tied`: how other commands start a process that ends with them.
#[derive(Debug, Args)]
pub struct TiedArgs {
    /// The process that starts this one
    #[arg(long)]
    pub parent: u32,
    /// The socket on which that process says when the command may start
    #[arg(long)]
    pub line: Option<String>,
    /// The command and its arguments, after --
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub command_line: Vec<OsString>,
}

/// `bramah supervise`: the process between the holder of a lock and the command that runs under it.
#[derive(Debug, Args)]
pub struct SuperviseArgs {
    /// The socket on which the other process waits
    #[arg(long)]
    pub line: String,
    /// Milliseconds between asking the command to end and killing it
    #[arg(long)]
    pub grace: u64,
    /// Milliseconds between the end of the lease and the moment when another client may get the lock
    #[arg(long)]
    pub lock_delay: u64,
    /// Monotonic clock in milliseconds when the lease ends; without it, the holder reports it later
    #[arg(long)]
    pub held_until: Option<u64>,
    /// Do not kill processes that remain after the command exits by itself
    #[arg(long)]
    pub leave: bool,
    /// The command and its arguments, after --
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub command_line: Vec<OsString>,
}

/// `bramah listen`: records which signals a process group receives.
#[derive(Debug, Args)]
pub struct ListenArgs {
    /// The process that starts this one
    #[arg(long)]
    pub parent: u32,
}
