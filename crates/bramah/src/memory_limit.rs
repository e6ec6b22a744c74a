//! Adapts the process of a replica to its memory limit.

/// With less, the program and its buffers leave no safe room for data.
pub(crate) const LEAST_BYTES: u64 = 256 << 20;

/// Prepares this process to run a replica within `limit`.
pub(crate) fn adapt_to(limit: u64) {
    if limit < LEAST_BYTES {
        tracing::warn!(limit, "this replica has less than 256 MiB of memory, and may be killed under load");
    }
    crate::platform::defer_huge_pages(limit);
}
