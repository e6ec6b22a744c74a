//! The data folder, its file system, the free space, and how long the disk takes for a sync.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bramah_server::probe;

use super::finding::{Finding, time};
use crate::numbers::bytes;
use crate::settings::Settings;

/// How often and how long to measure: long enough for a pause of the disk to show.
const SYNCS: usize = 200;
const SYNC_LIMIT: Duration = Duration::from_secs(2);

/// A disk should sync within the first time, and must sync within the second one (docs/sizing.md).
const GOOD_SYNC: Duration = Duration::from_millis(10);
const WORST_SYNC: Duration = Duration::from_millis(500);

/// The space that a replica needs apart from its snapshots.
const SPACE_WITHOUT_SNAPSHOTS: u64 = 1 << 30;

/// What was measured.
pub(super) struct DiskFacts {
    folder: Finding,
    /// The number by which the kernel knows the type of the file system.
    file_system: io::Result<u64>,
    free_bytes: io::Result<u64>,
    /// How much of the disk the replica uses already.
    used_bytes: u64,
    /// The size of the largest snapshot in the folder.
    pub(super) snapshot_bytes: u64,
    syncs: io::Result<Vec<Duration>>,
}

/// Measures the disk of the data folder. Blocks.
pub(super) fn measure(settings: &Settings) -> DiskFacts {
    let existing = nearest_folder(&settings.data);
    let statistics = rustix::fs::statvfs(&existing).map_err(io::Error::from);
    let snapshots = sizes(&settings.data.join("snapshots"));
    DiskFacts {
        folder: folder(settings),
        file_system: crate::platform::file_system_type(&existing),
        free_bytes: statistics.map(|found| found.f_bavail.saturating_mul(found.f_frsize)),
        used_bytes: sizes(&settings.data.join("log")).iter().chain(&snapshots).sum(),
        snapshot_bytes: snapshots.into_iter().max().unwrap_or(0),
        syncs: probe::sync_times(&existing, SYNCS, SYNC_LIMIT),
    }
}

/// The folder itself, or the one above it in which it will be created.
fn nearest_folder(path: &Path) -> PathBuf {
    path.ancestors().find(|above| above.is_dir()).map_or_else(|| PathBuf::from("."), Path::to_path_buf)
}

/// The sizes of the files in a folder; none if it cannot be read.
fn sizes(folder: &Path) -> Vec<u64> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.metadata().ok()).map(|found| found.len()).collect()
}

impl DiskFacts {
    /// `snapshot_bytes` is the size of a snapshot of the cell.
    pub(super) fn findings(&self, settings: &Settings, snapshot_bytes: u64) -> Vec<Finding> {
        let unknown = |check, error: &io::Error| {
            let advice = match error.kind() {
                io::ErrorKind::StorageFull => "free some space",
                io::ErrorKind::Unsupported => "",
                _ => "run the check as the user that runs the replica",
            };
            Finding::warn(check, format!("could not be determined: {error}"), advice)
        };
        vec![
            self.folder.clone(),
            match &self.file_system {
                Ok(kind) => file_system(*kind),
                Err(error) => unknown("file system", error),
            },
            match &self.free_bytes {
                Ok(free) => space(*free, self.used_bytes, snapshot_bytes, settings.log_segment_bytes),
                Err(error) => unknown("disk space", error),
            },
            match &self.syncs {
                Ok(times) => syncs(times, settings.slow_disk),
                Err(error) => unknown("disk sync", error),
            },
        ]
    }
}

fn folder(settings: &Settings) -> Finding {
    let check = "data folder";
    let path = settings.data.display();
    match probe::inspect_folder(&settings.data, &settings.cell, settings.replica) {
        Err(error) => Finding::fail(check, error.to_string(), ""),
        Ok(Some(_)) if settings.replace => Finding::warn(
            check,
            format!("{path} belongs to this replica, but `replace` is set"),
            "remove `replace` from the settings once the replica is repaired",
        ),
        Ok(Some(_)) => Finding::pass(check, format!("{path} belongs to this replica")),
        Ok(None) => {
            let begins = match (settings.replace, !settings.join.is_empty(), settings.bootstrap) {
                _ if settings.restore.is_some() => "the members restore a backup",
                (true, ..) => "the other replicas repair this one",
                (_, true, _) => "the replica joins its cell",
                (.., true) => "the replica starts a new cell",
                _ => {
                    return Finding::fail(
                        check,
                        format!("{path} is empty, and the settings do not say how to initialise it"),
                        "set `bootstrap` for a new cell, `join` for a new replica, or `replace` for one that lost its folder",
                    );
                }
            };
            Finding::pass(check, format!("{path} is empty: {begins}"))
        }
    }
}

