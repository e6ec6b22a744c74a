//! Serves the calls of clients, and uses only the public interface of the cell.
//!
//! `calls` executes single calls for gRPC and for the HTTP API. `session` serves the gRPC stream of one session.
//! `translate` turns messages into commands, and outcomes into messages. `directory` provides the registry for the
//! DNS server.

mod pinned;
pub(crate) mod translate;
pub(crate) mod authenticator;
pub(crate) mod observer;
mod long_reads;
mod digests;
mod batcher;
pub(crate) mod members;
pub(crate) mod status;
pub(crate) mod opening;
pub(crate) mod calls;
mod leader_reports;
mod grpc_health;
mod renewals;
mod session;
mod backups;
pub(crate) mod grpc;
pub(crate) mod directory;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod fuzz;
