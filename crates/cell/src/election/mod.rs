//! Decides when the cell needs a new leader, and who claims to lead (guarantees G-6 and G-13).
//!
//! openraft counts votes and replicates the log, but its timeouts are fixed, and it knows nothing of connections.
//! So its clock, its pre-vote and its leader lease are not used. This module takes their place, with timeouts that
//! follow each link. Safety depends on none of it: any replica may start an election at any time (Raft §5.2).

mod contact;
mod tenure;
mod probation;
mod state;
mod campaign;
mod monitor;
mod placement;

pub(crate) use campaign::stand_for_election;
pub(crate) use monitor::follow_leadership;
pub(crate) use placement::place_leader;
pub(crate) use state::Elections;
