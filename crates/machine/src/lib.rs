//! The replicated state of a cell: a tree of nodes, sessions, locks, the responses kept for retries, and
//! etcd's [`keyspace`].
//!
//! The crate is deterministic. A [`Batch`] of requests with the leader's time goes in; outcomes and events
//! come out. It has no I/O, clock, thread, randomness or async, so every replica that applies the same
//! batches reaches the same [`State`], with the same [`State::digest`].
//!
//! # How a call reaches another cell
//!
//! The state contains a *map* of other cells and of mounts (`cells/map.rs`), and refuses paths that the cell
//! does not own (`permissions/ownership.rs`). Cells never forward calls. After a refusal, the client reads the map,
//! opens a session in the owner, and sends the call there (`client/api/routing.rs`). The client also merges
//! listings and watches, and takes the steps that change a mount. Over HTTP, the replica redirects.
//!
//! A restored cell cannot know what it gave away later. It owns nothing (`state/fence.rs`) until its leader
//! has asked the other cells (`server-mirrors/fence.rs`), or the operator has resumed it.

#![allow(refining_impl_trait_internal, reason = "each command names the type of its own result")]

// Each module uses only modules above it. `cargo xtask tidy` checks this.
mod rules;
#[doc(hidden)]
pub mod planted;
mod names;
mod limits;
mod results;
mod cells;
mod tree;
mod prefix_quotas;
pub mod keyspace;
#[allow(missing_docs, clippy::exhaustive_enums, clippy::exhaustive_structs, reason = "internal")]
mod consul;
mod sessions;
mod state;
mod command;
#[doc(hidden)]
pub mod mirror;
mod capacity;
mod op;
mod permissions;
#[doc(hidden)]
pub mod caching;
mod invariants;
mod encoding;
mod apply;
mod restore;
mod compat;
#[doc(hidden)]
pub mod internal;
#[cfg(test)]
mod testing;

pub use apply::Moment;
pub use command::{
    Acquire, CancelAcquire, CloseHandles, Command, Comparison, ConfirmAnswers, CreateDirectory, Creation,
    DeclareCache, Delete, DeleteTree, EndSession, ExpireSession, Guard, Increment, MAX_CONTENTS_BYTES,
    OnHandle, OpenNode, OpenSession, RaiseVersion, Release, Request, ResetCounter, RevokeHandle, SetAcl,
    SetContents, SetQuota, SetSequencer, Txn, TxnOperation, Verb,
};
#[allow(deprecated, reason = "existing programs use it")]
pub use compat::old_names::Verdicts;
pub use encoding::batch::{
    Batch, BatchBuilder, BatchError, MAX_BATCH_BYTES, MAX_BATCH_REQUESTS, MAX_REQUEST_BYTES,
};
pub use encoding::snapshot::SnapshotError;
pub use limits::{
    MAX_CACHED_SUBTREES, MAX_CACHED_SUBTREES_BYTES, MAX_CLIENT_BYTES, MAX_DELETED, MAX_KEY_BYTES,
    MAX_LEASE_MS, MAX_LOCK_DELAY_MS, MAX_QUOTAS, MAX_TXN_PARTS, MIN_LEASE_MS,
};
pub use names::history::History;
pub use names::id::{HandleId, SessionId};
pub use names::path::{InvalidPath, MAX_COMPONENT_BYTES, MAX_DEPTH, MAX_PATH_BYTES, Path};
pub use names::principal::{AclNames, MAX_PRINCIPAL_BYTES, Principal, Right};
pub use names::sequencer::Sequencer;
pub use permissions::{Permissions, Readable};
pub use results::invalid::{Invalid, TxnPart};
pub use results::outcome::{Answer, Outcome, QuotaKind, RangeLimit, Refusal};
pub use results::stat::{DirectoryEntry, FileContents, NodeKind, Stat};
pub use rules::{HISTORY_VERSION, NEWEST_VERSION, OLDEST_VERSION};
pub use sessions::handle::{
    HANDLES_SHARE, Handle, MAX_HANDLE_NAMES_BYTES, MAX_HANDLES, MAX_HANDLES_PER_SESSION, Mode, Place,
};
pub use sessions::idempotency::{
    KEY_RETENTION_MS, KEYS_SHARE_BYTES, MAX_KEYS, MAX_KEYS_BYTES, MAX_SESSION_NONCES,
    MAX_SESSION_NONCES_BYTES, SESSION_NONCE_RETENTION_MS,
};
pub use sessions::lock::{Lock, MAX_WAITERS, Waiter};
pub use sessions::session::{
    Identity, KEPT_SHARE_BYTES, MAX_KEPT_ANSWERS, MAX_KEPT_BYTES, MAX_KEPT_PER_SESSION, MAX_NUMBERS_AHEAD,
    MAX_SESSIONS, SECRET_BYTES, SESSIONS_SHARE, Session, max_sessions,
};
pub use state::State;
pub use tree::acl_text::text_lines;
pub use tree::event::{Change, Event};
pub use tree::node::{File, Kind, Node};
pub use tree::quota::{Quota, Usage};

// These were released under these names. The list never grows.
#[doc(hidden)]
pub use internal::{
    CellMap, Conditions, Extent, KnownCell, LogEntry, MAP_PATH, Mount, MountState, SessionStep,
    TOKEN_REVOKED, WRONG_CELL, append_to_run, batch_without_secrets, check_requests, decode_outcomes,
    decode_requests, encode_outcomes, max_batch_bytes,
};
