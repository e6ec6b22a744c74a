//! What the other crates of Bramah need from this one. **It is unstable:** any release may change or remove any of it.

pub use crate::source::StrictLeader;
pub use crate::store::{opens, seal_files};
