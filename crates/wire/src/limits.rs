//! Limits that apply to both sides. A request that exceeds a limit is refused with an error that names the
//! limit.

use std::time::Duration;

/// Maximum size of an encoded message from a client in bytes.
pub const MAX_MESSAGE_BYTES: usize = 4 << 20;

/// Maximum size of an encoded message to a client in bytes: answers that do not fit are sent in further
/// messages.
pub const MAX_REPLY_BYTES: usize = 16 << 20;

/// Maximum size of an encoded message between replicas in bytes.
pub const MAX_PEER_MESSAGE_BYTES: usize = 16 << 20;

/// Maximum number of calls in a `SessionRequest`.
pub const MAX_CALLS_PER_MESSAGE: usize = 4096;

/// Maximum number of in-flight calls per session, counted from the last confirmed call to the newest.
pub const MAX_IN_FLIGHT_PER_SESSION: usize = 4096;

/// Maximum length of the name that a client gives itself, in bytes.
pub const MAX_CLIENT_NAME_BYTES: usize = 256;

/// The deadline of a call if the caller sets none.
pub const DEFAULT_DEADLINE: Duration = Duration::from_millis(10_000);

/// Maximum deadline of a call.
pub const MAX_DEADLINE: Duration = Duration::from_millis(60_000);

/// Minimum lease of a session.
pub const MIN_LEASE: Duration = Duration::from_secs(1);

/// Maximum lease of a session.
pub const MAX_LEASE: Duration = Duration::from_secs(60);

/// Maximum number of watches per session.
pub const MAX_WATCHES_PER_SESSION: usize = 10_000;

/// Maximum length of a token in bytes.
pub const MAX_TOKEN_BYTES: usize = 1024;

/// Maximum number of paths in a `CacheRequest`.
pub const MAX_PATHS_PER_CACHE_REQUEST: usize = 1024;

/// Maximum size of an encoded `CacheRequest` in bytes.
pub const MAX_CACHE_REQUEST_BYTES: usize = 256 << 10;

/// The leader priority of an arbiter, which votes but never keeps the lead.
pub const ARBITER_PRIORITY: u8 = 0;

/// The leader priority of a replica that reports none.
pub const DEFAULT_PRIORITY: u8 = 1;
