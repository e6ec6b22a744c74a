//! The events of a watch: what has happened to nodes (guarantees E-1 to E-4).

use std::fmt;
use std::sync::Arc;

use bramah_wire::v1;
use serde::Serialize;

use crate::node::Kind;

/// An event on a node. A read that starts after the event sees this change or a later one (guarantee E-2).
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Event {
    /// The cell revision of the change. All changes of one command have the same revision.
    pub revision: u64,
    /// The node's path.
    pub path: String,
    /// What has happened.
    pub change: Change,
}

/// What has happened to a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Change {
    /// The node was created, with its initial contents or value.
    Created {
        /// The kind of the node.
        kind: Kind,
    },
    /// A file was written.
    ContentsModified {
        /// The new content generation.
        generation: u64,
    },
    /// A counter was incremented or set.
    CounterChanged {
        /// The new value.
        value: i64,
    },
    /// The node was deleted.
    Deleted,
    /// The ACL names were changed.
    AclChanged {
        /// The new ACL generation.
        generation: u64,
    },
    /// A handle acquired the lock.
    LockAcquired {
        /// The handle's session.
        session: u64,
        /// The handle.
        handle: u64,
        /// The new lock generation.
        generation: u64,
        /// Whether other handles can share the lock.
        shared: bool,
    },
    /// A session waits for the lock. A holder may want to release it (guarantee L-7).
    LockWanted {
        /// Whether that session requests the lock in shared mode.
        shared: bool,
    },
    /// A handle released the lock, or lost it because its session ended.
    LockReleased {
        /// The handle's session.
        session: u64,
        /// The handle.
        handle: u64,
    },
    /// The node was deleted while a handle held its lock, or waited for it.
    LockLost {
        /// The handle's session.
        session: u64,
        /// The handle.
        handle: u64,
    },
}

/// The kind of a [`Change`]. It selects the events that a watch reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
#[allow(missing_docs, reason = "each is the variant of `Change` with its name")]
pub enum EventKind {
    Created,
    ContentsModified,
    CounterChanged,
    Deleted,
    AclChanged,
    LockAcquired,
    LockWanted,
    LockReleased,
    LockLost,
}

impl EventKind {
    pub(crate) fn wire(self) -> i32 {
        use v1::event::Kind as Wire;
        let kind = match self {
            Self::Created => Wire::Created,
            Self::ContentsModified => Wire::ContentsModified,
            Self::CounterChanged => Wire::CounterChanged,
            Self::Deleted => Wire::Deleted,
            Self::AclChanged => Wire::AclChanged,
            Self::LockAcquired => Wire::LockAcquired,
            Self::LockWanted => Wire::LockWanted,
            Self::LockReleased => Wire::LockReleased,
            Self::LockLost => Wire::LockLost,
        };
        kind.into()
    }
}

impl Event {
    /// None: this version does not know the kind of event.
    pub(crate) fn of(event: v1::Event) -> Option<Self> {
        use v1::event::Kind as Wire;
        let v1::Event { revision, generation, value, session, handle, shared, .. } = event;
        let change = match event.kind() {
            Wire::Created => Change::Created { kind: event.node().into() },
            Wire::ContentsModified => Change::ContentsModified { generation },
            Wire::CounterChanged => Change::CounterChanged { value },
            Wire::Deleted => Change::Deleted,
            Wire::AclChanged => Change::AclChanged { generation },
            Wire::LockAcquired => Change::LockAcquired { session, handle, generation, shared },
            Wire::LockWanted => Change::LockWanted { shared },
            Wire::LockReleased => Change::LockReleased { session, handle },
            Wire::LockLost => Change::LockLost { session, handle },
            Wire::Unspecified => return None,
        };
        Some(Self { revision, path: event.path, change })
    }
}

/// What a [`Watch`](crate::Watch) reports.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WatchEvent {
    /// A node has changed. The watches of a client share the event.
    Happened(Arc<Event>),
    /// Events may have been missed, and [`Watch::gap_reason`](crate::Watch::gap_reason) says why. Read the watched
    /// nodes again. All later events are delivered.
    Gap {
        /// Events up to this revision may be missing.
        resume: u64,
    },
}

/// Why a watch has a [gap](WatchEvent::Gap).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum GapReason {
    /// The application read too slowly, and the client dropped events.
    Overflow,
    /// The cell no longer has the events.
    TooOld,
    /// A mount changed, or a watch that spans several cells was to start in the past.
    MountChanged,
    /// The cell's revision is below that of the watch, as after a rollback. Earlier events may have been undone.
    WentBack,
    /// The cell was founded again, restored or recovered. Earlier events may have been undone.
    NewHistory,
}

impl GapReason {
    /// The name that the clients of all languages use, such as `too_old`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Overflow => "overflow",
            Self::TooOld => "too_old",
            Self::MountChanged => "mount_changed",
            Self::WentBack => "went_back",
            Self::NewHistory => "new_history",
        }
    }

    /// The reason for two gaps that are reported as one. Later variants say more.
    pub(crate) fn merge(self, other: Self) -> Self {
        std::cmp::max_by_key(self, other, |reason| *reason as u8)
    }
}

impl fmt::Display for GapReason {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Overflow => "the events were read too slowly",
            Self::TooOld => "the cell no longer has the events",
            Self::MountChanged => "the nodes have moved, or are in several cells",
            Self::WentBack => "the cell has lost the revision of the watch",
            Self::NewHistory => "the cell was founded again, restored or recovered",
        })
    }
}
