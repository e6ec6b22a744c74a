//! Replaces the clocks of the operating system: a library that reads them directly, and not through tokio,
//! must see simulated time, too. Otherwise the result would depend on the speed of this machine.
//!
//! The standard library reads the time with `clock_gettime` of the C library, and the linker uses the
//! definition in this program instead. Only the thread of the storm is simulated; the others measure real
//! time.

#![allow(unsafe_code, reason = "there is no other way to define a function of the C library")]

use std::cell::Cell;

use bramah_sim::engine;
use libc::{
    CLOCK_BOOTTIME, CLOCK_MONOTONIC, CLOCK_MONOTONIC_COARSE, CLOCK_MONOTONIC_RAW, CLOCK_REALTIME,
    CLOCK_REALTIME_COARSE, c_int, c_long, clockid_t, time_t, timespec,
};

const NS_PER_S: u64 = 1_000_000_000;

thread_local! {
    static SIMULATED: Cell<bool> = const { Cell::new(false) };
}

/// From now on, this thread sees the clocks of the simulated machine that is running.
pub(crate) fn begin() {
    SIMULATED.set(true);
}

fn simulated(clock: clockid_t) -> Option<u64> {
    match clock {
        _ if !SIMULATED.get() => None,
        CLOCK_REALTIME | CLOCK_REALTIME_COARSE => Some(engine::system_clocks().wall_ns),
        CLOCK_MONOTONIC | CLOCK_MONOTONIC_COARSE | CLOCK_MONOTONIC_RAW | CLOCK_BOOTTIME => {
            Some(engine::system_clocks().monotonic_ns)
        }
        _ => None,
    }
}

/// Like clock_gettime(2), in the time of the calling thread.
///
/// # Safety
/// As for clock_gettime(2), `to` must be writable.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: clockid_t, to: *mut timespec) -> c_int {
    let Some(ns) = simulated(clock) else {
        // SAFETY: the arguments of the caller are passed to the system call for which they were meant.
        return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, to) } as c_int;
    };
    let now = timespec { tv_sec: (ns / NS_PER_S) as time_t, tv_nsec: (ns % NS_PER_S) as c_long };
    // SAFETY: the caller guarantees that it is writable.
    unsafe { to.write(now) };
    0
}

#[cfg(test)]
mod tests {
    use std::thread;
    use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

    use bramah_sim::engine::{Engine, Pace};

    use super::*;

    /// The standard library's clocks and tokio's agree within a process, whatever its machine does to time.
    #[test]
    fn the_standard_library_lives_in_simulated_time() {
        let storm = thread::spawn(|| {
            begin();
            let mut engine = Engine::new(1, 5);
            let host = engine.add_host("one");
            engine.set_pace(host, Pace::Rate(2.0));
            engine.move_wall_clock(host, -3_600_000);
            let (tell, told) = std::sync::mpsc::channel();
            engine.start(host, async move {
                let (system, tokio) = (Instant::now(), tokio::time::Instant::now());
                assert_eq!(tokio.into_std(), system);
                tokio::time::sleep(Duration::from_secs(3_000)).await;
                assert_eq!(system.elapsed(), tokio.elapsed());
                let wall = SystemTime::now().duration_since(UNIX_EPOCH).expect("it is after 1970");
                let _ = tell.send((system.elapsed(), wall.as_secs()));
            });
            engine.run_until(1_600_000);
            told.recv().expect("3000 s at twice the speed are over")
        });
        let (passed, wall) = storm.join().expect("no panic");
        assert_eq!(passed, Duration::from_secs(3_000));
        assert_eq!(wall, 1_800_000_000 - 3_600 + 3_000);
    }

    /// How long something really takes is measured by other threads.
    #[test]
    fn other_threads_keep_the_real_clock() {
        let real = || SystemTime::now().duration_since(UNIX_EPOCH).expect("it is after 1970");
        // Not on this thread, on which the test harness measures how long the test takes.
        let storm = thread::spawn(move || {
            begin();
            (real(), thread::spawn(real).join().expect("no panic"))
        });
        let (here, there) = storm.join().expect("no panic");
        assert_eq!(here.as_secs(), 1_800_000_000);
        assert_ne!(there.as_secs(), here.as_secs());
    }
}
