//! Finds out how much memory a process may use.

use std::fs::read_to_string;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bramah_cell::internal::{Gauge, MemoryUse};
use parking_lot::Mutex;

use super::{bytes_in, prompt_allocator, reread, resident_bytes};

/// How often the limits are read again.
const READ_EVERY: Duration = Duration::from_secs(2);

/// The smallest of the machine's memory and the limits of the control groups of a process. `folder` is the process's
/// folder in `/proc`.
pub fn memory_limit_of(folder: &str) -> Option<u64> {
    find(folder, |path| read_to_string(path).ok())
}

/// The memory of the machine.
pub fn machine_memory() -> Option<u64> {
    bytes_in(&read_to_string("/proc/meminfo").ok()?, "MemTotal:")
}

/// Measures this process, which a setting allows this much. The kernel's limits may change while it runs.
pub fn gauge(setting: u64) -> Gauge {
    let known: Mutex<Option<(Instant, u64)>> = Mutex::default();
    Arc::new(move || {
        let mut known = known.lock();
        known.take_if(|(read, _)| read.elapsed() >= READ_EVERY);
        let read = || (Instant::now(), find("/proc/self", reread).unwrap_or(u64::MAX));
        let (_, hard_limit) = *known.get_or_insert_with(read);
        let memory = MemoryUse { limit: setting.min(hard_limit), hard_limit, resident: resident_bytes() };
        if memory.is_tight() {
            prompt_allocator();
        }
        memory
    })
}

fn find(folder: &str, read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let machine = read(Path::new("/proc/meminfo")).and_then(|meminfo| bytes_in(&meminfo, "MemTotal:"));
    let groups = read(&Path::new(folder).join("cgroup")).unwrap_or_default();
    let limit = |text: String| {
        // Only this field of `memory.stat` shows a limit on a group that the container cannot see.
        let inherited = text.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit "));
        inherited.unwrap_or(&text).trim().parse().ok()
    };
    let files = groups.lines().filter_map(limit_files).flatten();
    files.filter_map(|file| limit(read(&file)?)).chain(machine).min()
}

/// The files with the memory limits of a group and of those above it, in either version of cgroups(7).
fn limit_files(line: &str) -> Option<impl Iterator<Item = PathBuf>> {
    let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
    let (root, names) = match controllers {
        "" => ("/sys/fs/cgroup", ["memory.max", "memory.high"]),
        _ if controllers.split(',').any(|it| it == "memory") => {
            ("/sys/fs/cgroup/memory", ["memory.limit_in_bytes", "memory.stat"])
        }
        _ => return None,
    };
    Some(
        Path::new(group)
            .ancestors()
            .flat_map(move |group| names.map(|name| Path::new(root).join(group).join(name))),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smallest_limit_counts() {
        let limit = |groups: &str| {
            let files = [
                ("/proc/meminfo", "MemTotal:       16 kB\nMemFree: 1 kB\n"),
                ("/proc/7/cgroup", groups),
                ("/sys/fs/cgroup/pod/container/memory.max", "max\n"),
                ("/sys/fs/cgroup/pod/memory.max", "2000\n"),
                ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "1000\n"),
            ];
            find("/proc/7", |path| {
                files.iter().find(|(name, _)| path == *name).map(|(_, text)| (*text).to_owned())
            })
        };
        let groups = ["1:name=systemd:/pod\n", "0::/pod/container\n", "4:memory:/docker/1\n0::/\n"];
        assert_eq!(groups.map(limit), [16_384, 2_000, 1_000].map(Some));
    }

    #[test]
    fn a_soft_limit_and_that_of_a_hidden_parent_count() {
        for (groups, file, text) in [
            ("0::/a\n", "/sys/fs/cgroup/a/memory.high", "600\n"),
            (
                "4:memory:/hidden\n",
                "/sys/fs/cgroup/memory/memory.stat",
                "rss 1\nhierarchical_memory_limit 600\n",
            ),
        ] {
            let files =
                [("/proc/self/cgroup", groups), (file, text), ("/sys/fs/cgroup/a/memory.max", "2000\n")];
            let read =
                |path: &Path| files.iter().find(|it| path == Path::new(it.0)).map(|it| it.1.to_owned());
            assert_eq!(find("/proc/self", read), Some(600), "{file}");
        }
    }
}
