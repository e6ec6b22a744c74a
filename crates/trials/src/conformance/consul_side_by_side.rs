//! Sends the same random calls to Consul and to Bramah, with the program in `tests/conformance/consul-side-by-side`.

use std::time::Duration;

use anyhow::{Result, ensure};
use xtask::suite::consul::{self, Datacenter};
use xtask::suite::programs::{self, isolated};
use xtask::suite::setting::{Setting, on_path};
use xtask::suite::stores::Store;
use xtask::suite::tally::{Missing, Tally};

const LIMIT: Duration = Duration::from_secs(30 * 60);

pub(super) fn run(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let python = on_path("python3").ok_or_else(|| Missing("needs `python3` 3.11 or newer".to_owned()))?;
    let oracle = Store::Consul(consul::program(&setting.root)?);
    let theirs = Datacenter::start(&oracle, &setting.folder.join("oracle"), 1)?;
    // Like a lone server of Consul, a whole cell is one node.
    let size = if matches!(setting.store, Store::Consul(_)) { 1 } else { 3 };
    let ours = Datacenter::start(&setting.store, &setting.folder.join("store"), size)?;

    let rounds = if setting.quick { 20 } else { 150 };
    for (offset, role) in ["leader", "follower"].into_iter().enumerate() {
        let both = [&theirs.servers[0], &ours.servers[(ours.leader()? + offset) % size]];
        let mut command = isolated(&python, &setting.folder);
        command.arg("-B").arg(setting.source("consul-side-by-side"));
        command.args(both.map(|server| &server.http)).arg("--dns").args(both.map(|server| &server.dns));
        command.args([format!("--seed={}", 1 + offset * rounds), format!("--rounds={rounds}")]);
        let log = setting.folder.join(format!("{role}.log"));
        let ended = programs::run(command, &log, LIMIT)?;
        let failures = tally.failures.len();
        tally.read(&format!("{role}: "), &ended.text);
        ensure!(ended.succeeded || tally.failures.len() > failures, "see {}", log.display());
        ours.cluster.all_alive()?;
    }
    Ok(())
}
