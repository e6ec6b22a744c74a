//! The mechanics of electing a leader: pre-votes, votes and hand-overs. The [policy](crate::policy) decides when.
//!
//! openraft counts votes and replicates the log, but its timeouts are fixed, and it knows nothing of connections.
//! So its clock, its pre-vote and its leader lease are not used.

mod voting;
mod campaign;
mod transfer;

pub(crate) use voting::Elections;
