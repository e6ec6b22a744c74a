//! Patterns that list every field or variant of each exhaustive public type.

mod balance;
mod cell;
mod client;
mod dns;
mod etcd;
mod machine;
mod metrics;
mod proxy;
mod server;
mod wire;
