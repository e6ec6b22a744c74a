//! The tree of nodes: one ordered map from paths to nodes (guarantees N-2, N-3, N-5).
//!
//! The tree keeps the members of ACLs and the usage of quotas in step with its nodes. It never checks a permission, and
//! does not know who holds a lock.

pub(crate) mod node;
pub(crate) mod acl_text;
pub(crate) mod acl_includes;
pub(crate) mod acl_files;
pub(crate) mod quota;
mod queue_reserve;
pub(crate) mod health;
pub(crate) mod event;

use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;

use crate::limits::MAX_COUNTED;
use crate::names::path::Path;
use crate::names::principal::AclNames;
use crate::results::invalid::Invalid;
use crate::results::outcome::Refusal;
use crate::results::stat::{DirectoryEntry, FileContents, NodeKind};
use crate::tree::acl_files::AclFiles;
use crate::tree::event::{Change, Event};
use crate::tree::node::{Kind, NewNode, Node};
use crate::tree::quota::{Claim, Quota, Quotas, Usage};

/// The number of commands that caused an event. All events of a command have the same revision, so a client
/// that resumes after a revision has seen complete commands.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Revisions {
    pub(crate) newest: u64,
    /// Whether the command that is being applied already has its revision.
    stamped: bool,
}

impl Revisions {
    pub(crate) fn at(newest: u64) -> Revisions {
        Revisions { newest, stamped: false }
    }

    /// A new command begins.
    pub(crate) fn begin(&mut self) {
        self.stamped = false;
    }

    /// The revision of the command that is being applied.
    pub(crate) fn stamp(&mut self) -> u64 {
        self.newest += u64::from(!self.stamped);
        self.stamped = true;
        self.newest
    }
}

/// All nodes, and the counts that number their changes.
#[derive(Clone, Debug)]
pub(crate) struct Tree {
    pub(crate) nodes: OrdMap<Path, Arc<Node>>,
    pub(crate) revisions: Revisions,
    pub(crate) quotas: Quotas,
    /// The number of the newest instance.
    pub(crate) instances: u64,
    /// The content generation of a new node. Its other generations are one less.
    pub(crate) first_generation: u64,
    /// The highest lock generation of a deleted node, at which new nodes begin. `None` before cell version 6.
    pub(crate) deleted_lock_generation: Option<u64>,
    /// Whether full work queues have a reserve, as from cell version 8 on.
    pub(crate) has_queue_reserve: bool,
    /// The number of nodes with ACL names.
    pub(crate) guarded: u64,
    /// The principals in the files in `/acl`.
    pub(crate) acls: AclFiles,
    /// The files of the registry in which the present command has changed only the health. It is empty between commands.
    pub(crate) health_writes: Vec<Path>,
}

impl Tree {
    /// A tree with the root alone.
    pub(crate) fn new() -> Tree {
        let root = Node::new(Kind::Directory { children: 0 }, 1, 0, NewNode::default());
        Tree {
            nodes: OrdMap::unit(Path::root(), Arc::new(root)),
            revisions: Revisions::default(),
            quotas: Quotas::default(),
            instances: 1,
            first_generation: 1,
            deleted_lock_generation: None,
            has_queue_reserve: false,
            guarded: 0,
            acls: AclFiles::default(),
            health_writes: Vec::new(),
        }
    }

    pub(crate) fn find(&self, path: &Path) -> Result<&Arc<Node>, Refusal> {
        self.nodes.get(path).ok_or_else(|| Refusal::NotFound { path: path.clone() })
    }

    /// The same name, sharing the memory of the existing node's name if there is one.
    pub(crate) fn own(&self, path: Path) -> Path {
        self.nodes.get_key_value(&path).map(|(own, _)| own.clone()).unwrap_or(path)
    }

    /// Creates a node, and missing ancestors if `parents` is set, with one revision, which it returns. The
    /// caller has checked that the node does not exist.
    pub(crate) fn create(
        &mut self,
        path: Path,
        kind: Kind,
        parents: bool,
        properties: NewNode,
        events: &mut Vec<Event>,
    ) -> Result<u64, Refusal> {
        let (mut parent, missing) = self.ancestors(&path, parents)?;
        // All missing nodes have the same existing directories above them.
        let mut usage = Usage::of(&kind);
        usage.nodes += missing.len() as u64;
        let claim = self.claims()(&path, properties.coordinates);
        let check =
            |claim| self.quotas.check(missing.first().unwrap_or(&path), claim, Usage::default(), usage);
        check(claim).or_else(|refusal| match queue_reserve::claim_of(&self.nodes, &path, &kind) {
            Some(reserved) if self.has_queue_reserve => check(Some(reserved)),
            _ => Err(refusal),
        })?;
        for directory in missing {
            self.insert(
                &parent,
                directory.clone(),
                Kind::Directory { children: 0 },
                NewNode::default(),
                events,
            );
            parent = directory;
        }
        self.insert(&parent, path, kind, properties, events);
        Ok(self.revisions.newest)
    }

