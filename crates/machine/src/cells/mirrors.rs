//! The mirrors of a cell. Each is stored in an [internal](Path::is_internal) file, and indexed here.

use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::names::path::Path;
use crate::names::scope::Scope;
use crate::results::outcome::Refusal;

const UPSTREAM_MARGIN: u64 = 10_000;

/// Scopes of other cells, each with the id of its cell's history.
pub type Upstream = Vec<(u64, Scope)>;

/// A read-only copy of data in another cell. The order of the fields is part of the durable format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Mirror {
    /// A random number, which distinguishes this mirror from earlier ones at its place.
    pub id: u64,
    /// Where the copy is.
    pub target: Scope,
    /// The name of the source cell.
    pub cell: String,
    /// What is copied.
    pub source: Scope,
    /// The id of the source's history.
    pub history: u64,
    /// The source revision that the copy shows. `None` before the first step in this history.
    pub revision: Option<u64>,
    /// The copy has all writes that the source had acknowledged at this time of day, by a clock of this cell. Before
    /// the first step, when the mirror was added. For display only.
    pub current_ms: u64,
    /// What the source itself mirrors, directly or not.
    pub upstream: Upstream,
    /// Why the mirror does not advance; empty if it does.
    pub trouble: String,
    /// Whether it takes no more steps, because the source has lost its history, or because it is paused.
    pub is_stopped: bool,
    /// Why it has stopped only until it is resumed. This and the next fields follow the record, if any is set.
    #[serde(skip)]
    pub pause: Option<Pause>,
    /// What is known of the source's past.
    #[serde(skip)]
    pub past: SourcePast,
    /// The cell's time when `current_ms` last changed, which no clock can set back. It is 0 before cell version 6.
    #[serde(skip)]
    pub confirmed_ms: u64,
    /// The revision of the keyspace up to which the keys were this cell's own, or 0.
    #[serde(skip)]
    pub own_until: i64,
}

/// Who has paused a mirror. The order is part of the durable format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Pause {
    /// An operator.
    Operator,
    /// The restore of this cell.
    Restore,
    /// A switch that is not finished, of which the data is the source.
    Switch,
    /// A switch that a restore had undone, so that the data has been writable in two cells.
    Rejoin,
}

/// What a mirror knows of its source's past. The order of the fields is part of the durable format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SourcePast {
    /// A timeline of the source that has the mirror's revision, or 0.
    pub timeline: u64,
    /// At least the highest revision that the source has copied from other cells, directly or not.
    pub upstream_revision: u64,
}

impl SourcePast {
    /// What to record before a step with these values. The revision has a margin, so that this is seldom anything new.
    #[must_use]
    pub fn before_step(self, timeline: u64, upstream_revision: u64) -> SourcePast {
        let is_covered = upstream_revision <= self.upstream_revision;
        let with_margin = upstream_revision.saturating_add(UPSTREAM_MARGIN);
        SourcePast {
            timeline,
            upstream_revision: if is_covered { self.upstream_revision } else { with_margin },
        }
    }
}

impl Mirror {
    /// A mirror that has no copy yet.
    pub fn new(id: u64, target: Scope, cell: String, source: Scope, history: u64) -> Mirror {
        let (upstream, trouble) = Default::default();
        Mirror {
            id,
            target,
            cell,
            source,
            history,
            revision: None,
            current_ms: 0,
            upstream,
            trouble,
            is_stopped: false,
            pause: None,
            past: SourcePast::default(),
            confirmed_ms: 0,
            own_until: 0,
        }
    }

    /// Whether it is the source of a switch that is not finished.
    pub fn is_handed_over(&self) -> bool {
        self.pause == Some(Pause::Switch)
    }

    /// The highest revision that its data has had in any other cell.
    pub(crate) fn highest_revision(&self) -> u64 {
        self.revision.unwrap_or(0).max(self.past.upstream_revision)
    }
}

/// All mirrors, by id.
#[derive(Clone, Debug, Default)]
pub(crate) struct Mirrors(pub(crate) OrdMap<u64, Arc<Mirror>>);

impl Mirrors {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Mirror> {
        self.0.values().map(|mirror| &**mirror)
    }

    /// The mirror that a node belongs to. With `subtree`, also one below the node.
    pub(crate) fn at(&self, path: &Path, subtree: bool) -> Option<&Mirror> {
        let is_hit = |top: &Path| path == top || path.is_below(top) || (subtree && top.is_below(path));
        self.iter().find(|mirror| matches!(&mirror.target, Scope::Tree(top) if is_hit(top)))
    }

    /// Refuses to change a node of a mirror. With `subtree`, also a directory above one.
    pub(crate) fn check_writable(&self, path: &Path, subtree: bool) -> Result<(), Refusal> {
        let Some(Mirror { target, cell, .. }) = self.at(path, subtree) else { return Ok(()) };
        Err(Refusal::invalid(match target {
            Scope::Tree(top) if top.is_below(path) => {
                format!("{} contains a mirror; remove the mirror first", path.abridged())
            }
            _ => {
                format!("{} is in a read-only mirror; change or lock it in the cell {cell}", path.abridged())
            }
        }))
    }
}
