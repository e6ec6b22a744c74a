//! Measures how long the disk takes for a sync, with the pattern of the log: pages are written one after the
//! other into a file that was filled with zeros, and each write is synced.

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::storage::disk::{Access, Disk, RealDisk};

/// Maximum number of syncs in one measurement.
pub const MAX_SYNCS: usize = 256;

/// The log writes whole pages, too.
const PAGE: &[u8] = &[0x5a; 4_096];

/// Measures up to `syncs` syncs, at most [`MAX_SYNCS`], of a file in this folder. At least one sync is
/// measured, and none begins after `limit`. The file is unlinked before anything is written, so it never
/// outlives the process. Pauses between syncs leave half of the disk's time to other users. Blocks.
///
/// # Errors
/// If the folder cannot be written to.
pub fn sync_times(folder: &Path, syncs: usize, limit: Duration) -> io::Result<Vec<Duration>> {
    let began = Instant::now();
    let path = folder.join(format!(".sync-times-{}", std::process::id()));
    let file = RealDisk.open(&path, Access::Create)?;
    RealDisk.remove(&path)?;
    let syncs = syncs.clamp(1, MAX_SYNCS);
    file.fill_with_zeros(0, (syncs * PAGE.len()) as u64)?;
    file.sync_data()?;
    let mut times = Vec::new();
    while times.len() < syncs && (times.is_empty() || began.elapsed() < limit) {
        let begin = Instant::now();
        file.write_all_at(PAGE, (times.len() * PAGE.len()) as u64)?;
        file.sync_data()?;
        let took = begin.elapsed();
        times.push(took);
        std::thread::sleep(took.min(limit.saturating_sub(began.elapsed())));
    }
    Ok(times)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_measures_as_often_as_asked_and_leaves_nothing() {
        let folder = tempfile::tempdir().expect("a folder");
        let measure =
            |syncs, limit| sync_times(folder.path(), syncs, limit).expect("a writable folder").len();
        assert_eq!(measure(5, Duration::from_secs(600)), 5);
        assert_eq!(measure(5, Duration::ZERO), 1, "the time is over");
        assert_eq!(measure(0, Duration::from_secs(600)), 1);
        assert_eq!(std::fs::read_dir(folder.path()).expect("it exists").count(), 0);
        assert!(sync_times(&folder.path().join("missing"), 1, Duration::ZERO).is_err());
    }
}
