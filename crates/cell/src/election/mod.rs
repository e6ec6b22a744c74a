//! The mechanics of electing a leader: pre-votes, votes and hand-overs. The [policy](crate::policy) decides when.
//!
//! openraft counts votes and replicates the log, but its timeouts are fixed, and it knows nothing of connections.
//! So its clock, its pre-vote and its leader lease are not used.
//!
//! # How a leader is replaced
//!
//! `docs/network.md` describes the behaviour and the timeouts.
//!
//! 1. `cell/peers` keeps the links to the other members, and measures their round trips and packet loss.
//! 2. `cell/vitals` makes one `View` from the links, the log, the disk and the answers to probes.
//! 3. `cell/policy` decides from that view. `fitness.rs` defines a fit voter, `damper.rs` waits out passing
//!    conditions, and `limits.rs` has every threshold.
//! 4. `cell/supervisor.rs` carries out the verdict. It also sends the heartbeats.
//! 5. `campaign` runs a pre-vote. Once a majority has granted it, each voter writes its vote to disk in
//!    advance, and openraft starts the election. `transfer` does the same for a hand-over.

mod voting;
mod campaign;
mod transfer;

pub(crate) use voting::Elections;
