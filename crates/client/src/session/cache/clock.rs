//! The clock by which the lease of a cache ends. It must count the time for which the machine was suspended, which the
//! clock of the runtime does not.

use std::sync::Arc;
use std::time::Duration;

/// Returns the time since some fixed moment.
pub(crate) type Clock = Arc<dyn Fn() -> Duration + Send + Sync>;

#[cfg(any(target_os = "linux", target_os = "android"))]
pub(crate) fn system() -> Clock {
    use rustix::time::{ClockId, clock_gettime};
    Arc::new(|| {
        let now = clock_gettime(ClockId::Boottime);
        Duration::new(now.tv_sec as u64, now.tv_nsec as u32)
    })
}

#[cfg(not(any(target_os = "linux", target_os = "android")))]
pub(crate) fn system() -> Clock {
    let start = std::time::Instant::now();
    Arc::new(move || start.elapsed())
}
