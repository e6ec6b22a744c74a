//! Sends the same random calls to etcd and to Bramah, with the program in `tests/conformance/side-by-side`.

use std::time::Duration;

use anyhow::{Result, ensure};
use xtask::go_programs;
use xtask::suite::programs::{self, isolated};
use xtask::suite::setting::Setting;
use xtask::suite::stores::{Cluster, Store};
use xtask::suite::tally::Tally;

const LIMIT: Duration = Duration::from_secs(30 * 60);

/// Only the answers of etcd count here, so it may take short cuts.
const HASTY: &str = "--unsafe-no-fsync --bcrypt-cost 4";

pub(super) fn run(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let etcd = setting.etcd()?;
    let program = setting.cache()?.join("side-by-side");
    go_programs::go(&setting.source("side-by-side"), &["build", "-o", &program.to_string_lossy(), "."])?;

    let (seeds, calls) = if setting.quick { (1, "5000") } else { (4, "15000") };
    // A second oracle shows where Bramah has copied a bug of the first.
    let older = Store::Etcd(setting.with_go(go_programs::older_etcds)?.join("etcd-3.5"));
    for seed in 1..=seeds + 1 {
        let is_older = seed > seeds;
        let folder = setting.folder.join(format!("seed-{seed}"));
        let theirs =
            Cluster::new(if is_older { &older } else { &etcd }, &folder.join("etcd"), 1, HASTY)?.started()?;
        let ours = Cluster::start(&setting.store, &folder.join("store"), 3)?;
        // Odd seeds ask the leader, even ones a follower.
        let asked = (ours.leader()? + (seed + 1) % 2) % 3;

        let mut command = isolated(&program, &folder);
        command.args(["-etcd", theirs.address(0), "-bramah", ours.address(asked)]);
        command.args(["-seed", &seed.to_string(), "-calls", calls]).args(is_older.then_some("-etcd-3.5"));
        let log = folder.join("calls.log");
        let ended = programs::run(command, &log, LIMIT)?;
        let failures = tally.failures.len();
        tally.read(&format!("seed {seed}: "), &ended.text);
        ensure!(ended.succeeded || tally.failures.len() > failures, "see {}", log.display());
        theirs.all_alive()?;
        ours.all_alive()?;
        // After a difference, Auth may still be switched on.
        if ended.succeeded {
            tally.check(&format!("seed {seed}: the replicas hold the same"), ours.same_history());
        }
    }
    Ok(())
}
