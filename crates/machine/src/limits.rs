//! Limits of what a command may ask for. The reasons for a refusal name them.

/// Maximum length of an idempotency key in bytes.
pub const MAX_KEY_BYTES: usize = 128;
/// Minimum lease of a session in milliseconds.
pub const MIN_LEASE_MS: u32 = 1_000;
/// Maximum lease of a session in milliseconds.
pub const MAX_LEASE_MS: u32 = 60_000;
/// Maximum length of the name that a client gives itself, in bytes.
pub const MAX_CLIENT_BYTES: usize = 256;
/// Maximum lock-delay in milliseconds (guarantee L-5).
pub const MAX_LOCK_DELAY_MS: u32 = 60_000;
/// Maximum number of nodes below a directory that one command deletes: all other commands wait for it.
pub const MAX_DELETED: usize = 100_000;
/// Maximum number of nodes that are counted when a directory gets a quota: all other commands wait for it.
pub(crate) const MAX_COUNTED: usize = 100_000;
/// Maximum number of directories with a quota.
pub const MAX_QUOTAS: usize = 10_000;
/// Maximum number of guards of a transaction, and of operations in each of its lists.
pub const MAX_TXN_PARTS: usize = 128;
/// Maximum number of subtrees that one session may cache.
pub const MAX_CACHED_SUBTREES: usize = 16;
/// Maximum length of their paths together, in bytes.
pub const MAX_CACHED_SUBTREES_BYTES: usize = 2048;
