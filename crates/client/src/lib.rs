//! The Bramah client library. A client holds a session with a cell, and the session survives lost
//! connections.
//!
//! ```no_run
//! use bramah_client::{Client, Error};
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Error> {
//!     let client = Client::connect(["127.0.0.1:7501", "127.0.0.1:7511", "127.0.0.1:7521"]).await?;
//!
//!     // Many processes can add to a counter. Each increment counts exactly once, also after failures.
//!     let visits = client.counter("/shop/visits");
//!     println!("visit number {}", visits.increment(1).await?);
//!
//!     // The second write changes the file only if nobody else has changed it since the first one.
//!     client.mkdir_all("/shop/settings").await?;
//!     let first = client.set("/shop/settings/colour", "green").await?;
//!     match client.set("/shop/settings/colour", "blue").if_generation(first.generation).await {
//!         Ok(written) => println!("changed at revision {}", written.revision),
//!         Err(Error::GenerationMismatch { current, .. }) => println!("somebody else was faster: {current:?}"),
//!         Err(error) => return Err(error),
//!     }
//!
//!     client.close().await;
//!     Ok(())
//! }
//! ```
//!
//! # What the client does automatically
//!
//! * It finds the leader, or stays connected to its current replica: see [`Route`].
//! * If the connection breaks or the replica stops responding, the client connects to the next address and
//!   resends its pending calls. Calls are numbered and the cell remembers its responses, so no call is
//!   executed twice.
//! * A cell that is overloaded or has no leader refuses calls. The client retries them until their deadlines,
//!   within a retry budget. In the long run, the budget allows one retry for every five calls, plus ten
//!   retries per second.
//! * The client renews its session lease. If the session expires, the client opens a new one. Calls that were
//!   definitely not executed move to the new session. Calls that may have been executed fail with
//!   [`Error::SessionExpired`].
//! * The client ends its session after a minute with no open handles, watches, cached nodes or calls. The
//!   next call opens a new session.
//! * The client follows `/ls/<cell>/…` and [mounts](Client::mount) to other cells, and opens a session in each cell
//!   when it first needs one.
//! * After a lost connection or session, a watch resumes where it stopped. If it missed events, it reports a
//!   gap.
//!
//! The client does not restore state that belonged to an expired session. Every later call on that session's
//! [`Handle`]s and [`Lock`]s fails with [`Error::SessionExpired`], and is never sent in another session.
//! [`Client::session_events`] reports when the client no longer knows whether its session is alive
//! (*jeopardy*), and whether the session then recovers or expires. Calls wait while the session is in
//! jeopardy.
//!
//! Waiting for a lock or an event has no timeout, even if the cell is unreachable when it begins. Once the
//! client is in the lock's queue, the wait ends with the session. Set a timeout with
//! [`LockRequest::within`] or [`Handle::acquire_within`], or use your own: dropping the future leaves nothing
//! behind in the cell.
//!
//! Every other call ends by its deadline, which is 10 s by default. Every error says whether the call [may
//! have been executed](Error::may_have_been_done).
//!
//! # Features
//!
//! | feature | contains | by default |
//! |---|---|---|
//! | `recipes` | elections, semaphores, queues, periodic jobs, barriers, latches, copies of subtrees (`TreeCache`), ephemeral nodes that outlive a session | yes |
//! | `discovery` | services: registering, following and checking instances, and calling them through tower or gRPC | yes |
//! | `tls` | TLS connections to the cell, and authentication with client certificates | yes |
//! | `http` | calls to services over HTTP/1.1 (`discovery::HttpChannel`); includes `discovery` | no |
//! | `opentelemetry` | calls belong to the trace of the current `tracing` span, and get their own spans; without it, see [`in_trace`] | no |
//!
//! Files, counters, handles, locks, watches, transactions and the [`Cache`] need no feature.

#![cfg_attr(
    not(all(feature = "discovery", feature = "recipes")),
    allow(dead_code, reason = "what only some features use is not marked one by one")
)]

// Each module uses only those above it.
mod platform;
mod error;
mod embargo;
mod node;

mod cell_map;
mod session;

mod api;

#[cfg(any(feature = "discovery", feature = "recipes"))]
mod ephemeral_file;
#[cfg(feature = "recipes")]
mod recipes;

#[cfg(feature = "discovery")]
pub mod discovery;

#[doc(hidden)]
pub mod internal;

#[cfg(test)]
mod fuzz;

pub use api::admin::{AclSet, LockInfo, LockPage, LockParty, Quota, QuotaLimits, SessionEntry, SessionPage};
pub use api::backup::BackupStream;
pub use api::builder::{ClientBuilder, IntoAddresses};
pub use api::cache::{Cache, CacheUsage, CachedHandle};
pub use api::client::{Client, SessionInfo};
pub use api::counter::{Counter, IncrementOptions};
pub use api::files::{Deleted, DirectoryEntry, DirectoryPage, File, SetOptions, Written};
pub use api::handle::{Handle, OpenRequest};
pub use api::health::HealthCheck;
pub use api::lock::{Lock, LockRequest, Wanted};
pub use api::locking::{LockMode, LockStatus};
pub use api::members::{MemberAddresses, MemberChange};
pub use api::mirrors::{
    Follower, MirrorComparison, MirrorSide, MirrorState, MirrorStatus, Mirrored, Promotion,
};
pub use api::other_sessions::{OpenHandle, SessionDetails};
pub use api::request::Request;
pub use api::sequencer::{InvalidSequencer, Sequencer, SequencerCheck, StaleSequencer};
pub use api::session_events::SessionEvents;
pub use api::status::{
    ConsulStatus, ElectionTimes, KeyspaceStatus, Member, ReplicaStatus, ScheduledBackups, Warning,
};
pub use api::traffic::{Latencies, Traffic};
pub use api::txn::{Comparison, Guard, Txn, TxnOp, TxnOutcome, TxnResult};
pub use api::undone_switches::UndoneSwitch;
pub use api::watch::{Watch, WatchRequest};
pub use cell_map::{CellMap, KnownCell, Mount, MountState};
pub use embargo::WithheldLocks;
pub use error::{Code, Error, with_causes};
pub use node::{AclNames, Kind, Stat};
#[cfg(feature = "recipes")]
pub use recipes::{
    Barrier, CachedNode, Delivery, Elected, Election, Entered, EphemeralLock, EphemeralNode,
    EphemeralNodeState, Item, JobTurn, Latch, Leadership, Observer, Permit, Queue, Semaphore, Tree,
    TreeCache, TreeCacheRequest, TreeChange, TreeChanges, TreeState, WorkQueue, WorkQueueStatus,
};
pub use session::events::{Leader, SessionEvent, SessionState};
pub use session::lock_state::LostReason;
pub use session::settings::Route;
pub use session::trace::in_trace;
pub use session::watch_events::{Change, Event, EventKind, GapReason, WatchEvent};

/// The trace context of a call, for [`in_trace`].
pub use bramah_wire::trace_context::{InvalidTraceContext, TraceContext};

/// Diagnoses a cell's problems from the status of its replicas.
pub use bramah_wire::diagnosis;

/// The transport that opens the client's connections. A simulation can replace the network here.
pub use bramah_wire::transport;

/// TLS certificates and connections.
#[cfg(feature = "tls")]
pub use bramah_wire::tls;
