//! What the cell says of a node: its kind and its metadata.

use bramah_wire::v1;
use serde::{Deserialize, Serialize};

/// The kind of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Kind {
    /// A node that has children.
    Directory,
    /// A node that has contents.
    File,
    /// A node that holds an integer.
    Counter,
    /// A kind that this version of the client does not know.
    Unknown,
}

/// The metadata of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Stat {
    /// The kind of the node.
    pub kind: Kind,
    /// The instance number. It is greater than that of every earlier node with the same name.
    pub instance: u64,
    /// Increases with each change to the contents.
    pub content_generation: u64,
    /// Increases each time the node's lock goes from free to held.
    pub lock_generation: u64,
    /// Increases with each change to the ACL names.
    pub acl_generation: u64,
    /// The XXH3-64 checksum of a file's contents. Other kinds have the checksum of empty contents.
    pub checksum: u64,
    /// The number of bytes in a file; 8 for a counter, and 0 for a directory.
    pub length: u64,
    /// The number of children of a directory.
    pub children: u64,
    /// The revision at which the node was created.
    pub created_revision: u64,
    /// The revision at which the node was last changed.
    pub modified_revision: u64,
    /// Whether the cell deletes the node when no handle is open on it. An ephemeral directory must also be
    /// empty.
    pub ephemeral: bool,
    /// The ACL names that control access to the node.
    pub acl: AclNames,
}

impl Stat {
    /// Whether the caller lacks read permission on the node. A directory listing then reports only the node's
    /// kind, and all other fields are 0.
    pub fn is_hidden(&self) -> bool {
        // No existing node has instance 0.
        self.instance == 0
    }
}

impl Kind {
    pub(crate) fn wire(self) -> v1::Kind {
        match self {
            Self::Directory => v1::Kind::Directory,
            Self::File => v1::Kind::File,
            Self::Counter => v1::Kind::Counter,
            Self::Unknown => v1::Kind::Unspecified,
        }
    }
}

impl From<v1::Kind> for Kind {
    fn from(kind: v1::Kind) -> Self {
        match kind {
            v1::Kind::Directory => Self::Directory,
            v1::Kind::File => Self::File,
            v1::Kind::Counter => Self::Counter,
            v1::Kind::Unspecified => Self::Unknown,
        }
    }
}

impl From<v1::Stat> for Stat {
    fn from(stat: v1::Stat) -> Self {
        let kind = stat.kind().into();
        Self {
            kind,
            instance: stat.instance,
            content_generation: stat.content_generation,
            lock_generation: stat.lock_generation,
            acl_generation: stat.acl_generation,
            checksum: stat.checksum,
            length: stat.length,
            children: stat.children,
            created_revision: stat.created_revision,
            modified_revision: stat.modified_revision,
            ephemeral: stat.ephemeral,
            acl: stat.acl.unwrap_or_default().into(),
        }
    }
}

/// The ACL names of a node. Each names a file in the cell's `/acl` directory that lists one principal per
/// line. An empty name allows everyone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct AclNames {
    /// Who may read the node.
    pub read: String,
    /// Who may write, lock and delete the node, and create and delete nodes in it.
    pub write: String,
    /// Who may change the ACL names.
    pub change_acl: String,
}

impl From<AclNames> for v1::AclNames {
    fn from(names: AclNames) -> Self {
        let AclNames { read, write, change_acl } = names;
        Self { read, write, change_acl }
    }
}

impl From<v1::AclNames> for AclNames {
    fn from(names: v1::AclNames) -> Self {
        let v1::AclNames { read, write, change_acl } = names;
        Self { read, write, change_acl }
    }
}

/// The path without the name of its cell, so that different paths of the same node compare equal: `/ls/local/a` and
/// `/ls/<cell>/a` become `/a`. A path in another cell stays as it is.
pub(crate) fn canonical(path: &str, cell: &str) -> String {
    let within = path.strip_prefix("/ls/").and_then(|rest| {
        let (name, rest) = rest.find('/').map_or((rest, ""), |end| rest.split_at(end));
        (name == "local" || (name == cell && !name.is_empty())).then_some(rest)
    });
    match within {
        Some("") => "/".to_owned(),
        Some(within) => within.to_owned(),
        // The root of another cell has two spellings.
        None if path.starts_with("/ls/") && path.matches('/').count() == 3 => {
            path.trim_end_matches('/').to_owned()
        }
        None => path.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_has_one_name() {
        for (path, name) in [
            ("/a/b", "/a/b"),
            ("/ls/local/a/b", "/a/b"),
            ("/ls/berlin/a", "/a"),
            ("/ls/paris/a", "/ls/paris/a"),
            ("/ls/local", "/"),
            ("/ls/berlin/", "/"),
            ("/lsx/local", "/lsx/local"),
            ("/ls/localx/a", "/ls/localx/a"),
        ] {
            assert_eq!(canonical(path, "berlin"), name);
        }
        assert_eq!(canonical("/ls//a", ""), "/ls//a", "no cell is known");
    }
}
