//! What a cell remembers of mirrors that have ended.
//!
//! A cell that is restored from before a switch does not know that it has given its data away. The other cell does, and the
//! records of both tell which of them is behind.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::item::{append, range_of};
use crate::cells::map::is_always_own;
use crate::cells::mirrors::Mirror;
use crate::names::path::Path;
use crate::names::principal::Principal;
use crate::names::scope::Scope;
use crate::state::State;

const RECORDS: &str = "/ls/ended/";
/// Beyond this, the record with the lowest revision is dropped.
const MAX_RECORDS: usize = 1024;

/// The last mirror of a target from one cell. The order of the fields is part of the durable format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct EndedMirror {
    /// Where the copy was.
    pub target: Scope,
    /// The name of the source cell.
    pub cell: String,
    /// What was copied.
    pub source: Scope,
    /// After a switch, the last revision of the source, and otherwise that of this cell. Promotions pass the revision of the
    /// source, so a later end of the same data has at least the same number.
    pub revision: u64,
    /// How it has ended.
    pub end: End,
    /// The id of the history that the source had.
    pub history: u64,
}

/// How a mirror ends. The order is part of the durable format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum End {
    /// Its data became writable, whatever its source did.
    Promotion,
    /// Its data became writable, and its source read-only.
    Switch,
    /// It left nothing that its source has lost.
    Removal,
    /// A promotion while the source did not answer.
    FailOver,
}

#[doc(hidden)]
impl State {
    /// The last mirror of each target and source cell, unless there is one now, if the principal administers the cell.
    pub fn ended_mirrors(&self, principal: &Principal) -> Option<Vec<EndedMirror>> {
        self.administers(principal).then(|| self.ends_to_tell().collect())
    }

    /// Whether a switch or a promotion has given this cell data of the cell with this name. It may have passed that on since.
    pub fn has_taken_over_from(&self, cell: &str) -> bool {
        self.ends_to_tell().any(|ended| ended.end != End::Removal && ended.cell == cell)
    }

    /// Whether this cell has a node or key in the scope.
    pub fn has_any_of(&self, scope: &Scope) -> bool {
        let store = self.keyspace.store();
        match scope {
            Scope::Tree(top) => self.node(top).is_some(),
            Scope::Keys(prefix) => store.scan(&range_of(prefix), store.revision()).flatten().next().is_some(),
        }
    }

    pub(super) fn current_ends(&self) -> impl Iterator<Item = EndedMirror> {
        let is_current = |ended: &EndedMirror| {
            self.mirrors().all(|it| it.cell != ended.cell || !it.target.overlaps(&ended.target))
        };
        self.ended_records().filter(is_current)
    }

    pub(crate) fn ended_records(&self) -> impl Iterator<Item = EndedMirror> {
        self.records_in(RECORDS).map(|(_, ended)| ended)
    }

    /// Notes whether the locks of a subtree that was taken over are still those that its source had.
    pub(super) fn record_move(&mut self, top: &Path, is_same: bool) {
        let moved = Arc::make_mut(&mut self.moved);
        moved.retain(|earlier| earlier != top && !earlier.is_below(top));
        moved.extend(is_same.then(|| top.clone()));
        moved.drain(..moved.len().saturating_sub(MAX_RECORDS));
    }

    /// Replaces the records of the same source that overlap the mirror.
    pub(super) fn record_end(&mut self, mirror: Mirror, end: End) {
        if !self.rules.records_holders() {
            return;
        }
        // Each cell keeps its own registry, so the promotion of a copy takes nothing over.
        let end =
            if matches!(&mirror.source, Scope::Tree(top) if is_always_own(top)) { End::Removal } else { end };
        let Mirror { id, target, cell, source, revision, history, .. } = mirror;
        let revision = revision.filter(|_| end == End::Switch).unwrap_or(self.revision_of(&target));
        let (mut dropped, kept): (Vec<_>, Vec<_>) = self
            .records_in::<EndedMirror>(RECORDS)
            .map(|(path, ended)| (path.clone(), ended))
            .partition(|(_, ended)| ended.target.overlaps(&target) && ended.cell == cell);
        if kept.len() >= MAX_RECORDS {
            dropped.extend(kept.into_iter().min_by_key(|(_, ended)| ended.revision));
        }
        for (path, _) in dropped {
            self.tree.nodes.remove(&path);
        }
        let mut encoded = Vec::new();
        append(&EndedMirror { target, cell, source, revision, end, history }, &mut encoded);
        self.write_internal(Path::internal(&format!("{RECORDS}{id}")), encoded.into());
    }
}
