//! The commands. Each file contains the arguments of one, its [definition], and its tests. `op.rs` lists them.
//!
//! A command never recognises its own retry, and does not check what it states as its facts. `apply` does both first.
//!
//! # How a lock changes hands
//!
//! A client opens the node, which gives it a *handle*, and asks for the lock through it. A free lock comes
//! with the handle. Otherwise the answer is at once *held* or *waits*, so no call waits inside the cell.
//!
//! 1. When `Release` is applied, the first handle in the queue gets the lock in the same step (`grant_next`
//!    in `machine/state/locks.rs`). This grant is an event.
//! 2. The event reaches the session of the new holder, which needs no watch for it
//!    (`server-grpc/session/notifications.rs`).
//! 3. The client records the state, and wakes the caller that waits (`client/session/lock_state.rs`).
//!
//! If the holder dies, the leader ends its session when the lease expires, and the lock passes on after the
//! lock-delay (`cell/leader`). A deletion, an ACL change and a restore also begin a lock-delay, which
//! outlasts the holder's trust (`machine/state/lock_delays.rs`). On a new connection, a replica first reports
//! which handles of the session hold a lock or wait for one, so a client misses no grant.

use serde::{Deserialize, Serialize};

pub(crate) mod caller;
pub(crate) mod definition;
mod metering;
mod session;
mod set_contents;
mod create_directory;
mod counter;
mod set_acl;
pub(crate) mod prefix_quota;
mod delete;
mod lock;
mod open_node;
mod open_options;
mod on_handle;
mod txn;
pub(crate) mod raise_version;
mod pass_time;
mod keyspace;
mod confirm_answers;
mod declare_cache;
mod lapse;
mod spare;
mod unused_service;
mod enable_groups;
mod note_members;
mod note_progress;
mod begin_timeline;
mod lift_fence;
mod set_capacity;
mod moving;
pub(crate) mod map_change;
#[allow(missing_docs, clippy::exhaustive_enums, clippy::exhaustive_structs, reason = "internal")]
pub(crate) mod consul;

pub use begin_timeline::BeginTimeline;
pub use confirm_answers::ConfirmAnswers;
pub use counter::{Increment, ResetCounter};
pub use create_directory::CreateDirectory;
pub use declare_cache::DeclareCache;
pub use delete::{Delete, DeleteTree};
pub use enable_groups::EnableGroups;
pub use lapse::{RecordLapses, RevokeSession, is_revoked, lapse_of, lapses};
pub use lift_fence::LiftFence;
pub use lock::{Acquire, CancelAcquire, Release, SetSequencer};
pub use moving::{Consequence, Move, MoveStep};
pub use note_members::NoteMembers;
pub use note_progress::NoteProgress;
pub use on_handle::{OnHandle, Verb};
pub use open_node::{CloseHandles, Creation, OpenNode, RevokeHandle};
pub use raise_version::RaiseVersion;
pub use session::{EndSession, ExpireSession, OpenSession};
pub use set_acl::{SetAcl, SetQuota};
pub use set_capacity::SetCapacity;
pub use set_contents::{MAX_CONTENTS_BYTES, SetContents};
pub use spare::{SetSpare, spares, standbys};
pub use txn::{Comparison, Guard, Txn, TxnOperation};
pub use unused_service::{RemoveUnusedService, is_unused_service};

use self::definition::{Context, Definition, Facts, respond};
use self::metering::{check_work, metered};
use self::pass_time::PassTime;
use crate::keyspace::Call;
use crate::names::path::Path;
use crate::results::response::Response;
use crate::sessions::session::Identity;

/// A command and its sender. The cell executes it exactly once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Request {
    /// Distinguishes a retry from a new command.
    pub identity: Identity,
    /// The command.
    pub command: Command,
}

impl Request {
    /// Whether the state can distinguish a duplicate of this request from a new one, so that it may be sent
    /// again.
    pub fn recognises_copies(&self) -> bool {
        self.identity.recognises_copies() || matches!(self.command, Command::Keyspace(_))
    }
}

