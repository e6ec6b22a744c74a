//! The storm simulates a whole cell under faults from one seed. Its checkers examine the answers to clients,
//! in a simulation as well as with real processes.

pub mod history;
pub mod check;
pub mod engine;
pub mod storm;
pub mod faults;
