//! The examples and the exhaustive types that release 39d52ebc added or changed.

mod distributed_counter;
mod locks;
mod scenario_driver;
mod tls_client;
mod types;
