//! The replicated state of a cell: a tree of nodes, sessions, locks, the responses kept for retries, and
//! etcd's [`keyspace`].
//!
//! The crate is deterministic. A [`Batch`] of requests with the leader's time goes in; outcomes and events
//! come out. It has no I/O, clock, thread, randomness or async, so every replica that applies the same
//! batches reaches the same [`State`], with the same [`State::digest`].
//!
//! # How a call reaches another cell
//!
//! The state contains a *map* of other cells and of mounts (`cell_map.rs`), and refuses paths that the cell
//! does not own (`ownership.rs`). Cells never forward calls. After a refusal, the client reads the map, opens
//! a session in the owner, and sends the call there (`client/api/routing.rs`). The client also merges
//! listings and watches, and takes the steps that change a mount. Over HTTP, the replica redirects.
//!
//! A restored cell cannot know what it gave away later. It owns nothing (`state/fence.rs`) until its leader
//! has asked the other cells (`server-mirrors/fence.rs`), or the operator has resumed it.

// Each module uses only modules above it. `cargo xtask tidy` checks this.
mod version;
#[doc(hidden)]
pub mod planted;
mod path;
mod limits;
mod id;
mod sequencer;
mod acl;
mod acl_text;
mod stat;
mod invalid;
mod outcome;
mod mirror_table;
mod cell_map;
mod embargo;
mod reply;
mod rejection;
mod response;
mod acl_names;
mod kept;
mod shares;
mod keys;
mod answers;
mod session;
mod node;
mod acl_files;
mod quota;
mod event;
mod tree;
mod handle;
mod lock_delay;
mod former_holders;
mod lock;
mod declarations;
mod timeline;
pub mod keyspace;
#[allow(missing_docs, clippy::exhaustive_enums, clippy::exhaustive_structs, reason = "internal")]
mod consul;
mod history;
mod state;
mod caller;
mod command;
mod map_change;
#[doc(hidden)]
pub mod mirror;
mod capacity;
mod op;
mod disguise;
mod tagged;
mod ownership;
mod permissions;
#[allow(missing_docs, clippy::exhaustive_enums, clippy::exhaustive_structs, reason = "internal")]
mod consul_rules;
#[doc(hidden)]
pub mod caching;
mod conditions;
mod batch;
mod remedies;
mod urgency;
mod relocation;
mod invariants;
mod snapshot;
mod apply;
mod commitments;
mod new_cell;
mod secrets;
#[doc(hidden)]
pub mod internal;
#[cfg(test)]
mod testing;

pub use acl::{AclNames, MAX_PRINCIPAL_BYTES, Principal, Right};
pub use acl_text::text_lines;
pub use apply::Moment;
pub use batch::{Batch, BatchBuilder, BatchError, MAX_BATCH_BYTES, MAX_BATCH_REQUESTS, MAX_REQUEST_BYTES};
pub use command::{
    Acquire, CancelAcquire, CloseHandles, Command, Comparison, ConfirmAnswers, CreateDirectory, Creation,
    DeclareCache, Delete, DeleteTree, EndSession, ExpireSession, Guard, Increment, MAX_CONTENTS_BYTES,
    OnHandle, OpenNode, OpenSession, RaiseVersion, Release, Request, ResetCounter, RevokeHandle, SetAcl,
    SetContents, SetQuota, SetSequencer, Txn, TxnOperation, Verb,
};
pub use event::{Change, Event};
pub use handle::{
    HANDLES_SHARE, Handle, MAX_HANDLE_NAMES_BYTES, MAX_HANDLES, MAX_HANDLES_PER_SESSION, Mode, Place,
};
pub use history::History;
pub use id::{HandleId, SessionId};
pub use invalid::{Invalid, TxnPart};
pub use keys::{
    KEY_RETENTION_MS, KEYS_SHARE_BYTES, MAX_KEYS, MAX_KEYS_BYTES, MAX_SESSION_NONCES,
    MAX_SESSION_NONCES_BYTES, SESSION_NONCE_RETENTION_MS,
};
pub use limits::{
    MAX_CACHED_SUBTREES, MAX_CACHED_SUBTREES_BYTES, MAX_CLIENT_BYTES, MAX_DELETED, MAX_KEY_BYTES,
    MAX_LEASE_MS, MAX_LOCK_DELAY_MS, MAX_QUOTAS, MAX_TXN_PARTS, MIN_LEASE_MS,
};
pub use lock::{Lock, MAX_WAITERS, Waiter};
pub use node::{File, Kind, Node};
pub use outcome::{Answer, Outcome, QuotaKind, RangeLimit, Refusal};
pub use path::{InvalidPath, MAX_COMPONENT_BYTES, MAX_DEPTH, MAX_PATH_BYTES, Path};
#[allow(deprecated, reason = "existing programs use it")]
pub use permissions::Verdicts;
pub use permissions::{Permissions, Readable};
pub use quota::{Quota, Usage};
pub use sequencer::Sequencer;
pub use session::{
    Identity, KEPT_SHARE_BYTES, MAX_KEPT_ANSWERS, MAX_KEPT_BYTES, MAX_KEPT_PER_SESSION, MAX_NUMBERS_AHEAD,
    MAX_SESSIONS, SECRET_BYTES, SESSIONS_SHARE, Session, max_sessions,
};
pub use snapshot::SnapshotError;
pub use stat::{DirectoryEntry, FileContents, NodeKind, Stat};
pub use state::State;
pub use version::{HISTORY_VERSION, NEWEST_VERSION, OLDEST_VERSION};

// These were released under these names. The list never grows.
#[doc(hidden)]
pub use internal::{
    CellMap, Conditions, Extent, KnownCell, LogEntry, MAP_PATH, Mount, MountState, SessionStep,
    TOKEN_REVOKED, WRONG_CELL, append_to_run, batch_without_secrets, check_requests, decode_outcomes,
    decode_requests, encode_outcomes, max_batch_bytes,
};
