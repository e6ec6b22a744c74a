//! The data whose locks another cell may grant (guarantee M-4).

use crate::Path;
use crate::cell_map::is_always_own;
use crate::mirror_table::Scope;

/// An index of the records of the cells that hold data of this one.
#[derive(Debug, Default)]
pub(crate) struct Claims {
    /// What the cells hold that have not been heard since all replicas restarted.
    pub(crate) awaited: Vec<Scope>,
    /// What a cell, with this name, has taken over while this one was lost.
    pub(crate) disputed: Vec<(String, Scope)>,
}

impl Claims {
    pub(crate) fn awaits(&self, path: &Path) -> bool {
        self.awaited.iter().any(|scope| has_node(scope, path))
    }

    /// The cell that has taken a node over, and the subtree in which it did.
    pub(crate) fn dispute_at(&self, path: &Path) -> Option<&(String, Scope)> {
        self.disputed.iter().find(|(_, scope)| has_node(scope, path))
    }

    pub(crate) fn awaits_key(&self, key: &[u8]) -> bool {
        self.awaited.iter().any(|scope| has_key(scope, key))
    }

    pub(crate) fn disputes_key(&self, key: &[u8]) -> bool {
        self.disputed.iter().any(|(_, scope)| has_key(scope, key))
    }
}

fn has_node(scope: &Scope, path: &Path) -> bool {
    matches!(scope, Scope::Tree(top) if path == top || path.is_below(top)) && !is_always_own(path)
}

fn has_key(scope: &Scope, key: &[u8]) -> bool {
    matches!(scope, Scope::Keys(prefix) if key.starts_with(prefix))
}
