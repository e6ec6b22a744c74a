//! The path of requests and reads through a replica, up to the log or to the leader.
//!
//! The requests of one message arrive as a `Submission`. `intake` accepts it, or refuses it if too many are
//! waiting. If this replica leads, `proposer` puts it into the next log entry, once `cache_gate` lets it pass.
//! Otherwise `forward` takes it to
//! the leader, where it passes the intake again. Reads and KeepAlives need a `Barrier`: they also pass the
//! intake, and `read_index` gets the barrier from the leader.

mod traced;
mod submission;
mod barrier;
mod intake;
pub(crate) mod leases;
mod deadline_timer;
mod forward;
mod overlap;
mod batch_scheduler;
mod held;
mod cache_gate;
mod proposer;
mod read_index;

pub use barrier::{Barrier, LeaseRenewal};
pub(crate) use batch_scheduler::BatchScheduler;
pub(crate) use cache_gate::CacheGate;
pub(crate) use forward::Forwarders;
pub(crate) use intake::{BarrierRequest, Intake};
pub(crate) use proposer::{ProposedBatches, Proposer, WaitingRequests};
pub(crate) use read_index::ReadIndexes;
pub use submission::{Done, Outcomes, Requests, Respond, Responses, Submission};
pub(crate) use traced::Traced;
