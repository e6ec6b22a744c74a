//! What a source sends to a mirror. The source only reads, and records nothing about its mirrors.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::checksums::{MAX_BUCKETS, keep_differing};
use super::item::{Difference, Item, range_of};
use crate::cells::map::Extent;
use crate::cells::mirrors::{Mirror, Upstream};
use crate::names::path::Path;
use crate::names::principal::{Principal, Right};
use crate::names::scope::Scope;
use crate::state::State;
use crate::tree::node::Node;

/// Why a source sends nothing.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum SourceError {
    /// A mirror without some nodes would show a state that never was. The error must not name them.
    #[error("{0} may not read everything in {1}")]
    Denied(Principal, Scope),
    /// The data has no single revision.
    #[error("{0} overlaps a mount, so a part of it is in another cell; mirror each part from its own cell")]
    Mounted(Scope),
    /// A new cursor will work.
    #[error("the history since the last step was compacted")]
    Compacted,
    /// Nobody may read the keyspace.
    #[error("an import into the keyspace is under way")]
    Importing,
    /// The request is wrong.
    #[error("a mirror must send 1 to {MAX_BUCKETS} checksums")]
    Checksums,
    /// The mirror would count as current.
    #[error(
        "the keyspace of the source is a copy of etcd that is not current; see `bramah etcd status` there"
    )]
    StaleCopy,
}

/// What a cell must know of a source before it adds a mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Summary {
    /// The id of the source's history.
    pub history: u64,
    /// The number of nodes or keys.
    pub items: u64,
    /// The size of their names, without the path or the prefix of the source.
    pub name_bytes: u64,
    /// The size of their contents.
    pub content_bytes: u64,
    /// Whether ACLs or etcd's Auth protect any of them.
    pub is_guarded: bool,
    /// What the source mirrors itself.
    pub upstream: Upstream,
}

/// The state of a source that a mirror was sent last.
#[derive(Clone, Debug)]
pub struct Cursor {
    scope: Scope,
    principal: Principal,
    revision: u64,
    timeline: u64,
    upstream_revision: u64,
    /// Whether the mirror understands the times to live of leases.
    sends_ttls: bool,
    /// That version of the tree. It is empty for keys, which have a history.
    nodes: OrdMap<Path, Arc<Node>>,
}

impl Cursor {
    /// Compares a scope with the checksums of a mirror. Returns the buckets that differ, and all items in them.
    pub fn compare(
        state: &State,
        principal: Principal,
        scope: Scope,
        checksums: &[u64],
    ) -> Result<(Cursor, Vec<u32>, Difference), SourceError> {
        Self::compare_with(state, principal, scope, checksums, false)
    }

    /// The same, and with `sends_ttls` for a mirror at cell version 6 or later.
    pub fn compare_with(
        state: &State,
        principal: Principal,
        scope: Scope,
        checksums: &[u64],
        sends_ttls: bool,
    ) -> Result<(Cursor, Vec<u32>, Difference), SourceError> {
        if !(1..=MAX_BUCKETS).contains(&checksums.len()) {
            return Err(SourceError::Checksums);
        }
        let mut items = state.readable_items(&principal, &scope)?;
        let (revision, timeline, upstream_revision, nodes) = Default::default();
        let mut cursor =
            Cursor { scope, principal, revision, timeline, upstream_revision, sends_ttls, nodes };
        cursor.adapt(&mut items);
        let differing = keep_differing(&mut items, checksums);
        let difference = cursor.move_to(state, items);
        Ok((cursor, differing, difference))
    }

    /// The revision of the tree or of the keyspace.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The timeline of the state with that revision, or 0.
    pub fn timeline(&self) -> u64 {
        self.timeline
    }

    /// The highest revision that the data has had in the cells from which the source mirrors it, or 0.
    pub fn upstream_revision(&self) -> u64 {
        self.upstream_revision
    }

    /// Whether the data cannot change any more, so that a switch may be waiting for the last revision.
    pub fn is_frozen(&self, state: &State) -> bool {
        state.mirrors().any(|mirror| mirror.pause.is_some() && mirror.target.contains(&self.scope))
    }

    /// Whether anything may have changed in a later state.
    pub fn is_behind(&self, state: &State) -> bool {
        state.revision_of(&self.scope) != self.revision
    }

    /// Moves to a later state. The cost depends on how much has changed in the cell, and not on its size.
    pub fn advance(&mut self, state: &State) -> Result<Difference, SourceError> {
        state.check_source(&self.principal, &self.scope)?;
        let mut items = match &self.scope {
            Scope::Tree(top) => self.changed_nodes(state, top)?,
            Scope::Keys(prefix) => self.changed_keys(state, prefix)?,
        };
        self.adapt(&mut items);
        Ok(self.move_to(state, items))
    }

    fn adapt(&self, items: &mut [Item]) {
        if !self.sends_ttls {
            items.iter_mut().for_each(Item::drop_ttl);
        }
    }

    fn move_to(&mut self, state: &State, items: Vec<Item>) -> Difference {
        (self.revision, self.timeline) = (state.revision_of(&self.scope), state.timelines.current());
        let copies = state.mirrors().filter(|mirror| mirror.target.overlaps(&self.scope));
        self.upstream_revision = copies.map(Mirror::highest_revision).max().unwrap_or(0);
        if let Scope::Tree(_) = self.scope {
            self.nodes = state.tree.nodes.clone();
        }
        let mut difference = Difference::new(items, state.upstream_of(&self.scope));
        difference.has_guarded_keys = matches!(self.scope, Scope::Keys(_)) && !state.keyspace_is_open();
        difference
    }

