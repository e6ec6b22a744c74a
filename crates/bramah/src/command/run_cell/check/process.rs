//! The process that uses the data folder, and its limits: open files and memory.

use std::fs::read_to_string;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::process::{Resource, getrlimit};

use super::finding::Finding;
use crate::numbers::bytes;
use crate::platform::proc_folder;
use crate::settings::Settings;

/// File descriptors for everything but clients: files, the other replicas, DNS.
const OTHER_DESCRIPTORS: u64 = 256;

/// What a replica uses at most apart from its data (docs/sizing.md).
const MEMORY_WITHOUT_DATA: u64 = 1 << 30;

/// The limits of a process; `None`: unlimited or unknown.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Limits {
    open_files: Option<u64>,
    memory_bytes: Option<u64>,
}

/// The process that uses the data folder now. Reads what the kernel lists, because trying the lock could keep
/// a replica from starting.
pub(super) fn user_of(folder: &Path) -> Option<u32> {
    let lock = std::fs::metadata(folder.join("lock")).ok()?;
    holder(&read_to_string(proc_folder().ok()?.join("locks")).ok()?, lock.ino())
}

/// The holder of a lock by flock(2) in the text of `/proc/locks` (proc(5)).
fn holder(locks: &str, inode: u64) -> Option<u32> {
    locks.lines().find_map(|line| {
        let fields: Vec<&str> = line.split_ascii_whitespace().collect();
        let [_, "FLOCK", _, _, process, file, ..] = fields.as_slice() else { return None };
        let is_it = file.rsplit(':').next()?.parse::<u64>().ok()? == inode;
        process.parse::<u32>().ok().filter(|process| is_it && *process > 0)
    })
}

/// The limits of a process, or of this one.
pub(super) fn limits(process: Option<u32>) -> Limits {
    let Ok(folder) = proc_folder() else {
        return Limits { open_files: getrlimit(Resource::Nofile).current, memory_bytes: None };
    };
    let name = process.map_or_else(|| "self".to_owned(), |process| process.to_string());
    let limits = read_to_string(folder.join(name).join("limits")).unwrap_or_default();
    let memory =
        [bramah_server::internal::memory_limit_of(process), soft_limit(&limits, "Max address space")];
    Limits {
        open_files: soft_limit(&limits, "Max open files"),
        memory_bytes: memory.into_iter().flatten().min(),
    }
}

/// A soft limit in the text of `/proc/…/limits`.
fn soft_limit(limits: &str, name: &str) -> Option<u64> {
    let values = limits.lines().find_map(|line| line.strip_prefix(name))?;
    values.split_ascii_whitespace().next()?.parse().ok()
}

impl Limits {
    /// `runs`: these are the limits of the running replica.
    pub(super) fn findings(&self, settings: &Settings, runs: bool, snapshot_bytes: u64) -> Vec<Finding> {
        vec![self.descriptors(settings.max_connections, runs), self.memory(snapshot_bytes)]
    }

    fn descriptors(&self, max_connections: u64, runs: bool) -> Finding {
        let check = "open files";
        let Some(limit) = self.open_files else { return Finding::pass(check, "not limited") };
        let whose = if runs { "the replica" } else { "a process started from here" };
        let needed = max_connections.saturating_add(OTHER_DESCRIPTORS);
        let found = format!("{whose} can open {limit}, and `max_connections` is {max_connections}");
        let advice =
            format!("allow at least {needed}: LimitNOFILE in the systemd unit, or `ulimit -n {needed}`");
        match limit {
            0..=OTHER_DESCRIPTORS => Finding::fail(check, found, advice),
            _ if limit < needed => Finding::warn(check, found, advice),
            _ => Finding::pass(check, found),
        }
    }

    fn memory(&self, snapshot_bytes: u64) -> Finding {
        let check = "memory";
        let Some(limit) = self.memory_bytes else {
            return Finding::warn(
                check,
                "its size could not be determined",
                "compare it with the size of the data",
            );
        };
        // A replica warns when its data takes half of its memory.
        let needed = snapshot_bytes.saturating_mul(2).saturating_add(MEMORY_WITHOUT_DATA);
        let found = format!("{} for the replica, and the data takes {}", bytes(limit), bytes(snapshot_bytes));
        let advice = format!("under full load the replica may need {}: allow it that much", bytes(needed));
        if limit <= snapshot_bytes {
            Finding::fail(check, found, advice)
        } else if limit < needed {
            Finding::warn(check, found, advice)
        } else {
            Finding::pass(check, found)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Verdict::{Fail, Pass, Warn};
    use super::*;

    #[test]
    fn the_kernel_tells_who_has_a_lock() {
        let locks = "1: POSIX  ADVISORY  WRITE 11 08:01:77 0 EOF\n\
                     2: FLOCK  ADVISORY  WRITE 12 08:01:78 0 EOF\n\
                     2: -> FLOCK  ADVISORY  WRITE 13 08:01:77 0 EOF\n\
                     3: FLOCK  ADVISORY  WRITE 14 08:01:77 0 EOF\n";
        assert_eq!([77, 78, 79].map(|inode| holder(locks, inode)), [Some(14), Some(12), None]);
        let folder = tempfile::tempdir().expect("a folder");
        assert_eq!(user_of(folder.path()), None);
    }

    #[test]
    fn limits_are_read_as_the_kernel_writes_them() {
        let limits = "Limit                     Soft Limit           Hard Limit           Units     \n\
                      Max open files            1024                 524288               files     \n\
                      Max address space         unlimited            unlimited            bytes     \n";
        assert_eq!(soft_limit(limits, "Max open files"), Some(1_024));
        assert_eq!(soft_limit(limits, "Max address space"), None);
    }

    #[test]
    fn limits_are_compared_with_what_a_replica_needs() {
        let files = |limit| Limits { open_files: limit, memory_bytes: None }.descriptors(4_096, true).verdict;
        let limits = [Some(256), Some(1_024), Some(4_352), None];
        assert_eq!(limits.map(files), [Fail, Warn, Pass, Pass]);
        let memory = |limit: u64, data: u64| {
            Limits { open_files: None, memory_bytes: Some(limit << 20) }.memory(data << 20).verdict
        };
        assert_eq!([memory(1_024, 0), memory(1_023, 0), memory(2_048, 4_096)], [Pass, Warn, Fail]);
    }
}
