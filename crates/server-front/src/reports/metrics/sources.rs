//! What the metrics of a replica are read from.

use bramah_cell::Cell;
use bramah_wire::v1::{ScheduledBackups, Warning};

use super::{EtcdCalls, RequestCounts, Traffic};
use crate::admission::Budget;

pub struct Sources<'a> {
    pub cell: &'a Cell,
    pub requests: &'a RequestCounts,
    pub traffic: &'a Traffic,
    pub warnings: &'a [Warning],
    pub backups: Option<ScheduledBackups>,
    /// How far back a restore reaches, while that is less than the settings ask for.
    pub short_reach: Option<std::time::Duration>,
    /// How many connections clients may have.
    pub max_connections: usize,
    pub keyspace_watches: usize,
    pub etcd_calls: &'a EtcdCalls,
    pub failed_proposals: u64,
    /// The time of day, for the age of mirrors.
    pub now_ms: u64,
    pub memory: &'a Budget,
    /// The files with certificates, and when each stops working.
    pub certificate_ends: &'a [(String, u64)],
    /// When the credentials of callers end, if that is soon. The earliest come first.
    pub credential_ends: &'a [u64],
}
