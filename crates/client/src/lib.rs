//! The client library of Bramah: a client has a session with a cell, which outlives its connections.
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
//! # What a client does by itself
//!
//! * It finds the leader, or stays at the replica that it is connected to: see [`Route`].
//! * If the connection breaks, or the replica does not answer any more, the client connects to the next address and
//!   sends its unanswered calls again. Calls have numbers, and the cell remembers its answers, so it does no call
//!   twice.
//! * If the cell is overloaded, or has no leader, it refuses calls. The client tries them again until their
//!   deadlines, within a budget: in the long run one retry for five calls, and ten a second.
//! * The client extends the lease of its session. If the session expires, the client opens another one. Calls that
//!   were certainly not done go to the new session. Calls that may have been done fail with
//!   [`Error::SessionExpired`].
//! * After a minute without an open handle, a watch, a cached node or a call, the client ends the session. The next call opens
//!   another one.
//! * After a lost connection or session, a watch continues where it stopped. If events are missing, it reports a gap.
//!
//! The client does not replace what depends on an expired session: every further call on its [`Handle`]s and
//! [`Lock`]s fails with [`Error::SessionExpired`], and none of them goes to another session.
//! [`Client::session_events`] tells when the client no longer knows whether its session is alive (*jeopardy*), and
//! how that ends. Calls wait meanwhile.
//!
//! Waiting for a lock or an event has no time limit, and ends with the session. Set a limit with
//! [`LockRequest::within`], [`Handle::acquire_within`] or a timeout of your own: if you drop the future, nothing is
//! left behind in the cell.
//!
//! Every call ends by its deadline, which is 10 s by default. Every error says whether the call [may have been
//! done](Error::may_have_been_done).
//!
//! # Features
//!
//! | feature | contains | by default |
//! |---|---|---|
//! | `recipes` | elections, semaphores, queues, barriers, latches, copies of subtrees (`TreeCache`), ephemeral nodes that outlive a session | yes |
//! | `discovery` | services: registering, following and checking instances, and calling them through tower or gRPC | yes |
//! | `tls` | encrypted connections to the cell, and certificates that prove who the client is | yes |
//! | `http` | calls to services over HTTP/1.1 (`discovery::HttpChannel`); includes `discovery` | no |
//! | `opentelemetry` | calls belong to the trace of the present `tracing` span, and have spans of their own; without it, see [`in_trace`] | no |
//!
//! Files, counters, handles, locks, watches, transactions and the [`Cache`] need no feature.

#![cfg_attr(
    not(all(feature = "discovery", feature = "recipes")),
    allow(dead_code, reason = "what only some features use is not marked one by one")
)]

// Each module uses only those above it.
mod error;
mod node;
mod session;

mod api;

#[cfg(any(feature = "discovery", feature = "recipes"))]
mod ephemeral_file;
#[cfg(feature = "recipes")]
mod recipes;

#[cfg(feature = "discovery")]
pub mod discovery;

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
pub use api::other_sessions::{OpenHandle, SessionDetails};
pub use api::request::Request;
pub use api::sequencer::{InvalidSequencer, Sequencer, SequencerCheck, StaleSequencer};
pub use api::session_events::SessionEvents;
pub use api::status::{ElectionTimes, KeyspaceStatus, Member, ReplicaStatus, ScheduledBackups, Warning};
pub use api::traffic::{Latencies, Traffic};
pub use api::txn::{Comparison, Guard, Txn, TxnOp, TxnOutcome, TxnResult};
pub use api::watch::{Watch, WatchRequest};
pub use error::{Code, Error, with_causes};
pub use node::{AclNames, Kind, Stat};
#[cfg(feature = "recipes")]
pub use recipes::{
    Barrier, CachedNode, Elected, Election, Entered, EphemeralLock, EphemeralNode, EphemeralNodeState, Item,
    Latch, Leadership, Observer, Permit, Queue, Semaphore, Tree, TreeCache, TreeCacheRequest, TreeChange,
    TreeChanges, TreeState,
};
pub use session::events::{Leader, SessionEvent, SessionState};
pub use session::lock_state::LostReason;
pub use session::settings::Route;
pub use session::trace::in_trace;
pub use session::watch_events::{Change, Event, EventKind, WatchEvent};

/// The place of a call in a trace, for [`in_trace`].
pub use bramah_wire::trace_context::{InvalidTraceContext, TraceContext};

/// What is wrong with a cell, given the status of its replicas.
pub use bramah_wire::diagnosis;

/// How the client makes connections. A simulation can replace the network.
pub use bramah_wire::transport;

/// Certificates, and connections by TLS.
#[cfg(feature = "tls")]
pub use bramah_wire::tls;
