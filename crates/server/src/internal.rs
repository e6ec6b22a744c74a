//! What the other crates of Bramah need from this one. **It is unstable:** any release may change or remove any of it.

pub use bramah_server_etcd::limit_history;
pub use bramah_server_front::process::memory_limit::memory_limit_of;

pub use crate::replica::start_with_consul;
