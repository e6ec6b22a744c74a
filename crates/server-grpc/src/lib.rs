//! Bramah's own protocol over gRPC. `session` serves the stream of one session, and `service` the single calls.
//!
//! **Unstable.** This is a part of `bramah-server`, which exports what programs may use. All else can change in any release.

mod digests;
mod leader_reports;
mod health;
mod renewals;
mod session;
mod backups;
mod other_sessions;
mod access;
mod service;
mod protocol;

pub use protocol::Grpc;
