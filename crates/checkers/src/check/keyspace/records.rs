//! What is recorded of the keyspace. Times are those of the checker's clock, in nanoseconds.

use std::collections::BTreeMap;

use bramah_etcd::keyspace::KeyRange;
use bramah_etcd::pb::{Event, KeyValue};
use bytes::Bytes;

/// All records of a run.
#[derive(Clone, Debug, Default)]
pub struct Records {
    /// The revisions from 2 on: an empty keyspace has revision 1.
    pub revisions: BTreeMap<i64, Revision>,
    /// Reads, writes and transactions.
    pub calls: Vec<Call>,
    /// The compactions that clients asked for.
    pub compactions: Vec<Compaction>,
    /// A watch that is resumed counts as a new one.
    pub watches: Vec<Watch>,
    /// A call made before this time may have been done although it was refused, because the network replayed a
    /// connection.
    pub doubted_until: u64,
    /// A call made before this time may have been done several times, because the network replayed the connection of a
    /// client. etcd's protocol has nothing by which to recognise such a copy.
    pub copied_until: u64,
}

/// The changes that share a revision.
#[derive(Clone, Debug)]
pub struct Revision {
    /// It existed by this time.
    pub seen: u64,
    /// In their order.
    pub changes: Vec<Change>,
}

/// A put or a deletion of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The key.
    pub key: Bytes,
    /// The new value and lease; `None` for a deletion.
    pub put: Option<(Bytes, i64)>,
}

/// A call and its result.
#[derive(Clone, Debug)]
pub struct Call {
    /// When it was made.
    pub invoked: u64,
    /// When its outcome arrived, if one did.
    pub returned: u64,
    /// What was asked.
    pub request: Request,
    /// What came of it.
    pub outcome: Outcome,
}

/// A transaction. A plain read, put or deletion is one with a single step.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// A key, and the revision at which it must have been changed last; 0 if it must not exist.
    pub guard: Option<(Bytes, i64)>,
    /// The steps if the guard holds.
    pub then: Vec<Step>,
    /// The steps if it does not.
    pub otherwise: Vec<Step>,
    /// Whether the replica may answer from its own state, however old that is.
    pub serializable: bool,
}

/// A part of a transaction.
#[derive(Clone, Debug)]
pub enum Step {
    /// Reads a range at a revision; 0 stands for the newest.
    Read(KeyRange, i64),
    /// Writes a key.
    Put {
        /// The key.
        key: Bytes,
        /// No other put has this value. `None` keeps the value that the key has, and does not ask for it.
        value: Option<Bytes>,
        /// 0 for none.
        lease: i64,
    },
    /// Deletes a range.
    Delete(KeyRange),
}

/// What a client learned about its call.
#[derive(Clone, Debug)]
pub enum Outcome {
    /// It was done.
    Answered(Reply),
    /// It was not done, because it reads a compacted revision.
    Compacted,
    /// It was not done, because it reads a revision that does not exist yet.
    FutureRevision,
    /// It was certainly not done, for another reason.
    Refused,
    /// It may have been done.
    Unknown,
}

/// The answer to a call.
#[derive(Clone, Debug, PartialEq)]
pub struct Reply {
    /// The revision of the keyspace after the call.
    pub revision: i64,
    /// Whether the guard held.
    pub succeeded: bool,
    /// For each step, the keys that it read, replaced or deleted.
    pub found: Vec<Vec<KeyValue>>,
}

/// A request to compact the history.
#[derive(Clone, Copy, Debug)]
pub struct Compaction {
    /// The oldest revision that stays.
    pub revision: i64,
    /// When it was made.
    pub invoked: u64,
    /// When it was acknowledged.
    pub acknowledged: Option<u64>,
}

/// What a watch asks for.
#[derive(Clone, Debug, Default)]
pub struct WatchOptions {
    /// The keys.
    pub range: KeyRange,
    /// The first revision. A request may have 0 for the next one, but a record has the revision that this stood for.
    pub start: i64,
    /// Whether events come with the version before them.
    pub with_previous: bool,
    /// Whether it wants only deletions.
    pub without_puts: bool,
}

/// A watch that a replica has created.
#[derive(Clone, Debug)]
pub struct Watch {
    /// The address of the replica.
    pub replica: String,
    /// What it asked for.
    pub options: WatchOptions,
    /// What it was told, and when.
    pub messages: Vec<(u64, Message)>,
}

/// A response to a watch.
#[derive(Clone, Debug)]
pub enum Message {
    /// All events of some revisions.
    Events(Vec<Event>),
    /// All events up to this revision were sent.
    Progress(i64),
    /// The watch has ended, because the history begins only at this revision.
    Compacted(i64),
}

impl Request {
    /// A single step without a guard.
    pub fn of(step: Step) -> Self {
        Self { then: vec![step], ..Self::default() }
    }

    pub(super) fn branch(&self, succeeded: bool) -> &[Step] {
        if succeeded { &self.then } else { &self.otherwise }
    }

    pub(super) fn steps(&self) -> impl Iterator<Item = &Step> {
        self.then.iter().chain(&self.otherwise)
    }
}

impl Records {
    /// The newest revision at which anybody had asked for a compaction by this time.
    pub(super) fn compacted_at_most(&self, at: u64) -> i64 {
        self.compactions.iter().filter(|it| it.invoked <= at).map(|it| it.revision).max().unwrap_or(0)
    }

    /// The newest revision at which a compaction was acknowledged before this time.
    pub fn compacted_at_least(&self, at: u64) -> i64 {
        let done = self.compactions.iter().filter(|it| it.acknowledged.is_some_and(|time| time < at));
        done.map(|it| it.revision).max().unwrap_or(0)
    }
}
