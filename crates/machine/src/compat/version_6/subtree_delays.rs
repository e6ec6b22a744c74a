//! The delay of a new history in the tree, which is stored like that of a deleted node (guarantees L-9, I-4).

use twox_hash::XxHash3_64;

use crate::cells::embargoes::HISTORY_DELAY_MS;
use crate::names::path::Path;
use crate::names::scope::Scope;
use crate::results::notice::{Cause, Embargo};
use crate::sessions::lock_delay::MAX_ORPHANED_DELAYS;
use crate::state::State;
use crate::state::embargoes::MAX_TREE_DELAY_MS;

/// The delay of a subtree is stored below this name, and that of the whole tree as the root's own.
const SUBTREES: &str = "/ls/delays/";

/// A hash, because the path itself could make the name too long. A collision only delays more locks.
fn name_of_subtree(top: &Path) -> Path {
    match top.is_root() {
        true => Path::root(),
        false => Path::internal(&format!("{SUBTREES}{:x}", XxHash3_64::oneshot(top.as_str().as_bytes()))),
    }
}

impl State {
    pub(crate) fn delay_locks_within(&mut self, top: &Path, delay_ms: Option<u64>) {
        let delay_ms = delay_ms.unwrap_or(HISTORY_DELAY_MS).min(MAX_TREE_DELAY_MS);
        let delays = &mut self.locks.orphaned_delays;
        let name = name_of_subtree(top);
        delays.take(&name);
        if delay_ms > 0 {
            delays.insert(name, self.time_ms.saturating_add(delay_ms));
        }
        if delays.by_path.len() > MAX_ORPHANED_DELAYS
            && let Some(earliest) = delays.take_ended(u64::MAX)
        {
            self.locks.former_holders.forget(&earliest);
        }
    }

    fn names_of_subtrees(&self) -> impl Iterator<Item = &Path> {
        let following = self.locks.orphaned_delays.by_path.range(Path::internal(SUBTREES)..);
        following.map(|(name, _)| name).take_while(|name| name.is_internal())
    }

    /// The delay that a new history has left for a subtree with this path.
    pub(crate) fn delay_of_history(&self, path: &Path) -> Option<u64> {
        let first = if self.names_of_subtrees().next().is_some() { path.clone() } else { Path::root() };
        let tops = std::iter::successors(Some(first), Path::parent);
        let ends = tops.filter_map(|top| self.orphaned_delay(&name_of_subtree(&top)));
        ends.max().filter(|_| self.is_version_6())
    }

    /// The record of the promotion tells which path a name stands for. Without one, the whole tree waits.
    pub(super) fn subtree_embargoes(&self) -> impl Iterator<Item = Embargo> {
        let names = self.names_of_subtrees().map(|name| (name.clone(), Cause::Promotion));
        names.chain([(Path::root(), Cause::Restore)]).filter_map(|(name, cause)| {
            let until_ms = Some(self.orphaned_delay(&name)?);
            let is_it = |target: &Scope| matches!(target, Scope::Tree(top) if name_of_subtree(top) == name);
            let scope =
                self.ended_records().map(|it| it.target).find(is_it).unwrap_or(Scope::Tree(Path::root()));
            Some(Embargo { scope, cause, until_ms })
        })
    }

    pub(super) fn forget_subtree_delays(&mut self) {
        for name in Vec::from_iter(self.names_of_subtrees().cloned().chain([Path::root()])) {
            self.locks.orphaned_delays.take(&name);
        }
    }
}