    /// `None` before cell version 6.
    pub(crate) fn claims(&self) -> impl Fn(&Path, bool) -> Option<Claim> + use<> {
        let has_claims = self.deleted_lock_generation.is_some();
        move |path, coordinates| has_claims.then(|| Claim::of(path, coordinates))
    }

    /// The nearest existing ancestor, and the missing ones below it, outermost first.
    pub(crate) fn ancestors(&self, path: &Path, parents: bool) -> Result<(Path, Vec<Path>), Refusal> {
        let mut missing = Vec::new();
        let mut ancestor = path.parent();
        while let Some(directory) = ancestor {
            match self.nodes.get(&directory) {
                Some(node) if node.kind.tag() == NodeKind::Directory => {
                    missing.reverse();
                    return Ok((directory, missing));
                }
                Some(node) => return Err(node.wrong_kind(&directory, NodeKind::Directory)),
                None if !parents => {
                    return Err(Refusal::ParentNotFound { path: path.clone(), parent: directory });
                }
                None => {
                    ancestor = directory.parent();
                    missing.push(directory);
                }
            }
        }
        // Only the root has no parent, and the root always exists.
        Err(Refusal::AlreadyExists { path: path.clone() })
    }

    /// Adds a node without checking quotas, as a mirror does.
    pub(crate) fn insert(
        &mut self,
        parent: &Path,
        path: Path,
        kind: Kind,
        mut properties: NewNode,
        events: &mut Vec<Event>,
    ) {
        self.count_children(parent, 1);
        self.instances += 1;
        let revision = self.revisions.stamp();
        properties.acl =
            properties.acl.or_else(|| self.nodes.get(parent).map(|parent| Arc::clone(&parent.acl)));
        let mut node = Node::new(kind, self.instances, revision, properties);
        node.restart_generations(self.first_generation);
        node.lock_generation = node.lock_generation.max(self.deleted_lock_generation.unwrap_or(0));
        self.quotas.count(&path, Usage::default(), Usage::of(&node.kind));
        self.guarded += u64::from(node.is_guarded());
        self.acls.wrote(&path, &node.kind);
        let change = Change::Created { kind: node.kind.tag() };
        events.push(Event::of(&node, path.clone(), revision, change));
        self.nodes.insert(path, Arc::new(node));
    }

    /// Removes a node other than the root, and returns the revision.
    pub(crate) fn remove(&mut self, path: Path, events: &mut Vec<Event>) -> u64 {
        let revision = self.revisions.stamp();
        if let Some(node) = self.nodes.remove(&path) {
            self.quotas.count(&path, Usage::of(&node.kind), Usage::default());
            self.quotas.table.remove(&path);
            self.acls.removed(&path);
            self.deleted_lock_generation =
                self.deleted_lock_generation.map(|it| it.max(node.lock_generation));
            self.guarded -= u64::from(node.is_guarded());
            if let Some(parent) = path.parent() {
                self.count_children(&parent, -1);
            }
            events.push(Event::of(&node, path, revision, Change::Deleted));
        }
        revision
    }

    /// Sets the ACL names of a node, and returns the node and the revision.
    pub(crate) fn set_acl(&mut self, path: &Path, names: AclNames) -> Result<(&Node, u64), Refusal> {
        let node = self.nodes.get_mut(path).ok_or_else(|| Refusal::NotFound { path: path.clone() })?;
        let node = Arc::make_mut(node);
        let revision = self.revisions.stamp();
        self.guarded -= u64::from(node.is_guarded());
        node.acl = Arc::new(names);
        self.guarded += u64::from(node.is_guarded());
        node.acl_generation += 1;
        node.modified_revision = revision;
        Ok((node, revision))
    }

    /// How much there is below a directory.
    pub(crate) fn usage(&self, directory: &Path) -> Usage {
        if directory.is_root() {
            return self.quotas.of_root();
        }
        if let Some((_, usage)) = self.quotas.table.get(directory) {
            return *usage;
        }
        self.sum(&self.below(directory, usize::MAX))
    }

