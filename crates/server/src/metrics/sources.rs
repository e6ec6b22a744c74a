//! What the metrics of a replica are read from.

use bramah_cell::Cell;
use bramah_wire::v1::{ScheduledBackups, Warning};

use super::{EtcdCalls, RequestCounts, Traffic};
use crate::admission::Budget;

pub(crate) struct Sources<'a> {
    pub(crate) cell: &'a Cell,
    pub(crate) requests: &'a RequestCounts,
    pub(crate) traffic: &'a Traffic,
    pub(crate) warnings: &'a [Warning],
    pub(crate) backups: Option<ScheduledBackups>,
    /// How many connections clients may have.
    pub(crate) max_connections: usize,
    pub(crate) keyspace_watches: usize,
    pub(crate) etcd_calls: &'a EtcdCalls,
    pub(crate) failed_proposals: u64,
    /// The time of day, for the age of mirrors.
    pub(crate) now_ms: u64,
    pub(crate) memory: &'a Budget,
    /// The files with certificates, and when each stops working.
    pub(crate) certificate_ends: &'a [(String, u64)],
}
