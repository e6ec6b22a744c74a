//! The front for etcd's protocol (docs/etcd.md).
//!
//! `grpc` and the gateway in `http` turn a request into a method and encoded messages, and `dispatch` takes these to the
//! file of the service. All services are methods of a `Handler`, which is [`Etcd`] with one caller: `writer` sends their
//! calls to the cell, and `watch` passes its events on.

mod caller;
mod failures;
mod audit;
mod writer;
mod exchange;
mod pieces;
mod watch;
mod keep_alives;
mod lease_pacing;
mod write_delay;
mod room;
mod linked;
mod service;
mod door;
mod start;
mod translate;
mod moving;
mod long_responses;
mod listed;
mod kv;
mod watches;
mod leases;
mod elections;
mod auth;
mod cluster;
mod snapshot;
mod maintenance;
mod dispatch;
pub(crate) mod grpc;
#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod limit_tests;

pub(crate) use exchange::{Answer, Requests, unread};
pub(crate) use moving::carry_out_move;
pub(crate) use room::room_for_history;
pub(crate) use service::Etcd;
pub(crate) use translate::REPLY_TOO_LARGE;
