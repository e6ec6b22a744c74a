//! Tests the history and the checkers of a storm with histories that are right, wrong and garbled.

mod digests;
mod engine;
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
mod round_trips;
mod sessions;
mod storms;
mod story;
