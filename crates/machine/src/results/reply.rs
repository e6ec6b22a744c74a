//! The result of a successful command, including those for which [`Answer`] has no variant.

use serde::{Deserialize, Serialize};

use crate::names::id::HandleId;
use crate::results::notice::Notice;
use crate::results::outcome::Answer;

/// The result of a successful command. Unlike the released [`Answer`], this type can get more variants.
/// They go last, because the order is part of the [durable format](crate::results::response).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "internal; a front end must handle each new variant")]
pub enum Reply {
    /// An answer that means what its variant says.
    Plain(Answer),
    /// A lease of the keyspace was renewed.
    LeaseRenewed(Renewal),
    /// A mirror was promoted or removed.
    MirrorEnded(MirrorEnd),
    /// A handle was opened.
    Opened(Opened),
    /// The handle is in the queue of a lock that is withheld.
    Withheld {
        /// The length of the queue, including this handle.
        waiters: u64,
        /// Why, and until when.
        notice: Box<Notice>,
    },
    /// The result of renewing one of Consul's sessions, for a replica that cannot apply the entry.
    ConsulRenewal {
        /// Whether the session still existed, and was renewed.
        is_alive: bool,
    },
}

impl Reply {
    pub(crate) const DONE: Reply = Reply::Plain(Answer::Done);
}

/// A lease of the keyspace was renewed. With this, a replica that cannot apply the entry can still answer its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Renewal {
    /// The lease's time to live in seconds; 0 if it has expired.
    pub ttl: i64,
    /// The revision of the keyspace.
    pub revision: i64,
}

/// A mirror was promoted or removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MirrorEnd {
    /// How many nodes or keys were deleted.
    pub deleted: u64,
    /// The last revision of the source that the mirror showed; 0 if there was none.
    pub revision: u64,
}

/// A handle was opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Opened {
    /// The handle.
    pub handle: HandleId,
    /// The instance of the node.
    pub instance: u64,
    /// Whether the command created the node.
    pub created: bool,
    /// If the handle has also acquired the lock: its generation, and whether it is shared.
    pub acquired: Option<(u64, bool)>,
    /// Whether the node [has moved](crate::internal::has_moved) here from another cell.
    pub has_moved: bool,
}

impl From<Answer> for Reply {
    fn from(answer: Answer) -> Reply {
        Reply::Plain(answer)
    }
}

impl From<()> for Reply {
    fn from((): ()) -> Reply {
        Reply::DONE
    }
}
