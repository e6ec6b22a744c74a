//! Why a command or a read was refused, including the reasons for which [`Refusal`] has no variant.

use serde::{Deserialize, Serialize};

use crate::names::path::Path;
use crate::results::notice::Notice;
use crate::results::outcome::Refusal;

/// Why a command or a read was refused. Unlike the released [`Refusal`], this type can get more variants. They go last,
/// because the order is part of the [durable format](crate::results::response).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "internal; a front end must handle each new variant")]
pub enum Rejection {
    /// A refusal that means what its variant says.
    Plain(Refusal),
    /// This cell does not own the path, or the caller's map is out of date (guarantee M-1).
    WrongCell {
        /// Who owns the path, and what to do.
        why: String,
    },
    /// The caller's token was revoked.
    TokenRevoked,
    /// The command was made for an earlier position of its mirror.
    MirrorOvertaken,
    /// The lock is withheld.
    Withheld {
        /// The node.
        path: Path,
        /// The number of waiting handles.
        waiters: u64,
        /// Why, and until when.
        notice: Box<Notice>,
    },
}

impl From<Refusal> for Rejection {
    fn from(refusal: Refusal) -> Rejection {
        Rejection::Plain(refusal)
    }
}

impl Rejection {
    /// Changes it, if it is a plain refusal.
    pub(crate) fn map_plain(self, change: impl FnOnce(Refusal) -> Refusal) -> Rejection {
        if let Rejection::Plain(refusal) = self { Rejection::Plain(change(refusal)) } else { self }
    }
}
