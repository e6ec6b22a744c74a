//! What the other crates of Bramah need from this one. **It is unstable:** any release may change or remove any of it.

pub use bramah_server_etcd::limit_history;
pub use bramah_server_front::process::{memory_limit_of, raise_low_default_of_open_files};

pub use crate::replica::start_with_consul;
