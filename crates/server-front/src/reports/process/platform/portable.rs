//! POSIX tells a process its CPU time, but nothing about its memory.

use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::time::{ClockId, clock_gettime};

/// macOS may refuse a higher soft limit of open files, although its hard limit is infinite (setrlimit(2)).
const OPEN_MAX: u64 = 10_240;

/// CPU time of all threads of this process so far.
pub(crate) fn cpu_time() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap_or_default()
}

/// The memory in use is reported as zero, as on Linux without `/proc`.
pub(crate) fn resident_bytes() -> u64 {
    0
}

/// A process of macOS starts with a limit of 256 open files, which leaves a replica only 16 connections.
pub fn raise_low_default_of_open_files() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let possible = maximum.map_or(OPEN_MAX, |maximum| maximum.min(OPEN_MAX));
    if current.is_some_and(|current| current < possible) {
        // A replica warns of a limit that is still too low.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: Some(possible), maximum });
    }
}

/// The memory of the machine is unknown.
pub fn machine_memory() -> Option<u64> {
    None
}

/// No memory limit is known for any process.
pub fn memory_limit_of(_process: Option<u32>) -> Option<u64> {
    None
}

pub(crate) fn own_memory_limit() -> Option<u64> {
    None
}
