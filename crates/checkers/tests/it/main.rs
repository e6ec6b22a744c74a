//! Tests the history and the checkers with histories that are right, wrong and garbled.

mod consul;
mod digests;
mod events;
mod exactly_once;
mod history;
mod keyspace;
mod linear;
mod linear_exhaustive;
mod linear_large;
mod liveness;
mod locks;
mod mirrors;
mod sessions;
mod story;
