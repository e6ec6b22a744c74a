//! What the other crates of Bramah need from this one.
//!
//! **Unstable.** This is not part of the public API. Anything here can change or disappear in any release.

pub use crate::failure::Failure;
