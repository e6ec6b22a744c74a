//! The storm simulates a whole cell under faults from one seed. The crate `checkers` examines the answers to its clients.

pub mod engine;
pub mod storm;
pub mod faults;