/// Every command that can change the state. The order of the variants is part of the durable format: add new
/// ones at the end, and never reorder them (docs/formats.md).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Command {
    /// Opens a session.
    OpenSession(OpenSession),
    /// Ends a session at the request of its client.
    EndSession(EndSession),
    /// Ends a session because the leader saw its lease run out.
    ExpireSession(ExpireSession),
    /// Writes the contents of a file.
    SetContents(SetContents),
    /// Creates a directory.
    CreateDirectory(CreateDirectory),
    /// Deletes a node.
    Delete(Delete),
    /// Adds to a counter.
    Increment(Increment),
    /// Sets a counter to a value.
    ResetCounter(ResetCounter),
    /// Opens a handle.
    OpenNode(OpenNode),
    /// Closes handles.
    CloseHandles(CloseHandles),
    /// Closes a handle that its ACL no longer allows.
    RevokeHandle(RevokeHandle),
    /// Acquires a lock, or joins its queue.
    Acquire(Acquire),
    /// Leaves the queue of a lock.
    CancelAcquire(CancelAcquire),
    /// Releases a lock.
    Release(Release),
    /// Ties a handle to a lock.
    SetSequencer(SetSequencer),
    /// Changes the node on which a handle is open.
    OnHandle(OnHandle),
    /// Sets the ACL names of a node.
    SetAcl(SetAcl),
    /// Sets the quota of a directory.
    SetQuota(SetQuota),
    /// Deletes a node and everything below it.
    DeleteTree(DeleteTree),
    /// Checks guards and executes several operations atomically.
    Txn(Txn),
    /// Only advances the cell time, so that lock-delays end. Only the leader sends it.
    PassTime,
    /// Raises the cell version from this point on. Only the leader sends it.
    RaiseVersion(RaiseVersion),
    /// Forgets answers that clients have received. Only replicas send it.
    ConfirmAnswers(ConfirmAnswers),
    /// Changes the keyspace. It has no session and no key, because it does its own deduplication.
    Keyspace(Box<Call>),
    /// Allows a session to cache a subtree.
    DeclareCache(DeclareCache),
}

/// Passes each variant of [`Command`] on to the definition of its arguments.
macro_rules! released_commands {
    ($($variant:ident)*) => {
        impl Command {
            fn facts_of_variant(&self) -> Facts<'_> {
                match self {
                    $(Command::$variant(command) => command.facts(),)*
                    Command::PassTime => PassTime.facts(),
                }
            }

            fn apply_variant(self, context: Context<'_>) -> Response {
                match self {
                    $(Command::$variant(command) => respond(command, context),)*
                    Command::PassTime => respond(PassTime, context),
                }
            }
        }
    };
}

released_commands! {
    OpenSession EndSession ExpireSession SetContents CreateDirectory Delete Increment ResetCounter OpenNode CloseHandles RevokeHandle
    Acquire CancelAcquire Release SetSequencer OnHandle SetAcl SetQuota DeleteTree Txn RaiseVersion
    ConfirmAnswers Keyspace DeclareCache
}

impl Definition for Command {
    fn facts(&self) -> Facts<'_> {
        self.facts_of_variant()
    }

    fn apply(self, context: Context<'_>) -> Response {
        // A transaction meters each of its operations, and an opening only its main part. The keyspace has no nodes.
        if matches!(self, Command::Txn(_) | Command::OpenNode(_) | Command::Keyspace(_)) {
            return self.apply_variant(context);
        }
        check_work(context.state, self.creates_ancestors_of())?;
        metered(context, |context| self.apply_variant(context))
    }
}

impl Command {
    /// The node whose missing ancestors a command would create.
    fn creates_ancestors_of(&self) -> Option<&Path> {
        match self {
            Command::SetContents(SetContents { path, parents: true, .. })
            | Command::CreateDirectory(CreateDirectory { path, parents: true })
            | Command::Increment(Increment { path, create: true, .. })
            | Command::ResetCounter(ResetCounter { path, create: true, .. }) => Some(path),
            _ => None,
        }
    }
}