    fn changed_nodes(&self, state: &State, top: &Path) -> Result<Vec<Item>, SourceError> {
        let version = |node: &Node| (node.instance, node.content_generation, node.acl_generation);
        let permissions = state.permissions(&self.principal);
        let mut items = Vec::new();
        for change in self.nodes.diff(&state.tree.nodes) {
            let (path, node, exists) = match change {
                DiffItem::Update { old, new } if version(old.1) == version(new.1) => continue,
                DiffItem::Add(path, node) | DiffItem::Update { new: (path, node), .. } => (path, node, true),
                DiffItem::Remove(path, node) => (path, node, false),
            };
            if path.is_internal() || !(path == top || path.is_below(top)) {
                continue;
            }
            // The name of a node is a secret of its directory.
            let directory = path.parent().filter(|_| path != top).and_then(|parent| state.node(&parent));
            if !directory.into_iter().chain([&**node]).all(|node| permissions.may(&node.acl, Right::Read)) {
                return Err(SourceError::Denied(self.principal.clone(), self.scope.clone()));
            }
            items.push(Item::of_node(top, path, exists.then_some(node)));
        }
        Ok(items)
    }

    fn changed_keys(&self, state: &State, prefix: &Bytes) -> Result<Vec<Item>, SourceError> {
        let store = state.keyspace.store();
        let next = self.revision as i64 + 1;
        if !(store.compacted()..=store.revision() + 1).contains(&next) {
            return Err(SourceError::Compacted);
        }
        let mut newest = BTreeMap::new();
        for event in store.events_from(next, |_| false).filter(|event| event.version.key.starts_with(prefix))
        {
            newest.insert(event.version.key.clone(), event.version);
        }
        Ok(newest.values().map(|version| Item::of_key(prefix, version, &state.keyspace)).collect())
    }
}

#[doc(hidden)]
impl State {
    /// Describes a scope for a cell that is about to mirror it. This reads all of it.
    pub fn mirror_summary(&self, principal: &Principal, scope: &Scope) -> Result<Summary, SourceError> {
        let items = self.readable_items(principal, scope)?;
        Ok(Summary {
            history: self.history.id,
            items: items.len() as u64,
            name_bytes: items.iter().map(|item| item.name.len() as u64).sum(),
            content_bytes: items.iter().map(Item::content_bytes).sum(),
            is_guarded: match scope {
                Scope::Tree(_) => items.iter().any(Item::is_guarded),
                Scope::Keys(_) => !self.keyspace_is_open(),
            },
            upstream: self.upstream_of(scope),
        })
    }

    /// The revision of the tree or of the keyspace.
    pub fn revision_of(&self, scope: &Scope) -> u64 {
        match scope {
            Scope::Tree(_) => self.revision(),
            Scope::Keys(_) => self.keyspace.store().revision().unsigned_abs(),
        }
    }

    /// Whether this state comes after the one that a mirror shows. A cell that was rolled back may have its revision again.
    pub fn continues_mirror(&self, scope: &Scope, history: u64, timeline: u64, revision: u64) -> bool {
        let has_lost = match scope {
            Scope::Tree(_) => self.timelines.have_lost(timeline, revision),
            Scope::Keys(_) => self.timelines.have_lost_keys(timeline, revision),
        };
        self.history.id == history && self.revision_of(scope) >= revision && !has_lost
    }

    /// Whether a principal may read the top of a subtree, or all keys of a prefix.
    pub(super) fn may_read_scope(&self, principal: &Principal, scope: &Scope) -> bool {
        match scope {
            Scope::Tree(top) => self.permissions(principal).read(top).is_ok(),
            Scope::Keys(prefix) => {
                self.keyspace_access(principal, None).and_then(|it| it.permit_read(&range_of(prefix))).is_ok()
            }
        }
    }

    fn check_source(&self, principal: &Principal, scope: &Scope) -> Result<(), SourceError> {
        match scope {
            Scope::Keys(_) if self.keyspace.is_importing() => Err(SourceError::Importing),
            Scope::Keys(_) if self.etcd_link().is_some_and(|link| link.is_stale()) => {
                Err(SourceError::StaleCopy)
            }
            Scope::Tree(top) if self.check_owned(top, Extent::Subtree).is_err() => {
                Err(SourceError::Mounted(scope.clone()))
            }
            _ if self.may_read_scope(principal, scope) => Ok(()),
            _ => Err(SourceError::Denied(principal.clone(), scope.clone())),
        }
    }

    fn readable_items(&self, principal: &Principal, scope: &Scope) -> Result<Vec<Item>, SourceError> {
        self.check_source(principal, scope)?;
        let is_hidden = |(_, node): (_, &Node)| !self.permissions(principal).may(&node.acl, Right::Read);
        match scope {
            Scope::Tree(top) if self.subtree(top).any(is_hidden) => {
                Err(SourceError::Denied(principal.clone(), scope.clone()))
            }
            _ => Ok(self.items(scope)),
        }
    }

    fn upstream_of(&self, scope: &Scope) -> Upstream {
        let mut all = BTreeSet::new();
        for Mirror { history, source, upstream, .. } in self.mirrors_behind(scope) {
            all.insert((*history, source.clone()));
            all.extend(upstream.iter().cloned());
        }
        all.into_iter().collect()
    }
}
