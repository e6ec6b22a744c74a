//! The data whose locks another cell may grant (guarantee M-4).

use crate::Path;
use crate::cell_map::is_always_own;
use crate::mirror_table::Scope;
use crate::timeline::Restart;

/// An index of the records of the cells that hold data of this one.
#[derive(Debug, Default)]
pub(crate) struct Claims {
    /// What the cells mirror that have not been heard since all replicas restarted.
    pub(crate) mirrored: Awaited,
    /// The same, and the mounts of which no partner has been heard.
    pub(crate) shared: Awaited,
    /// What a cell, with this name, has taken over while this one was lost.
    pub(crate) disputed: Vec<(String, Scope)>,
}

/// The data whose free locks wait.
#[derive(Debug, Default)]
pub(crate) struct Awaited {
    pub(crate) scopes: Vec<Scope>,
    is_everything: bool,
}

static EVERYTHING: Awaited = Awaited { scopes: Vec::new(), is_everything: true };

impl Awaited {
    pub(crate) fn has_node(&self, path: &Path) -> bool {
        self.is_everything || self.scopes.iter().any(|scope| has_node(scope, path))
    }

    pub(crate) fn has_key(&self, key: &[u8]) -> bool {
        self.is_everything || self.scopes.iter().any(|scope| has_key(scope, key))
    }
}

impl Claims {
    /// A forgotten holder trusts its lock only while the restart is recent. A promoted mirror grants locks for ever.
    pub(crate) fn awaited(&self, recent: Option<Restart>) -> Option<&Awaited> {
        match recent {
            Some(Restart { is_rollback: true, .. }) => Some(&EVERYTHING),
            Some(_) => Some(&self.shared).filter(|it| !it.scopes.is_empty()),
            None => Some(&self.mirrored).filter(|it| !it.scopes.is_empty()),
        }
    }

    /// The cell that has taken a node over, and the subtree in which it did.
    pub(crate) fn dispute_at(&self, path: &Path) -> Option<&(String, Scope)> {
        self.disputed.iter().find(|(_, scope)| has_node(scope, path))
    }

    /// Whether some lock of etcd waits or is disputed, among the keys with a prefix that `overlaps` accepts.
    pub(crate) fn contests_keys(&self, recent: Option<Restart>, overlaps: impl Fn(&[u8]) -> bool) -> bool {
        let is_concerned = |scope: &Scope| matches!(scope, Scope::Keys(prefix) if overlaps(prefix));
        self.awaited(recent).is_some_and(|it| it.is_everything || it.scopes.iter().any(is_concerned))
            || self.disputed.iter().any(|(_, scope)| is_concerned(scope))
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
