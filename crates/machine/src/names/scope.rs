//! Names a subtree or a prefix of keys, for mirrors and embargoes.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::names::path::Path;

/// A part of a cell's data.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "a cell has these two kinds of data")]
pub enum Scope {
    /// A node and everything below it.
    Tree(Path),
    /// The keys of the keyspace with a prefix.
    Keys(Bytes),
}

impl Scope {
    /// Whether all of `other` is in this scope.
    pub fn contains(&self, other: &Scope) -> bool {
        match (self, other) {
            (Scope::Tree(top), Scope::Tree(path)) => path == top || path.is_below(top),
            (Scope::Keys(prefix), Scope::Keys(key)) => key.starts_with(prefix),
            _ => false,
        }
    }

    /// Whether the scopes have anything in common.
    pub fn overlaps(&self, other: &Scope) -> bool {
        self.contains(other) || other.contains(self)
    }

    /// The path or the prefix.
    pub fn as_bytes(&self) -> &[u8] {
        match self {
            Scope::Tree(top) => top.as_str().as_bytes(),
            Scope::Keys(prefix) => prefix,
        }
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Scope::Tree(top) => top.fmt(formatter),
            Scope::Keys(prefix) => write!(formatter, "the prefix {:?}", String::from_utf8_lossy(prefix)),
        }
    }
}
