//! The options of a storm: derived from a seed (`faults/selection.rs`), or given by the caller.

use std::time::Duration;

/// The options of a storm.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The seed of all randomness.
    pub seed: u64,
    /// The number of replicas: 3 or 5.
    pub replicas: u64,
    /// The number of machines with applications.
    pub applications: u32,
    /// Duration of the brief faults in seconds. Each lasting fault takes four times as long.
    pub seconds: u64,
    /// Maximum pause of a worker between two calls.
    pub think: Duration,
    /// Whether the machines are on different continents: packets take long, and heartbeats and elections have
    /// suitable timeouts.
    pub far_apart: bool,
    /// Whether the addresses of the members are host names.
    pub host_names: bool,
    /// The names of the faults; none: no faults.
    pub faults: Vec<String>,
    /// Instead of faults, this many leaders crash, one after the other, and the time without service is
    /// measured.
    pub leader_crashes: u64,
}

/// An unknown name of a fault.
#[derive(Debug, thiserror::Error)]
#[error("{name:?} is not a fault; use one of: {known}")]
pub struct UnknownFault {
    pub(crate) name: String,
    pub(crate) known: String,
}
