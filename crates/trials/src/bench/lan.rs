//! Makes loopback and the local disk as slow as a usual network and a network disk, in the same way for both systems.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use xtask::processes;
use xtask::relay::Relay;

const ROUND_TRIP: Duration = Duration::from_millis(1);
const SYNC: Duration = Duration::from_millis(2);

pub(super) struct Lan {
    relay: Relay,
    slow_syncs: PathBuf,
}

impl Lan {
    /// Compiles the program that delays syncs, in `folder`.
    pub(super) fn new(folder: &Path) -> Result<Self> {
        let source = folder.join("slow_syncs.c");
        let slow_syncs = folder.join("slow_syncs");
        fs::write(&source, include_str!("slow_syncs.c"))?;
        let mut compiler = Command::new("cc");
        compiler.args(["-O2", "-pthread", "-o"]).arg(&slow_syncs).arg(source);
        processes::output(compiler, &folder.join("cc.log"), Duration::from_secs(60))
            .context("cannot compile the program that delays syncs")?;
        Ok(Lan { relay: Relay::with_delay(ROUND_TRIP / 2), slow_syncs })
    }

    /// Returns a new address that leads to this one over the network.
    pub(super) fn forward_to(&mut self, address: &str) -> Result<String> {
        self.relay.forward_to(address)
    }

    pub(super) fn with_slow_syncs(&self, server: &Command) -> Command {
        let mut command = Command::new(&self.slow_syncs);
        command.arg(SYNC.as_micros().to_string()).arg(server.get_program()).args(server.get_args());
        command
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn each_sync_is_delayed() {
        let folder = std::env::temp_dir().join(format!("xtask-lan-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        let lan = Lan::new(&folder).unwrap();
        let (mut sync, began) = (Command::new("sync"), Instant::now());
        let status = lan.with_slow_syncs(sync.args(vec![&lan.slow_syncs; 100])).status().unwrap();
        let took = began.elapsed();
        fs::remove_dir_all(&folder).unwrap();
        assert!(status.success() && took >= SYNC * 100, "{status} after {took:?}");
    }
}
