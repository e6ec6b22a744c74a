//! The options of the front for etcd's protocol.

use std::time::Duration;

/// How a replica serves etcd's protocol. It always does so on the port for clients. Use the same limits of the history at
/// all replicas, because those of the leader apply.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct EtcdOptions {
    /// A further `host:port` to listen on, which serves the same as the port for clients.
    pub listen: Option<String>,
    /// How often an idle watch that asks for it hears of progress.
    pub progress_interval: Duration,
    /// History older than this is compacted. The default, [`Duration::MAX`], sets no limit.
    pub history_age: Duration,
    /// The oldest history is compacted when all of it takes more than this.
    pub history_bytes: u64,
    /// For how long a token of etcd's Auth is valid after its last use.
    pub token_lifetime: Duration,
    /// How many leases a connection may grant or revoke each second while others use the replica, too. It may renew six
    /// times as many. 0: any number.
    pub lease_rate: u32,
    /// Puts of keys with this prefix wait for each other, so that they share log entries.
    pub batch_prefix: Option<String>,
    /// How long such a put waits at most.
    pub batch_delay: Duration,
    /// Maximum size of a request: at most 10 MiB, and 1.5 MiB before version 5 of the cell.
    pub max_request_bytes: usize,
    /// Maximum number of comparisons of a transaction, and of operations in each of its branches.
    pub max_txn_ops: usize,
}

impl Default for EtcdOptions {
    fn default() -> Self {
        Self {
            listen: None,
            progress_interval: Duration::from_secs(10 * 60),
            history_age: Duration::MAX,
            history_bytes: 512 << 20,
            token_lifetime: Duration::from_secs(24 * 60 * 60),
            lease_rate: 4_000,
            batch_prefix: None,
            batch_delay: Duration::from_millis(100),
            max_request_bytes: 1536 << 10,
            max_txn_ops: 128,
        }
    }
}
