//! Events for watches: one for each node that a command changed (guarantee E-1).

use std::sync::Arc;

use crate::names::id::{HandleId, SessionId};
use crate::names::path::Path;
use crate::names::principal::{AclNames, is_acl_file};
use crate::results::stat::NodeKind;
use crate::tree::node::Node;

/// A change of one node. The event is delivered after the change took effect: a client that reads then sees
/// this change or a later one (guarantee E-2).
///
/// A directory has no event of its own when a child is created or deleted: `Created` and `Deleted` of `/a/b`
/// tell that of `/a`. A command that creates missing ancestors produces one event for each, outermost first,
/// all with the same revision.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Event {
    /// The revision of the cell with this change.
    pub revision: u64,
    /// The node.
    pub path: Path,
    /// What happened to the node.
    pub change: Change,
    /// Distinguishes the node from earlier and later nodes of the same name.
    pub instance: u64,
    /// Its ACL names after the change, or when it was deleted. They decide who receives the event later.
    pub acl: Arc<AclNames>,
}

/// What happened to a node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Change {
    /// The node was created, with its first contents or value.
    Created {
        /// The kind of the node.
        kind: NodeKind,
    },
    /// The contents of a file were written.
    ContentsModified {
        /// The new content generation.
        generation: u64,
    },
    /// The value of a counter changed.
    CounterChanged {
        /// The new value.
        value: i64,
    },
    /// The node was deleted.
    Deleted,
    /// The ACL names were set.
    AclChanged {
        /// The new ACL generation.
        generation: u64,
    },
    /// A handle was given the lock.
    LockAcquired {
        /// The session of the handle.
        session: SessionId,
        /// The handle.
        handle: HandleId,
        /// The new lock generation.
        generation: u64,
        /// Whether other handles can hold the lock, too.
        shared: bool,
        /// Whether the handle waited in the queue, so that no answer to a call tells it about the lock.
        waited: bool,
    },
    /// A handle joined the queue of the lock, so the holders may want to release it (guarantee L-7). The
    /// event occurs when a handle begins to wait, and for new holders if others still wait. A handle that
    /// only tries to get the lock, and is refused, causes no event.
    LockWanted {
        /// Whether the waiting handle would share the lock.
        shared: bool,
    },
    /// A handle released the lock, or lost it because its session ended or the handle was revoked.
    LockReleased {
        /// The session of the handle.
        session: SessionId,
        /// The handle.
        handle: HandleId,
    },
    /// A handle no longer holds or waits for the lock, because the node was deleted.
    LockLost {
        /// The session of the handle.
        session: SessionId,
        /// The handle.
        handle: HandleId,
    },
    /// A handle on the node was closed, because its opener no longer has the rights with which it was opened
    /// (guarantee A-3).
    HandleClosed {
        /// The session of the handle.
        session: SessionId,
        /// The handle.
        handle: HandleId,
    },
}

impl Event {
    /// A change of this node.
    pub fn of(node: &Node, path: Path, revision: u64, change: Change) -> Event {
        Event { revision, path, change, instance: node.instance, acl: Arc::clone(&node.acl) }
    }

    /// Whether handles may have lost their rights (guarantee A-3), because ACL names changed, or a file that
    /// lists the principals of an ACL.
    pub fn changes_acls(&self) -> bool {
        let of_the_node = self.change.is_of_the_node();
        matches!(self.change, Change::AclChanged { .. }) || (of_the_node && is_acl_file(&self.path))
    }
}

impl Change {
    /// The handle in the event, with its session.
    pub fn handle(&self) -> Option<(SessionId, HandleId)> {
        match *self {
            Change::LockAcquired { session, handle, .. }
            | Change::LockReleased { session, handle }
            | Change::LockLost { session, handle }
            | Change::HandleClosed { session, handle } => Some((session, handle)),
            _ => None,
        }
    }

    /// The session that receives the event without watching the node, because its handle changed without a
    /// call of its own. The results of its own calls arrive in their responses.
    pub fn told_to(&self) -> Option<SessionId> {
        match *self {
            Change::LockAcquired { waited: false, .. } | Change::LockReleased { .. } => None,
            _ => self.handle().map(|(session, _)| session),
        }
    }

    /// Whether the node itself changed: its existence, its contents or its ACL names.
    pub fn is_of_the_node(&self) -> bool {
        let of_the_lock = matches!(self, Change::LockWanted { .. });
        !of_the_lock && self.handle().is_none()
    }
}
