//! CPU time of this process, and of servers on this machine.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use crate::platform::proc_folder;

/// CPU time of this process so far.
pub(crate) fn own() -> Duration {
    since_zero(ClockId::ProcessCPUTime)
}

/// The monotonic clock of the machine in microseconds, which is the same for all processes.
pub(crate) fn monotonic_us() -> u64 {
    since_zero(ClockId::Monotonic).as_micros() as u64
}

fn since_zero(clock: ClockId) -> Duration {
    let time = clock_gettime(clock);
    Duration::new(time.tv_sec.max(0) as u64, time.tv_nsec.clamp(0, 999_999_999) as u32)
}

/// Total CPU time of these processes so far.
pub(crate) fn of_processes(pids: &[u32]) -> Result<Duration, String> {
    pids.iter().map(|pid| of_process(*pid)).sum()
}

fn of_process(pid: u32) -> Result<Duration, String> {
    let folder = proc_folder().map_err(|error| error.to_string())?;
    let path = format!("{}/{pid}/stat", folder.display());
    let stat = std::fs::read_to_string(&path).map_err(|error| format!("cannot read {path}: {error}"))?;
    ticks(&stat)
        .map(|ticks| Duration::from_millis(ticks * 10))
        .ok_or_else(|| format!("{path} has an unknown format"))
}

/// User and system time in ticks, of which Linux always reports 100 per second (proc(5), USER_HZ).
fn ticks(stat: &str) -> Option<u64> {
    // The second field is the name of the program in parentheses, which may contain any characters.
    let after_name = &stat[stat.rfind(')')? + 1..];
    let mut fields = after_name.split_ascii_whitespace().skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some(user + system)
}

/// What one thread has used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct ThreadUse {
    cpu: Duration,
    wake_ups: u64,
}

/// What each thread of some processes has used so far, by its folder in `/proc`.
#[derive(Debug)]
pub(crate) struct Threads(BTreeMap<PathBuf, ThreadUse>);

/// What the threads of some processes used during a benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ThreadTotals {
    /// The CPU time of the busiest thread. It bounds the rate on a machine with any number of cores.
    pub(crate) busiest: Duration,
    /// How often a thread slept and was woken.
    pub(crate) wake_ups: u64,
}

impl Threads {
    /// `None` if there are no processes, or the kernel keeps no scheduler statistics.
    pub(crate) fn of(pids: &[u32]) -> Option<Threads> {
        let folder = proc_folder().ok()?;
        let folders =
            pids.iter().flat_map(|pid| std::fs::read_dir(folder.join(format!("{pid}/task")))).flatten();
        let threads = folders.flatten().filter_map(|entry| Some((entry.path(), of_thread(&entry.path())?)));
        Some(Threads(threads.collect())).filter(|threads| !threads.0.is_empty())
    }

    /// Threads that have ended meanwhile are not counted.
    pub(crate) fn since(&self, before: &Threads) -> ThreadTotals {
        let mut totals = ThreadTotals { busiest: Duration::ZERO, wake_ups: 0 };
        for (thread, now) in &self.0 {
            let before = before.0.get(thread).copied().unwrap_or_default();
            totals.busiest = totals.busiest.max(now.cpu.saturating_sub(before.cpu));
            totals.wake_ups += now.wake_ups.saturating_sub(before.wake_ups);
        }
        totals
    }
}

fn of_thread(folder: &Path) -> Option<ThreadUse> {
    let read = |name| std::fs::read_to_string(folder.join(name)).ok();
    let nanoseconds = read("schedstat")?.split(' ').next()?.parse().ok()?;
    let status = read("status")?;
    let sleeps = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"))?;
    Some(ThreadUse { cpu: Duration::from_nanos(nanoseconds), wake_ups: sleeps.trim().parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_name_cannot_confuse_the_fields() {
        let stat = "7 (a) 1 2 (b) S 1 7 7 0 -1 4194560 9 9 9 9 120 34 5 6 20 0 1 0 99";
        assert_eq!(ticks(stat), Some(154));
    }

    #[test]
    fn the_busiest_thread_is_the_one_that_used_most_meanwhile() {
        let threads = |all: &[(&str, u64, u64)]| {
            let each = all.iter().map(|&(name, seconds, wake_ups)| {
                (PathBuf::from(name), ThreadUse { cpu: Duration::from_secs(seconds), wake_ups })
            });
            Threads(each.collect())
        };
        let before = threads(&[("old", 100, 10), ("ended", 50, 10)]);
        let totals = threads(&[("old", 101, 13), ("new", 2, 4)]).since(&before);
        assert_eq!(totals, ThreadTotals { busiest: Duration::from_secs(2), wake_ups: 7 });
        assert!(Threads::of(&[u32::MAX]).is_none());
        let has_statistics = Path::new("/proc/self/schedstat").exists();
        assert_eq!(Threads::of(&[std::process::id()]).is_some(), has_statistics);
    }

    #[test]
    fn this_process_uses_time_and_a_missing_one_is_an_error() {
        let before = own();
        let mut sum = 0_u64;
        while own() == before {
            sum = std::hint::black_box(sum.wrapping_add(1));
        }
        assert!(of_processes(&[std::process::id()]).is_ok());
        assert!(of_processes(&[u32::MAX]).expect_err("no such process").contains("/proc/4294967295/stat"));
    }
}
