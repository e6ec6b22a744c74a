//! Adapts the process to a small memory limit.

/// With less, the program and its buffers leave no safe room for data.
pub(crate) const LEAST_BYTES: u64 = 256 << 20;

/// Partly used huge pages cost about 30 MiB, which is worth their speed only from this limit on.
const HUGE_PAGES_FROM_BYTES: u64 = 1 << 30;

/// Prepares this process to run a replica within `limit`.
pub(crate) fn adapt_to(limit: u64) {
    if limit < LEAST_BYTES {
        tracing::warn!(limit, "this replica has less than 256 MiB of memory, and may be killed under load");
    }
    if limit < HUGE_PAGES_FROM_BYTES
        && let Err(error) = rustix::thread::disable_transparent_huge_pages(true)
    {
        tracing::warn!(%error, "cannot disable transparent huge pages");
    }
}
