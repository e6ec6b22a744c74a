//! The HTTP API, as a client without any library sees it.

pub(crate) mod client;
mod data;
mod locks;
mod one_request;
mod watches;
mod callers;
mod bad_input;
mod keyspace;
mod consul;
mod tree;
mod cell;
