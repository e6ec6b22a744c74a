//! Decides when a process uses huge pages: a replica by its memory limit and its data, and a waiting command never.
//!
//! A proxy does without them as well. Most of the buffers of an idle connection are untouched, and a huge page would make them resident.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::process::{Child, Command};
use std::sync::LazyLock;
use std::time::Duration;

use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};

/// Partly used huge pages cost up to 30 MiB. That is worth their speed only from this limit on, and only once data or load
/// take this much memory.
const HUGE_PAGES_FROM_LIMIT: u64 = 1 << 30;
const HUGE_PAGES_FROM_USE: u64 = 24 << 20;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Turns huge pages off; those in use stay. Returns `false` if the parent process had done so, or if it is impossible.
pub(crate) fn suspend_huge_pages() -> bool {
    static SUSPENDED: LazyLock<bool> = LazyLock::new(|| {
        transparent_huge_pages_are_disabled() == Ok(false) && disable_transparent_huge_pages(true).is_ok()
    });
    *SUSPENDED
}

/// Starts a process with the setting for huge pages that this one has inherited.
pub(crate) fn spawn_as_inherited(command: &mut Command) -> io::Result<Child> {
    let is_lifted = suspend_huge_pages() && disable_transparent_huge_pages(false).is_ok();
    let child = command.spawn();
    if is_lifted {
        let _ = disable_transparent_huge_pages(true);
    }
    child
}

/// Turns huge pages off until a replica with this memory limit has enough data for them.
pub(crate) fn defer_huge_pages(limit: u64) {
    if suspend_huge_pages() && limit >= HUGE_PAGES_FROM_LIMIT {
        tokio::spawn(resume_huge_pages());
    }
}

async fn resume_huge_pages() {
    let status = File::open("/proc/self/status").ok();
    while status.as_ref().and_then(anonymous_bytes).is_some_and(|bytes| bytes < HUGE_PAGES_FROM_USE) {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    if let Err(error) = disable_transparent_huge_pages(false) {
        tracing::warn!(%error, "cannot enable transparent huge pages");
    }
}

fn anonymous_bytes(status: &File) -> Option<u64> {
    let mut text = [0; 4_096];
    let length = status.read_at(&mut text, 0).ok()?;
    let (_, rest) = str::from_utf8(&text[..length]).ok()?.split_once("RssAnon:")?;
    Some(rest.split_whitespace().next()?.parse::<u64>().ok()? << 10)
}
