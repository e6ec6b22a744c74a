//! The front for etcd's protocol (docs/etcd.md).
//!
//! `grpc` and the gateway in `server-http` turn a request into a method and encoded messages, and `dispatch` takes these to the
//! file of the service. All services are methods of a `Handler`, which is [`Etcd`] with one caller: `writer` sends their
//! calls to the cell, and `watch` passes its events on.
//!
//! `door` admits the caller. Reads pass the same barrier as all others. A write takes these steps:
//!
//! 1. etcd clients do not number their calls, so `writer` does. It submits concurrent calls as one batch, and
//!    the cell resends them if the leader changes. Before that, `write_delay` holds back puts under
//!    `etcd.batch_prefix`, so that they share a log entry.
//! 2. Every replica applies the call, unless its number has been used (`machine/keyspace/senders.rs`). Only
//!    the replica that sent the call computes the reply. The exception is a lease renewal: its outcome
//!    contains the TTL, so that a replica that cannot apply entries can still answer.
//! 3. Replies and changed keys return through `cell/keyspace_feed.rs`.
//!
//! A keep-alive takes the same path, and leases expire by the timestamps of log entries. The leader proposes
//! expiries and compactions (`upkeep`). `lease_pacing` throttles a flood of lease calls while other
//! clients are active. During a live move, `moving` passes calls on to etcd; the phase of the move is
//! replicated (`machine/keyspace/link.rs`), and the crate `etcd` has the fence.
//!
//! **Unstable.** This is a part of `bramah-server`, which exports what programs may use. All else can change in any release.

mod options;
mod caller;
mod messages;
mod audit;
mod writes;
mod watch;
mod keep_alives;
mod passwords;
mod linked;
mod service;
mod moving;
mod api;
mod entry;
mod upkeep;
mod start;
#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod limit_tests;

pub use entry::interfaces::EtcdFront;
pub use options::{EtcdOptions, limit_history};
