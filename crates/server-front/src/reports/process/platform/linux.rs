//! What `/proc` and the control groups say about a process.

use std::collections::BTreeMap;
use std::fs::{File, read_to_string};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use parking_lot::Mutex;

/// Clock ticks per second in `/proc`, a fixed part of Linux's interface to programs (`USER_HZ`).
const TICKS_A_SECOND: u64 = 100;

/// CPU time of all threads of this process so far; zero without `/proc`. rustix's clocks and page size crash under valgrind.
pub(crate) fn cpu_time() -> Duration {
    let ticks = reread(Path::new("/proc/self/stat")).and_then(|stat| {
        // The name is in parentheses and may contain spaces, so the fields are counted from its end (proc(5):
        // 14 and 15).
        let mut fields = stat.rsplit_once(')')?.1.split_ascii_whitespace().skip(11);
        Some(fields.next()?.parse::<u64>().ok()? + fields.next()?.parse::<u64>().ok()?)
    });
    Duration::from_millis(ticks.unwrap_or(0) * 1_000 / TICKS_A_SECOND)
}

/// Memory that the process uses; zero without `/proc`. `statm` would count pages, whose size differs among arm64 kernels.
pub(crate) fn resident_bytes() -> u64 {
    reread(Path::new("/proc/self/status")).and_then(|status| bytes_in(&status, "VmRSS:")).unwrap_or(0)
}

/// The beginning of one of the kernel's files about this process. The file stays open, so that this is one system call.
fn reread(path: &Path) -> Option<String> {
    static OPEN: Mutex<BTreeMap<PathBuf, File>> = Mutex::new(BTreeMap::new());
    let known = OPEN.lock().remove_entry(path);
    let (path, file) = known.or_else(|| Some((path.to_owned(), File::open(path).ok()?)))?;
    let mut text = [0; 32 << 10];
    let length = file.read_at(&mut text, 0).ok()?;
    OPEN.lock().insert(path, file);
    Some(str::from_utf8(&text[..length]).ok()?.to_owned())
}

/// A field of `status` or `meminfo` in `/proc`, which count in kibibytes.
fn bytes_in(text: &str, field: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(field))?;
    Some(value.split_ascii_whitespace().next()?.parse::<u64>().ok()?.saturating_mul(1_024))
}

/// The usual limit of 1,024 open files is enough for a development cell.
pub fn raise_low_default_of_open_files() {}

/// The memory of the machine.
pub fn machine_memory() -> Option<u64> {
    bytes_in(&read_to_string("/proc/meminfo").ok()?, "MemTotal:")
}

/// The smallest of the machine's memory and the limits of the control groups of a process, or of this one.
pub fn memory_limit_of(process: Option<u32>) -> Option<u64> {
    let folder = process.map_or_else(|| "/proc/self".to_owned(), |process| format!("/proc/{process}"));
    find(&folder, |path| read_to_string(path).ok())
}

/// The memory limit of this process, for a caller that asks often.
pub(crate) fn own_memory_limit() -> Option<u64> {
    find("/proc/self", reread)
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

    #[test]
    fn a_process_has_used_memory() {
        assert!(resident_bytes() > 100_000, "a Rust process takes more than this");
        assert_eq!(bytes_in("VmHWM:\t  900 kB\nVmRSS:\t  640 kB\n", "VmRSS:"), Some(640 << 10));
    }

    #[test]
    fn a_file_is_opened_once_and_read_each_time() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_owned();
        assert_eq!(reread(&path).unwrap(), "");
        std::fs::write(&path, "later").unwrap();
        drop(file);
        assert_eq!(reread(&path).unwrap(), "later");
    }

    #[test]
    fn cpu_time_grows_with_work() {
        let before = cpu_time();
        let mut sum = 0_u64;
        while cpu_time() <= before {
            sum = (0..1_000_000_u64).fold(sum, |sum, i| sum.wrapping_mul(31).wrapping_add(i));
        }
        assert!(cpu_time() > before, "{sum}");
    }
}
