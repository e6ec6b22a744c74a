//! The operations that a benchmark needs from a system.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use bytes::Bytes;

pub(crate) const ONLY_FOR_ETCD: &str =
    "--workload update and serializable-read work only with --protocol etcd";

/// A connection to a system. Clones share it.
pub(crate) trait Target: Clone + Send + Sync + 'static {
    /// Writes a file, durably.
    fn write(&self, key: usize, value: Bytes) -> impl Future<Output = Result<(), String>> + Send;
    /// Reads a file, linearizably.
    fn read(&self, key: usize) -> impl Future<Output = Result<(), String>> + Send;
    /// Reads a key from the state of one replica.
    fn read_serializable(&self, _key: usize) -> impl Future<Output = Result<(), String>> + Send {
        async { Err(ONLY_FOR_ETCD.into()) }
    }
    /// Reads the revisions of all keys, for [`Target::update`].
    fn learn_revisions(&self) -> impl Future<Output = Result<(), String>> + Send {
        async { Err(ONLY_FOR_ETCD.into()) }
    }
    /// Writes a key by a transaction that requires its last known revision, as Kubernetes does.
    fn update(&self, _key: usize, _value: Bytes) -> impl Future<Output = Result<(), String>> + Send {
        async { Err(ONLY_FOR_ETCD.into()) }
    }
    /// Adds one to a counter, durably.
    fn increment(&self, counter: usize) -> impl Future<Output = Result<(), String>> + Send;
    /// Whether the file exists.
    fn exists(&self, key: usize) -> impl Future<Output = Result<bool, String>> + Send;
    /// Acquires and releases a lock.
    type Contender: Contender;
    /// Prepares to compete for a lock.
    fn contender(&self, lock: usize) -> impl Future<Output = Result<Self::Contender, String>> + Send;
    /// Starts this many watches of the watched file, which count the events that they receive.
    fn watch(
        &self,
        watchers: usize,
        deliveries: Deliveries,
    ) -> impl Future<Output = Result<(), String>> + Send;
    /// Writes the watched file, durably.
    fn write_watched(&self, value: Bytes) -> impl Future<Output = Result<(), String>> + Send;
    /// Closes the connection.
    fn close(self) -> impl Future<Output = ()> + Send;
}

/// Competes for a lock with all others, including those of the same connection.
pub(crate) trait Contender: Send + 'static {
    /// Waits until it holds the lock, and releases it.
    fn acquire_and_release(&mut self) -> impl Future<Output = Result<(), String>> + Send;
}

/// The number of events that watches have received.
#[derive(Clone, Debug, Default)]
pub(crate) struct Deliveries(Arc<AtomicU64>);

impl Deliveries {
    pub(crate) fn add(&self, events: usize) {
        self.0.fetch_add(events as u64, Ordering::Relaxed);
    }

    pub(crate) fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The names of files and counters, made in advance.
pub(crate) struct Names {
    /// Names of the files.
    pub(crate) keys: Vec<String>,
    /// Names of the counters.
    pub(crate) counters: Vec<String>,
    /// The last known revision of each file.
    pub(crate) revisions: Vec<AtomicI64>,
}

impl Names {
    pub(crate) fn new(keys: usize, counters: usize) -> Self {
        Self {
            keys: (0..keys).map(|key| format!("{KEY_FOLDER}/{key:07}")).collect(),
            revisions: (0..keys).map(|_| AtomicI64::new(0)).collect(),
            counters: (0..counters).map(|counter| format!("{COUNTER_FOLDER}/{counter:04}")).collect(),
        }
    }
}

/// The directory of the files.
pub(crate) const KEY_FOLDER: &str = "/bench/keys";
/// The directory of the locks.
pub(crate) const LOCK_FOLDER: &str = "/bench/locks";
/// The watched file.
pub(crate) const WATCHED: &str = "/bench/watched";
const COUNTER_FOLDER: &str = "/bench/counters";
