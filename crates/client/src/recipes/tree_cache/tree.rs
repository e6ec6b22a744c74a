//! The copy of a subtree, and its changes.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

use bytes::Bytes;

use crate::node::{Kind, Stat};

/// A node as it was when it was last read.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CachedNode {
    /// The path, without the cell name.
    pub path: Arc<str>,
    /// The metadata; only the kind if the client may not read the node ([`Stat::is_hidden`]). The lock generation may
    /// be older than the rest.
    pub stat: Stat,
    /// The contents of a file; empty for other kinds.
    pub contents: Bytes,
    /// The value of a counter, which may be newer than the metadata; `None` for other kinds.
    pub value: Option<i64>,
    /// The node contains all its changes up to this revision.
    pub(super) seen: u64,
}

impl CachedNode {
    pub(super) fn new(path: Arc<str>, stat: Stat) -> Self {
        let seen = stat.modified_revision;
        Self { path, stat, contents: Bytes::new(), value: None, seen }
    }

    pub(super) fn bytes(&self) -> u64 {
        (self.path.len() + self.contents.len()) as u64
    }
}

/// An immutable copy of a subtree, ordered by path. Its nodes may have been read at different times.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tree {
    nodes: BTreeMap<Arc<str>, Arc<CachedNode>>,
    bytes: u64,
}

/// What [`TreeChanges`](super::TreeChanges) reports.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TreeChange {
    /// The whole copy. This is reported first, and again when the reader has fallen behind.
    Anew(Arc<Tree>),
    /// A node was added. If a node was deleted and created again, [`TreeChange::Removed`] is reported first.
    Added(Arc<CachedNode>),
    /// A node has changed.
    Changed {
        /// The node before the change.
        before: Arc<CachedNode>,
        /// The node after the change.
        now: Arc<CachedNode>,
    },
    /// A node was removed.
    Removed(Arc<CachedNode>),
}

impl Tree {
    /// The node at a path such as `/config/colour`.
    #[must_use]
    pub fn get(&self, path: &str) -> Option<&Arc<CachedNode>> {
        self.nodes.get(path)
    }

    /// All nodes, ordered by path.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<CachedNode>> {
        self.nodes.values()
    }

    /// The children of a directory, ordered by path.
    pub fn children<'a>(&'a self, directory: &str) -> impl Iterator<Item = &'a Arc<CachedNode>> {
        let prefix = below(directory);
        let mut from = Excluded(prefix.clone());
        std::iter::from_fn(move || {
            loop {
                let rest = (from.as_ref().map(String::as_str), Unbounded);
                let (path, node) = self.nodes.range::<str, _>(rest).next()?;
                match path.strip_prefix(&*prefix)?.split_once('/') {
                    None => {
                        from = Excluded(path.to_string());
                        return Some(node);
                    }
                    // Skips all nodes below this child: `0` is the next character after `/`.
                    Some((child, _)) => from = Included(format!("{prefix}{child}0")),
                }
            }
        })
    }

    /// The number of nodes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Whether there are no nodes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// The number of bytes in all paths and contents.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn of(nodes: impl IntoIterator<Item = Arc<CachedNode>>) -> Self {
        let nodes: BTreeMap<_, _> = nodes.into_iter().map(|node| (node.path.clone(), node)).collect();
        let bytes = nodes.values().map(|node| node.bytes()).sum();
        Self { nodes, bytes }
    }

    /// All nodes below a node.
    pub(super) fn below(&self, path: &str) -> impl Iterator<Item = &Arc<CachedNode>> {
        let prefix = below(path);
        let all = self.nodes.range::<str, _>((Excluded(&*prefix), Unbounded));
        all.take_while(move |(path, _)| path.starts_with(&*prefix)).map(|(_, node)| node)
    }

    pub(super) fn put(&mut self, node: Arc<CachedNode>, changes: &mut Vec<TreeChange>) {
        self.bytes += node.bytes();
        let before = self.nodes.insert(node.path.clone(), node.clone());
        self.bytes -= before.as_ref().map_or(0, |before| before.bytes());
        changes.extend(changed(before, Some(node)));
    }

    pub(super) fn remove(&mut self, path: &str, changes: &mut Vec<TreeChange>) {
        if let Some(node) = self.nodes.remove(path) {
            self.bytes -= node.bytes();
            changes.push(TreeChange::Removed(node));
        }
    }

    /// The changes that turn this tree into another one. Removals come first.
    pub(super) fn changes_to(&self, now: &Tree) -> Vec<TreeChange> {
        let gone = self.nodes.values().filter(|node| !now.nodes.contains_key(&node.path));
        let gone = gone.cloned().map(TreeChange::Removed);
        let other =
            now.nodes.values().flat_map(|node| changed(self.get(&node.path).cloned(), Some(node.clone())));
        gone.chain(other).collect()
    }
}

fn below(directory: &str) -> String {
    if directory == "/" { "/".to_owned() } else { format!("{directory}/") }
}

fn changed(before: Option<Arc<CachedNode>>, now: Option<Arc<CachedNode>>) -> Vec<TreeChange> {
    let is_other = |before: &CachedNode, now: &CachedNode| {
        before.stat.instance != now.stat.instance && !before.stat.is_hidden() && !now.stat.is_hidden()
    };
    match (before, now) {
        (Some(before), Some(now)) if *before == *now => Vec::new(),
        (Some(before), Some(now)) if is_other(&before, &now) => {
            vec![TreeChange::Removed(before), TreeChange::Added(now)]
        }
        (Some(before), Some(now)) => vec![TreeChange::Changed { before, now }],
        (before, now) => {
            before.map(TreeChange::Removed).into_iter().chain(now.map(TreeChange::Added)).collect()
        }
    }
}

/// A node of which only the kind is known.
pub(super) fn hidden(path: Arc<str>, kind: Kind) -> CachedNode {
    let stat = bramah_wire::v1::Stat { kind: kind.wire().into(), ..Default::default() };
    CachedNode::new(path, stat.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(path: &str) -> Arc<CachedNode> {
        Arc::new(hidden(path.into(), Kind::Directory))
    }

    fn names<'a>(nodes: impl Iterator<Item = &'a Arc<CachedNode>>) -> Vec<&'a str> {
        nodes.map(|node| &*node.path).collect()
    }

    #[test]
    fn children_are_those_right_in_a_directory() {
        let tree = Tree::of(
            ["/a", "/a/b", "/a/b-1", "/a/b-1/x", "/a/b/c", "/a/b/d", "/a/b0", "/a/e/f", "/a0"].map(node),
        );
        assert_eq!(names(tree.children("/a")), ["/a/b", "/a/b-1", "/a/b0"]);
        assert_eq!(names(tree.children("/")), ["/a", "/a0"]);
        assert_eq!(names(tree.children("/a/b")), ["/a/b/c", "/a/b/d"]);
        assert_eq!(names(tree.below("/a/b")), ["/a/b/c", "/a/b/d"]);
        assert_eq!(names(tree.children("/a0")), [""; 0]);
    }

    #[test]
    fn bytes_are_those_of_what_is_there() {
        let (mut tree, mut changes) = (Tree::of([node("/a")]), Vec::new());
        let file = CachedNode { contents: "12345".into(), ..(*node("/a/b")).clone() };
        tree.put(Arc::new(file), &mut changes);
        assert_eq!(tree.bytes(), 2 + 4 + 5);
        tree.put(node("/a/b"), &mut changes);
        assert_eq!(tree.bytes(), 2 + 4);
        tree.remove("/a", &mut changes);
        assert_eq!((tree.bytes(), changes.len()), (4, 3));
    }
}
