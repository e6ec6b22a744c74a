//! What a replica and `bramah agent` share of Consul's API: how requests are read, what is registered, how it is shown,
//! and how checks run.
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
pub mod small_map;
pub mod records;
pub mod probe;
pub mod registrations;
pub mod changes;
pub mod filter;
pub mod answer;
pub mod shapes;
pub mod local;
pub mod keeper;
pub mod agent_calls;
