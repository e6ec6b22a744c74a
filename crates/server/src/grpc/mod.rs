//! Bramah's own protocol over gRPC. `session` serves the stream of one session, and `service` the single calls.

mod callers;
mod digests;
mod leader_reports;
mod health;
mod renewals;
mod session;
mod backups;
mod other_sessions;
mod mirrors;
mod service;

pub(crate) use mirrors::MirrorService;
pub(crate) use service::routes;
