//! The result of a successful command, including those for which [`Answer`] has no variant.

use crate::Answer;

/// The result of a successful command. Unlike the released [`Answer`], this type can get more variants.
#[derive(Debug)]
pub(crate) enum Reply {
    /// An answer that means what its variant says.
    Plain(Answer),
    LeaseRenewed(Renewal),
    MirrorEnded(MirrorEnd),
}

impl Reply {
    pub(crate) const DONE: Reply = Reply::Plain(Answer::Done);
}

/// A lease of the keyspace was renewed. With this, a replica that cannot apply the entry can still answer its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Renewal {
    /// The lease's time to live in seconds; 0 if it has expired.
    pub ttl: i64,
    /// The revision of the keyspace.
    pub revision: i64,
}

/// A mirror was promoted or removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MirrorEnd {
    /// How many nodes or keys were deleted.
    pub deleted: u64,
    /// The last revision of the source that the mirror showed; 0 if there was none.
    pub revision: u64,
}