    fn sum(&self, paths: &[Path]) -> Usage {
        let nodes = paths.iter().filter_map(|path| self.nodes.get(path));
        nodes.fold(Usage::default(), |usage, node| usage.plus(Usage::of(&node.kind)))
    }

    /// How much there is below a directory without a quota. It is an error if that is too much to count in
    /// one step.
    fn counted(&self, directory: &Path) -> Result<Usage, Refusal> {
        let below = self.below(directory, MAX_COUNTED + 1);
        if below.len() > MAX_COUNTED {
            return Err(Refusal::Invalid(Invalid::TooManyCounted(directory.clone())));
        }
        Ok(self.sum(&below))
    }

    /// The node, which must be a directory.
    pub(crate) fn directory_node(&self, path: &Path) -> Result<&Arc<Node>, Refusal> {
        let node = self.find(path)?;
        match node.kind.tag() {
            NodeKind::Directory => Ok(node),
            _ => Err(node.wrong_kind(path, NodeKind::Directory)),
        }
    }

    /// Sets the quota of a directory, whatever it contains, and returns how many nodes it visited. If the
    /// directory had no quota, this scans everything below it; the size of the root is always known.
    pub(crate) fn set_quota(&mut self, directory: Path, quota: Quota) -> Result<u64, Refusal> {
        let mut quotas = std::mem::take(&mut self.quotas);
        let mut looked_at = 0;
        let set = quotas.set(directory, quota, |directory| {
            let usage = self.counted(directory)?;
            looked_at = usage.nodes;
            Ok(usage)
        });
        self.quotas = quotas;
        set.map(|()| looked_at)
    }

    /// The nodes in a directory, in the order of their names.
    pub(crate) fn children(&self, directory: Path) -> impl Iterator<Item = (&Path, &Arc<Node>)> {
        let following = self.nodes.range((Bound::Excluded(directory.child_bound("")), Bound::Unbounded));
        following.take_while(move |(child, _)| child.is_child_of(&directory))
    }

    /// At most `most` nodes below a directory, each directory before its contents.
    pub(crate) fn below(&self, directory: &Path, most: usize) -> Vec<Path> {
        let mut found = Vec::new();
        let mut looked = 0;
        let mut next = Some(directory.clone());
        while let Some(directory) = next {
            let children = self.children(directory).map(|(child, _)| child);
            found.extend(children.take(most - found.len()).cloned());
            next = found.get(looked).filter(|_| found.len() < most).cloned();
            looked += 1;
        }
        found
    }

    /// The node, for changing it.
    pub(crate) fn node_mut(&mut self, path: &Path) -> Option<&mut Node> {
        self.nodes.get_mut(path).map(Arc::make_mut)
    }

    fn count_children(&mut self, directory: &Path, change: i64) {
        if let Some(node) = self.nodes.get_mut(directory)
            && let Kind::Directory { children } = &mut Arc::make_mut(node).kind
        {
            *children = children.saturating_add_signed(change);
        }
    }

    pub(crate) fn contents(&self, path: &Path) -> Result<FileContents, Refusal> {
        self.find(path)?.as_file(path)
    }

    pub(crate) fn directory(
        &self,
        path: &Path,
        after: Option<&str>,
        limit: usize,
    ) -> Result<(Vec<DirectoryEntry>, bool), Refusal> {
        self.directory_node(path)?;
        let start = path.child_bound(after.unwrap_or_default());
        let mut children = self
            .nodes
            .range((Bound::Excluded(start), Bound::Unbounded))
            .take_while(|(child, _)| child.is_child_of(path));
        let entries = children
            .by_ref()
            .take(limit)
            .map(|(child, node)| DirectoryEntry { name: child.name().to_owned(), stat: node.stat() })
            .collect();
        Ok((entries, children.next().is_some()))
    }
}

#[cfg(test)]
mod tests {
    use twox_hash::XxHash3_64;

    use super::*;
    use crate::results::stat::Stat;
    use crate::testing::*;

