//! The traits by which the HTTP API reaches other parts of the server without depending on their crates.

pub mod etcd;
pub mod mirrors;
