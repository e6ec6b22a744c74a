//! What a replica and `bramah agent` share of Consul's API: how requests are read, what is registered, and how checks run.
//!
//! **Unstable.** Any release may change any of it.

#![allow(
    missing_docs,
    clippy::exhaustive_enums,
    clippy::exhaustive_structs,
    reason = "the crate is unstable"
)]

pub mod problem;
pub mod duration;
pub mod fields;
pub mod request;
pub mod names;
pub mod records;
pub mod probe;
pub mod registrations;
pub mod keeper;
pub mod agent_calls;
