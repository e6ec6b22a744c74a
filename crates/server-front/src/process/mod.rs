//! The process that a replica runs in: the resources that it uses, as reported by Linux, and its panics.

pub mod memory_limit;
pub mod panics;

use std::collections::BTreeMap;
use std::fs::File;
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

/// mimalloc returns free memory to the kernel only while it frees more, which an idle process does not do.
pub(crate) fn prompt_allocator() {
    drop(std::hint::black_box(Vec::<u8>::with_capacity(1 << 20)));
}

/// A field of `status` or `meminfo` in `/proc`, which count in kibibytes.
fn bytes_in(text: &str, field: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(field))?;
    Some(value.split_ascii_whitespace().next()?.parse::<u64>().ok()?.saturating_mul(1_024))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_process_has_used_memory() {
        assert!(super::resident_bytes() > 100_000, "a Rust process takes more than this");
        assert_eq!(super::bytes_in("VmHWM:\t  900 kB\nVmRSS:\t  640 kB\n", "VmRSS:"), Some(640 << 10));
    }

    #[test]
    fn a_file_is_opened_once_and_read_each_time() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_owned();
        assert_eq!(super::reread(&path).unwrap(), "");
        std::fs::write(&path, "later").unwrap();
        drop(file);
        assert_eq!(super::reread(&path).unwrap(), "later");
    }

    #[test]
    fn cpu_time_grows_with_work() {
        let before = super::cpu_time();
        let mut sum = 0_u64;
        while super::cpu_time() <= before {
            sum = (0..1_000_000_u64).fold(sum, |sum, i| sum.wrapping_mul(31).wrapping_add(i));
        }
        assert!(super::cpu_time() > before, "{sum}");
    }
}
