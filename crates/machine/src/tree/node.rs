//! A node with its contents, as the tree holds it and a snapshot stores it (guarantees N-3, N-5).

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use crate::names::path::Path;
use crate::names::principal::AclNames;
use crate::results::outcome::Refusal;
use crate::results::stat::{FileContents, NodeKind, Stat};

/// A node. The order of the fields is part of the durable format (docs/formats.md).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Node {
    /// The kind of the node, with its contents.
    pub kind: Kind,
    /// Greater than that of any earlier node with this name: the whole cell has one count.
    pub instance: u64,
    /// Grows with each change of the contents, and starts at 1 in each instance, or higher in a restored cell.
    pub content_generation: u64,
    /// Grows each time the lock is acquired.
    pub lock_generation: u64,
    /// Grows each time the ACL names are set.
    pub acl_generation: u64,
    /// The revision that created the node.
    pub created_revision: u64,
    /// The revision that last changed the node.
    pub modified_revision: u64,
    /// The number of handles that have the node open, if it is deleted with the last of them (guarantee N-4). `None`
    /// for a permanent node.
    pub ephemeral: Option<u64>,
    /// The ACLs that say who may do what with it (guarantee A-1).
    pub acl: Arc<AclNames>,
}

/// The contents of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Kind {
    /// It holds other nodes.
    Directory {
        /// The number of nodes directly in it.
        children: u64,
    },
    /// It holds bytes.
    File(File),
    /// It holds a number.
    Counter(i64),
}

/// The bytes of a file with their checksum, which is computed once, because every stat and listing contains it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Bytes", into = "Bytes")]
pub struct File {
    contents: Bytes,
    checksum: u64,
}

impl File {
    /// The bytes.
    pub fn contents(&self) -> &Bytes {
        &self.contents
    }

    /// XXH3-64 of the bytes.
    pub fn checksum(&self) -> u64 {
        self.checksum
    }

    pub(crate) fn relocate(&mut self) {
        self.contents = Bytes::copy_from_slice(&self.contents);
    }
}

impl From<Bytes> for File {
    fn from(contents: Bytes) -> File {
        let checksum = XxHash3_64::oneshot(&contents);
        File { contents, checksum }
    }
}

impl From<File> for Bytes {
    fn from(file: File) -> Bytes {
        file.contents
    }
}

impl Kind {
    /// The kind without the contents.
    pub fn tag(&self) -> NodeKind {
        match self {
            Kind::Directory { .. } => NodeKind::Directory,
            Kind::File(_) => NodeKind::File,
            Kind::Counter(_) => NodeKind::Counter,
        }
    }
}

impl Node {
    pub(crate) fn new(kind: Kind, instance: u64, revision: u64, properties: NewNode) -> Node {
        Node {
            kind,
            instance,
            content_generation: 1,
            lock_generation: 0,
            acl_generation: 0,
            created_revision: revision,
            modified_revision: revision,
            ephemeral: properties.ephemeral.then_some(0),
            acl: properties.acl.unwrap_or_default(),
        }
    }

    /// Sets the generations as they are in a new node whose contents have this generation.
    pub(crate) fn restart_generations(&mut self, first: u64) {
        self.content_generation = first;
        self.lock_generation = first.saturating_sub(1);
        self.acl_generation = first.saturating_sub(1);
    }

    /// The metadata of the node.
    pub fn stat(&self) -> Stat {
        let (length, checksum, children) = match &self.kind {
            Kind::Directory { children } => (0, XxHash3_64::oneshot(&[]), *children),
            Kind::File(file) => (file.contents.len() as u64, file.checksum, 0),
            Kind::Counter(_) => (8, XxHash3_64::oneshot(&[]), 0),
        };
        Stat {
            kind: self.kind.tag(),
            instance: self.instance,
            content_generation: self.content_generation,
            lock_generation: self.lock_generation,
            acl_generation: self.acl_generation,
            checksum,
            length,
            children,
            created_revision: self.created_revision,
            modified_revision: self.modified_revision,
            ephemeral: self.ephemeral.is_some(),
            acl: (*self.acl).clone(),
        }
    }

    /// Sets the contents or the value.
    pub(crate) fn hold(&mut self, kind: Kind, revision: u64) {
        self.kind = kind;
        self.content_generation += 1;
        self.modified_revision = revision;
    }

    /// Whether the node has ACL names.
    pub(crate) fn is_guarded(&self) -> bool {
        *self.acl != AclNames::default()
    }

    pub(crate) fn wrong_kind(&self, path: &Path, wanted: NodeKind) -> Refusal {
        Refusal::WrongKind { path: path.clone(), is: self.kind.tag(), wanted }
    }

    /// The contents and metadata of a file. `path` is for the refusal.
    pub(crate) fn as_file(&self, path: &Path) -> Result<FileContents, Refusal> {
        match &self.kind {
            Kind::File(file) => Ok(FileContents { contents: file.contents().clone(), stat: self.stat() }),
            _ => Err(self.wrong_kind(path, NodeKind::File)),
        }
    }

    /// The value of a counter, and the revision that last changed it.
    pub(crate) fn as_counter(&self, path: &Path) -> Result<(i64, u64), Refusal> {
        match self.kind {
            Kind::Counter(value) => Ok((value, self.modified_revision)),
            _ => Err(self.wrong_kind(path, NodeKind::Counter)),
        }
    }
}

/// What is decided when a node is created.
#[derive(Clone, Debug, Default)]
pub(crate) struct NewNode {
    pub(crate) ephemeral: bool,
    /// Whether it may use the reserve for locks and ephemeral nodes.
    pub(crate) coordinates: bool,
    /// `None` for the names of the parent.
    pub(crate) acl: Option<Arc<AclNames>>,
}
