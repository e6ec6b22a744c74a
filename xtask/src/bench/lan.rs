//! Makes loopback and the local disk as slow as a usual network and a network disk, in the same way for both systems.

use std::process::Command;
use std::time::Duration;

use anyhow::Result;

use super::debian;
use crate::relay::Relay;

const ROUND_TRIP: Duration = Duration::from_millis(1);
const SYNC: Duration = Duration::from_millis(2);

const STRACE: &str = "/usr/bin/strace";

/// A relay that adds the round trip. Also installs what [`with_slow_syncs`] needs.
pub(super) fn relay() -> Result<Relay> {
    debian::install(&[("strace", STRACE)])?;
    Ok(Relay::with_delay(ROUND_TRIP / 2))
}

/// A preloaded library cannot do this, because Go makes its system calls itself. The server keeps the id of the started process.
pub(super) fn with_slow_syncs(server: &Command) -> Command {
    let mut command = Command::new(STRACE);
    command
        .args(["--daemonize", "--follow-forks", "--seccomp-bpf", "--quiet=all", "--output=/dev/null"])
        .args(["--trace=fsync,fdatasync", "--signal=none"])
        .arg(format!("--inject=fsync,fdatasync:delay_exit={}", SYNC.as_micros()))
        .arg(server.get_program())
        .args(server.get_args());
    command
}
