//! What the fronts count, and the text with all metrics of a replica.
//!
//! Counting takes a few additions to atomic numbers. Everything else happens when somebody reads the metrics.

mod text;
mod requests;
mod traffic;
mod keyspace;
mod etcd_calls;
mod sources;
mod etcd_names;
mod mirrors;
mod moving;
mod report;

pub(crate) use etcd_calls::{CountedCall, EtcdCalls};
pub(crate) use keyspace::keyspace_status;
pub(crate) use report::write;
pub(crate) use requests::{Arrival, RequestCounts, RequestKind, RequestOutcome};
pub(crate) use sources::Sources;
pub(crate) use traffic::Traffic;
