//! Measures what one client notices of the floods of another, with the program in `tests/conformance/side-by-side/floods`.

use std::time::Duration;

use anyhow::{Result, ensure};
use xtask::go_programs;
use xtask::suite::programs::{self, isolated};
use xtask::suite::setting::Setting;
use xtask::suite::stores::Cluster;
use xtask::suite::tally::Tally;

const LIMIT: Duration = Duration::from_secs(25 * 60);

pub(super) fn run(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let program = setting.with_go(go_programs::cache)?.join("floods");
    go_programs::go(
        &setting.source("side-by-side"),
        &["build", "-o", &program.to_string_lossy(), "./floods"],
    )?;
    let start = |name| Cluster::start(&setting.store, &setting.folder.join(name), 3);
    let cell = start("cell")?;
    let neighbour = start("neighbour")?;
    let mut command = isolated(&program, &setting.folder);
    command.args([
        "-replica",
        cell.address(cell.leader()?),
        "-neighbour",
        neighbour.address(neighbour.leader()?),
    ]);
    let log = setting.folder.join("floods.log");
    let ended = programs::run(command, &log, LIMIT)?;
    tally.read("", &ended.text);
    ensure!(ended.succeeded, "see {}", log.display());
    cell.all_alive()
}
