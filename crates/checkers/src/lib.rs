//! Records the answers that clients got, and checks them against the guarantees. The storm and the tests with real
//! processes both use this crate. It knows no server.

#![allow(clippy::exhaustive_enums, clippy::exhaustive_structs, reason = "no user sees this crate")]

pub mod history;
pub mod check;
