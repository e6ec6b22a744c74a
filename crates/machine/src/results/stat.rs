//! What can be read of a node: its metadata, and the contents of files and directories.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::names::principal::AclNames;

/// The kind of a node (guarantee N-3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum NodeKind {
    /// It holds other nodes.
    Directory,
    /// It holds bytes, which are read and written as a whole.
    File,
    /// It holds a signed 64-bit integer.
    Counter,
}

impl fmt::Display for NodeKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            NodeKind::Directory => "directory",
            NodeKind::File => "file",
            NodeKind::Counter => "counter",
        })
    }
}

/// The metadata of a node (guarantee N-5).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Stat {
    /// The kind of the node.
    pub kind: NodeKind,
    /// Greater than that of any earlier node with this name.
    pub instance: u64,
    /// Grows with each write of the contents or change of the counter. It is 1 when the node is created.
    pub content_generation: u64,
    /// Grows each time the lock of the node is acquired.
    pub lock_generation: u64,
    /// Grows each time the ACL names of the node are written.
    pub acl_generation: u64,
    /// XXH3-64 of the contents of a file; for other kinds, of no bytes.
    pub checksum: u64,
    /// The number of bytes of a file; 8 for a counter, and 0 for a directory.
    pub length: u64,
    /// The number of nodes in a directory; 0 for other kinds.
    pub children: u64,
    /// The revision that created the node; 0 for the root.
    pub created_revision: u64,
    /// The revision that last changed the node. The creation and deletion of nodes in a directory do not change it.
    pub modified_revision: u64,
    /// Whether the node is deleted when no handle has it open (guarantee N-4).
    pub ephemeral: bool,
    /// The ACLs that say who may do what with it.
    pub acl: AclNames,
}

impl Stat {
    /// What a caller learns of a node that it may not read: the kind, which the listing of the directory shows.
    pub(crate) fn hidden(kind: NodeKind) -> Stat {
        Stat {
            kind,
            instance: 0,
            content_generation: 0,
            lock_generation: 0,
            acl_generation: 0,
            checksum: 0,
            length: 0,
            children: 0,
            created_revision: 0,
            modified_revision: 0,
            ephemeral: false,
            acl: AclNames::default(),
        }
    }

    /// Whether the caller may not read the node, and learns only its kind. No node has the instance 0.
    pub fn is_hidden(&self) -> bool {
        self.instance == 0
    }
}

/// An entry in the listing of a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct DirectoryEntry {
    /// The last component of the node's name.
    pub name: String,
    /// The metadata of the node.
    pub stat: Stat,
}

/// The contents of a file, with its metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct FileContents {
    /// The bytes, which are shared with the state and not copied.
    pub contents: Bytes,
    /// The metadata of the file.
    pub stat: Stat,
}
