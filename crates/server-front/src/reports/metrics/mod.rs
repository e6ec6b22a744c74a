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

pub use etcd_calls::{CountedCall, EtcdCalls};
pub use keyspace::keyspace_status;
pub use report::write;
pub use requests::{Arrival, RequestCounts, RequestKind, RequestOutcome};
pub use sources::Sources;
pub use traffic::Traffic;