    /// Guarantees N-3, N-5: what a stat says of each kind.
    #[test]
    fn tells_what_is_known_of_a_node() {
        let mut cell = Cell::with(&["/d"]);
        cell.run(set("/d/f", "contents")).unwrap();
        cell.run(set("/d/f", "other contents")).unwrap();
        cell.run(increment("/d/n", 5)).unwrap();
        let stat = |text| cell.state.stat(&path(text)).unwrap();
        let file = Stat {
            kind: NodeKind::File,
            instance: 3,
            content_generation: 2,
            lock_generation: 0,
            acl_generation: 0,
            checksum: XxHash3_64::oneshot(b"other contents"),
            length: 14,
            children: 0,
            created_revision: 2,
            modified_revision: 3,
            ephemeral: false,
            acl: AclNames::default(),
        };
        assert_eq!(stat("/d/f"), file);
        assert_eq!(cell.state.get_contents(&path("/d/f")).unwrap().stat, file);
        let directory = stat("/d");
        assert_eq!((directory.kind, directory.length, directory.children), (NodeKind::Directory, 0, 2));
        let counter = stat("/d/n");
        assert_eq!((counter.kind, counter.length, counter.children), (NodeKind::Counter, 8, 0));
        assert_eq!((counter.created_revision, counter.instance), (4, 4));
        // XXH3-64 of no bytes, from the algorithm's published test vectors.
        assert_eq!((directory.checksum, counter.checksum), (0x2d06_8005_38d3_94c2, 0x2d06_8005_38d3_94c2));
        assert_eq!((stat("/").instance, stat("/").created_revision, stat("/").children), (1, 0, 1));
    }

    /// Guarantee N-7: children in name order, in pages, and nothing of the neighbours or the grandchildren.
    #[test]
    fn lists_a_directory_in_pages() {
        let mut cell = Cell::with(&["/a", "/a!", "/a/d", "/a0"]);
        for text in ["/a/z", "/a/b", "/a/d/deep", "/a!/x", "/a0/x", "/a/\u{e4}"] {
            cell.run(set(text, "x")).unwrap();
        }
        let page = |after: Option<&str>, limit| {
            let (entries, more) = cell.state.read_directory(&path("/a"), after, limit).unwrap();
            (entries.into_iter().map(|entry| entry.name).collect::<Vec<_>>().join(" "), more)
        };
        let page_is =
            |after, limit, names: &str, more| assert_eq!(page(after, limit), (names.to_owned(), more));
        page_is(None, 10, "b d z \u{e4}", false);
        page_is(None, 4, "b d z \u{e4}", false);
        page_is(None, 3, "b d z", true);
        page_is(None, 0, "", true);
        page_is(Some("b"), 2, "d z", true);
        page_is(Some("c"), 1, "d", true);
        page_is(Some("d"), 10, "z \u{e4}", false);
        page_is(Some("\u{e4}"), 10, "", false);
        page_is(Some("d/deep"), 10, "z \u{e4}", false);
        let (top, more) = cell.state.read_directory(&Path::root(), None, 10).unwrap();
        let names: Vec<_> = top.iter().map(|entry| (entry.name.as_str(), entry.stat.children)).collect();
        assert_eq!((names, more), (vec![("a", 4), ("a!", 1), ("a0", 1)], false));
    }

    /// Guarantee N-7: a page is of one revision, whatever is written meanwhile.
    #[test]
    fn lists_a_view_as_it_was() {
        let mut cell = Cell::with(&["/a", "/b"]);
        let view = cell.state.clone();
        cell.run(delete("/a")).unwrap();
        cell.run(create_directory("/c")).unwrap();
        let (entries, _) = view.read_directory(&Path::root(), None, 10).unwrap();
        assert_eq!(Vec::from_iter(entries.iter().map(|entry| &*entry.name)), ["a", "b"]);
    }

    #[test]
    fn refuses_to_read_what_is_missing_or_of_another_kind() {
        let mut cell = Cell::with(&["/d"]);
        cell.run(set("/f", "x")).unwrap();
        let missing = Refusal::NotFound { path: path("/x") };
        assert_eq!(cell.state.get_contents(&path("/x")), Err(missing.clone()));
        assert_eq!(cell.state.stat(&path("/x")), Err(missing.clone()));
        assert_eq!(cell.state.get_counter(&path("/x")), Err(missing.clone()));
        assert_eq!(cell.state.read_directory(&path("/x"), None, 1), Err(missing));
        let wrong = |text, is, wanted| Refusal::WrongKind { path: path(text), is, wanted };
        let (directory, file) = (NodeKind::Directory, NodeKind::File);
        assert_eq!(cell.state.get_contents(&path("/d")), Err(wrong("/d", directory, file)));
        assert_eq!(cell.state.read_directory(&path("/f"), None, 1), Err(wrong("/f", file, directory)));
        assert_eq!(cell.state.get_counter(&path("/f")), Err(wrong("/f", file, NodeKind::Counter)));
    }
}
