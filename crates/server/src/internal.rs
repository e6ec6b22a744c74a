//! What the other crates of Bramah need from this one. **It is unstable:** any release may change or remove any of it.

use crate::options::EtcdOptions;
pub use crate::process::memory_limit::memory_limit_of;

/// Makes `bytes` a hard limit of the history, even if it equals the default.
pub fn limit_history(options: &mut EtcdOptions, bytes: u64) {
    (options.history_bytes, options.is_history_limited) = (bytes, true);
}
