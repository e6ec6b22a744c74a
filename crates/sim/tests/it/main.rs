//! Tests the simulator, and runs short storms.

mod engine;
mod round_trips;
mod storms;
