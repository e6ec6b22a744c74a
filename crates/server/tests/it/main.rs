//! The front of a running replica, spoken to in its own protocol and by the client.

mod api;
mod audit;
mod backups;
mod cache;
mod cell_proxy;
mod discovery;
mod ephemeral_node;
mod etcd;
mod handles;
mod hidden;
mod holders;
mod http;
mod listings;
mod monitoring;
mod outages;
mod principals;
mod raw;
mod recipes;
mod s3;
mod session;
mod single_calls;
mod test_cell;
mod tls;
mod tree_cache;
mod watches;
mod wrappers;
