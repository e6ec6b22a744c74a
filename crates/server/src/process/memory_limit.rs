//! Finds out how much memory a process may use.

use std::fs::read_to_string;
use std::path::{Path, PathBuf};

use super::bytes_in;

/// The smallest of the machine's memory and the limits of the control groups of a process. `folder` is the process's
/// folder in `/proc`.
pub fn memory_limit_of(folder: &str) -> Option<u64> {
    find(folder, |path| read_to_string(path).ok())
}

fn find(folder: &str, read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let machine = read(Path::new("/proc/meminfo")).and_then(|meminfo| bytes_in(&meminfo, "MemTotal:"));
    let groups = read(&Path::new(folder).join("cgroup")).unwrap_or_default();
    let files = groups.lines().filter_map(limit_files).flatten();
    files.filter_map(|file| read(&file)?.trim().parse().ok()).chain(machine).min()
}

/// The files with the memory limits of a group and of those above it, in either version of cgroups(7).
fn limit_files(line: &str) -> Option<impl Iterator<Item = PathBuf>> {
    let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
    let (root, name) = match controllers {
        "" => ("/sys/fs/cgroup", "memory.max"),
        "memory" => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
        _ => return None,
    };
    Some(Path::new(group).ancestors().map(move |group| Path::new(root).join(group).join(name)))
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
}
