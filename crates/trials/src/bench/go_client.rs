//! Loads from each system's own Go client, sent by the program in `clients/go/bench`.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use xtask::{go_programs, workspace};

use super::cell::Cell;
use super::load::{self, Load, Measured, Times, VALUE_BYTES};

pub(super) fn measure(cell: &Cell<'_>, load: Load, times: Times) -> Result<Measured> {
    ensure!(go_programs::has_go(), "this suite {}", go_programs::NOT_INSTALLED);
    let generator = cell.file("go-generator");
    let sources = workspace::root()?.join("clients/go/bench");
    go_programs::go(&sources, &["build", "-o", &generator.to_string_lossy(), "."])?;
    let mut command = Command::new(generator);
    command
        .args(["-system", cell.name(), "-addresses", &cell.addresses(), "-workload", load.workload])
        .args(["-clients", &load.clients.to_string(), "-keys", load.keys, "-value-bytes", VALUE_BYTES])
        .args(["-seconds", &times.seconds.to_string(), "-warmup", &times.warmup.to_string()]);
    let report = load::report_of(command, cell, load, times)?;
    cell.all_alive()?;
    load::read_client_side(report).with_context(|| format!("{} under {}", cell.name(), load.key))
}
