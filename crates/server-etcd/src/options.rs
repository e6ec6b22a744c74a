//! The options of the front for etcd's protocol.

use std::time::Duration;

const HISTORY_BYTES: u64 = 512 << 20;

/// Options for the etcd API, which a replica always serves on the client port. Use the same history limits on all
/// replicas, because the leader's limits apply.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct EtcdOptions {
    /// An additional `host:port` to listen on, which serves the same protocols as the client port.
    pub listen: Option<String>,
    /// The interval between progress notifications on an idle watch that requests them.
    pub progress_interval: Duration,
    /// History older than this is compacted. The default, [`Duration::MAX`], sets no limit.
    pub history_age: Duration,
    /// The oldest history is compacted when the total history exceeds this size.
    pub history_bytes: u64,
    /// Whether the last five minutes of history are kept beyond a `history_bytes` that you have changed, as far as the
    /// quota allows. With its default value they always are, as in `bramah server`.
    pub keeps_recent_history: bool,
    /// Whether `history_bytes` counts as changed even with its default value.
    pub(crate) is_history_limited: bool,
    /// How long an etcd Auth token stays valid after its last use.
    pub token_lifetime: Duration,
    /// How many leases a connection may grant or revoke per second while other clients are using the replica. It may
    /// renew six times as many. 0 means no limit.
    pub lease_rate: u32,
    /// Puts of keys with this prefix are batched, so that they share log entries.
    pub batch_prefix: Option<String>,
    /// The maximum time that such a put waits for its batch.
    pub batch_delay: Duration,
    /// Maximum request size: at most 10 MiB, and 1.5 MiB before cell version 5.
    pub max_request_bytes: usize,
    /// Maximum number of comparisons in a transaction, and of operations in each of its branches.
    pub max_txn_ops: usize,
}

impl EtcdOptions {
    /// Whether recent history may exceed `history_bytes`.
    pub(crate) fn spares_recent_history(&self) -> bool {
        self.keeps_recent_history || (self.history_bytes == HISTORY_BYTES && !self.is_history_limited)
    }
}

impl Default for EtcdOptions {
    fn default() -> Self {
        Self {
            listen: None,
            progress_interval: Duration::from_secs(10 * 60),
            history_age: Duration::MAX,
            history_bytes: HISTORY_BYTES,
            keeps_recent_history: false,
            is_history_limited: false,
            token_lifetime: Duration::from_secs(24 * 60 * 60),
            lease_rate: 4_000,
            batch_prefix: None,
            batch_delay: Duration::from_millis(100),
            max_request_bytes: 1536 << 10,
            max_txn_ops: 128,
        }
    }
}

/// Makes `bytes` a hard limit of the history, even if it equals the default.
pub fn limit_history(options: &mut EtcdOptions, bytes: u64) {
    (options.history_bytes, options.is_history_limited) = (bytes, true);
}
