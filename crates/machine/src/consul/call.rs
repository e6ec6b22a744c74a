//! What a replica asks of the table, and what it learns. The order of fields and variants in a call is a durable format.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::keys::Entry;
use super::sessions::{Session, Terms, Uuid};
use crate::keyspace::Origin;
use crate::names::path::Path;
use crate::results::rejection::Rejection;

/// A numbered operation, which is done once however often it is sent (guarantee U-1).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call {
    pub origin: Origin,
    pub operation: Operation,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Creates the table, unless it exists.
    Open,
    /// Takes all steps or none. Each sees what those before it have done.
    Txn(Vec<Step>),
    Create(Uuid, Arc<Terms>),
    Renew(Uuid),
    End(Uuid),
    /// Advances the time of the cell.
    Upkeep {
        ends_sessions: bool,
    },
    Edit(Edit),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    pub verb: Verb,
    pub key: Arc<str>,
    /// For the verbs that write one.
    pub value: Bytes,
    pub flags: u64,
}

/// A number is the `ModifyIndex` that the key must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verb {
    Set,
    Cas(u64),
    Lock(Uuid),
    Unlock(Uuid),
    Delete,
    DeleteCas(u64),
    DeleteTree,
    Get,
    GetOrEmpty,
    GetTree,
    CheckSession(Option<Uuid>),
    CheckIndex(u64),
    CheckNotExists,
}

impl Verb {
    pub fn deletes(self) -> bool {
        matches!(self, Verb::Delete | Verb::DeleteCas(_) | Verb::DeleteTree)
    }

    pub fn writes(self) -> bool {
        self.deletes() || matches!(self, Verb::Set | Verb::Cas(_) | Verb::Lock(_) | Verb::Unlock(_))
    }

    /// Its name in Consul's API.
    pub fn name(self) -> &'static str {
        match self {
            Verb::Set => "set",
            Verb::Cas(_) => "cas",
            Verb::Lock(_) => "lock",
            Verb::Unlock(_) => "unlock",
            Verb::Delete => "delete",
            Verb::DeleteCas(_) => "delete-cas",
            Verb::DeleteTree => "delete-tree",
            Verb::Get => "get",
            Verb::GetOrEmpty => "get-or-empty",
            Verb::GetTree => "get-tree",
            Verb::CheckSession(_) => "check-session",
            Verb::CheckIndex(_) => "check-index",
            Verb::CheckNotExists => "check-not-exists",
        }
    }
}

/// Changes files of the registry in one transaction of the tree, unless one of them has changed meanwhile.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edit(pub Vec<FileEdit>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileEdit {
    pub path: Path,
    /// The revision at which the file last changed; `None` if it must not exist.
    pub known: Option<u64>,
    /// Its contents and its attachment; `None` deletes it.
    pub new: Option<(Bytes, Bytes)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    Done,
    /// The results of a transaction, each with the number of its step.
    Entries(Vec<(usize, Arc<str>, Arc<Entry>)>),
    Session(Session),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// These steps of a transaction have failed.
    Steps(Vec<(usize, Error)>),
    /// The key is not as the step expects. It has this.
    Mismatch(Option<Arc<Entry>>),
    /// The lock of the key is delayed.
    Delayed,
    NoSession(Uuid),
    TooManySessions,
    TooLarge,
    /// The quota of this prefix has no room.
    OverQuota(String),
    Denied,
    /// A file of an edit has changed meanwhile.
    Overtaken,
    Rejected(Box<Rejection>),
}

impl<T: Into<Rejection>> From<T> for Error {
    fn from(rejection: T) -> Error {
        Error::Rejected(Box::new(rejection.into()))
    }
}

/// What the front end of this replica learns from the entries that it applies.
#[derive(Debug, Default)]
pub struct News {
    /// The [`Origin::sender`] of this replica.
    pub sender: Option<u64>,
    /// The result of each of its calls, by number.
    pub replies: Vec<(u64, Result<Reply, Error>)>,
    /// The keys that have changed.
    pub keys: Vec<Arc<str>>,
}