/// The numbers are in `linux/magic.h`, and those of file systems from elsewhere in their sources.
fn file_system(kind: u64) -> Finding {
    let check = "file system";
    let local = |name: &str| Finding::pass(check, name);
    let remote = |name: &str| {
        let found = format!("{name} may lose synced data when a machine fails");
        Finding::warn(check, found, "put the data folder on a local disk, or on a block device")
    };
    let lost = |name: &str, when: &str| {
        Finding::fail(check, format!("{name} loses the data {when}"), "put the data folder on a disk")
    };
    match kind {
        0xef53 => local("ext4"),
        0x5846_5342 => local("XFS"),
        0x9123_683e => local("Btrfs"),
        0x2fc1_2fc1 => local("ZFS"),
        0xf2f5_2010 => local("F2FS"),
        0xca45_1a4e => local("bcachefs"),
        0x0102_1994 => lost("tmpfs", "when the machine restarts"),
        0x8584_58f6 => lost("ramfs", "when the machine restarts"),
        0x794c_7630 => Finding::warn(
            check,
            "the data folder is inside a container, and is lost with it",
            "mount a volume there",
        ),
        0x6969 => remote("NFS"),
        0x517b | 0xff53_4d42 | 0xfe53_4d42 => remote("SMB"),
        0x00c3_6400 => remote("CephFS"),
        0x0102_1997 => remote("9P"),
        0x6573_5546 => remote("a FUSE file system"),
        other => Finding::pass(check, format!("of an unknown type, {other:#x}")),
    }
}

fn space(free: u64, used: u64, snapshot_bytes: u64, segment_bytes: u64) -> Finding {
    let check = "disk space";
    // The next segment of the log and the next snapshot.
    let least = segment_bytes.saturating_add(snapshot_bytes);
    let enough = snapshot_bytes.saturating_mul(4).saturating_add(SPACE_WITHOUT_SNAPSHOTS);
    let found = format!("{} free, {} used by this replica", bytes(free), bytes(used));
    let advice =
        format!("free some space: the replica needs {} in total to have enough headroom", bytes(enough));
    if free < least {
        Finding::fail(check, found, advice)
    } else if free.saturating_add(used) < enough {
        Finding::warn(check, found, advice)
    } else {
        Finding::pass(check, found)
    }
}

fn syncs(times: &[Duration], slow_disk: Duration) -> Finding {
    let check = "disk sync";
    let mut sorted = times.to_vec();
    sorted.sort_unstable();
    let Some(longest) = sorted.last().copied() else {
        return Finding::warn(check, "nothing was measured", "try again");
    };
    let within = |hundredths: usize| sorted[(sorted.len() * hundredths).div_ceil(100).max(1) - 1];
    let found = format!(
        "{} syncs: median {}, p90 {}, p99 {}, max {}",
        sorted.len(),
        time(within(50)),
        time(within(90)),
        time(within(99)),
        time(longest),
    );
    let slow = "every write waits for the disk: use a local SSD, or take other load off the disk";
    match within(50) {
        usual if usual > WORST_SYNC => Finding::fail(check, found, slow),
        usual if usual > GOOD_SYNC => Finding::warn(check, found, slow),
        _ if !slow_disk.is_zero() && longest >= slow_disk => {
            let advice = "a leader with such a slow disk transfers leadership (`slow_disk`): find out what else uses the disk";
            Finding::warn(check, found, advice)
        }
        _ if within(99) > GOOD_SYNC * 5 => {
            Finding::warn(check, found, "some writes are slow: find out what else uses the disk")
        }
        _ => Finding::pass(check, found),
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Verdict::{Fail, Pass, Warn};
    use super::*;

    #[test]
    fn a_disk_is_judged_by_what_writes_wait_for() {
        let judged = |usual: u64, longest: u64| {
            let mut times = vec![Duration::from_millis(usual); 199];
            times.push(Duration::from_millis(longest));
            syncs(&times, Duration::from_secs(1)).verdict
        };
        assert_eq!([judged(1, 1), judged(1, 900), judged(1, 1_000)], [Pass, Pass, Warn]);
        assert_eq!([judged(11, 11), judged(501, 501)], [Warn, Fail]);
        let some_are_slow = [vec![Duration::from_millis(1); 95], vec![Duration::from_millis(60); 5]].concat();
        assert_eq!(syncs(&some_are_slow, Duration::ZERO).verdict, Warn);
        assert!(syncs(&some_are_slow, Duration::ZERO).found.starts_with("100 syncs: median 1.00 ms"));
        assert_eq!(syncs(&[], Duration::ZERO).verdict, Warn);
    }

    #[test]
    fn there_must_be_space_for_the_next_files() {
        let judged = |free_mib: u64, used_mib: u64, snapshot_mib: u64| {
            space(free_mib << 20, used_mib << 20, snapshot_mib << 20, 64 << 20).verdict
        };
        assert_eq!([judged(63, 0, 0), judged(100, 0, 40)], [Fail, Fail]);
        assert_eq!([judged(1_000, 0, 0), judged(1_000, 24, 0), judged(1_000, 100, 100)], [Warn, Pass, Warn]);
    }

    #[test]
    fn memory_is_no_disk() {
        let kinds = [0xef53, 0x0102_1994, 0x6969, 0x794c_7630, 0x1234];
        assert_eq!(kinds.map(|kind| file_system(kind).verdict), [Pass, Fail, Warn, Warn, Pass]);
    }

    #[test]
    fn a_missing_folder_is_measured_where_it_will_be() {
        let folder = tempfile::tempdir().expect("a folder");
        assert_eq!(nearest_folder(&folder.path().join("a/b")), folder.path());
        assert_eq!(nearest_folder(Path::new("no such folder")), Path::new("."));
    }
}
