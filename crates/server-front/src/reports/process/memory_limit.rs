//! Compares the memory of this process with its limits.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bramah_cell::internal::{Gauge, MemoryUse};
use parking_lot::Mutex;

use super::platform::{own_memory_limit, resident_bytes};
use super::prompt_allocator;

/// How often the limits are read again.
const READ_EVERY: Duration = Duration::from_secs(2);

/// Measures this process, which a setting allows this much. The kernel's limits may change while it runs.
pub fn gauge(setting: u64) -> Gauge {
    let known: Mutex<Option<(Instant, u64)>> = Mutex::default();
    Arc::new(move || {
        let mut known = known.lock();
        known.take_if(|(read, _)| read.elapsed() >= READ_EVERY);
        let read = || (Instant::now(), own_memory_limit().unwrap_or(u64::MAX));
        let (_, hard_limit) = *known.get_or_insert_with(read);
        let memory = MemoryUse { limit: setting.min(hard_limit), hard_limit, resident: resident_bytes() };
        if memory.is_tight() {
            prompt_allocator();
        }
        memory
    })
}
