//! The subtrees that sessions have declared they may cache. A new leader does not know what clients have cached, so it
//! holds back the writes to these subtrees, and to no others (guarantee C-3).

use std::cmp::Reverse;
use std::sync::Arc;

use imbl::OrdMap;

use crate::limits::{MAX_CACHED_SUBTREES, MAX_CACHED_SUBTREES_BYTES};
use crate::names::id::SessionId;
use crate::names::path::Path;
use crate::results::invalid::Invalid;

/// The declarations of all sessions.
#[derive(Clone, Debug, Default)]
pub(crate) struct Declarations {
    pub(crate) by_session: OrdMap<SessionId, Arc<[Path]>>,
    /// How many sessions have declared each subtree. It follows from the above, so snapshots do not contain it.
    pub(crate) by_path: OrdMap<Path, u64>,
}

impl Declarations {
    /// The subtrees of a session, in the order in which it declared them.
    pub(crate) fn of(&self, session: SessionId) -> &[Path] {
        self.by_session.get(&session).map_or(&[], |subtrees| subtrees)
    }

    /// Whether the session has declared this path, or a directory above it.
    pub(crate) fn covers(&self, session: SessionId, path: &Path) -> bool {
        self.of(session).iter().any(|subtree| path == subtree || path.is_below(subtree))
    }

    /// Adds a subtree, unless an earlier one of the session contains it.
    pub(crate) fn add(&mut self, session: SessionId, subtree: Path) -> Result<(), Invalid> {
        if self.covers(session, &subtree) {
            return Ok(());
        }
        let all: Arc<[Path]> = self.of(session).iter().chain([&subtree]).cloned().collect();
        if !fit(&all) {
            return Err(Invalid::TooManyCachedSubtrees);
        }
        self.by_session.insert(session, all);
        *self.by_path.entry(subtree).or_default() += 1;
        Ok(())
    }

    /// Makes room for one more subtree: replaces some with the deepest directory above them that `may_read` allows.
    /// A wider declaration only makes more writes wait after an election, so no cache has to know.
    pub(crate) fn merged(
        &self,
        session: SessionId,
        subtree: &Path,
        may_read: impl Fn(&Path) -> bool,
    ) -> Option<Vec<Path>> {
        let all: Vec<&Path> = self.of(session).iter().chain([subtree]).collect();
        let pairs =
            all.iter().enumerate().flat_map(|(at, one)| all[..at].iter().map(move |other| (one, other)));
        let mut tops: Vec<Path> = pairs.filter_map(|(one, other)| common_top(one, other)).collect();
        tops.sort_by_cached_key(|top| (Reverse(top.depth()), top.clone()));
        tops.dedup();
        tops.into_iter().filter(may_read).find_map(|top| {
            let outside = all.iter().copied().filter(|path| **path != top && !path.is_below(&top));
            let merged: Vec<Path> = outside.chain([&top]).cloned().collect();
            fit(&merged).then_some(merged)
        })
    }

    pub(crate) fn remove(&mut self, session: SessionId) {
        for subtree in self.by_session.remove(&session).iter().flat_map(|subtrees| subtrees.iter()) {
            match self.by_path.get_mut(subtree) {
                Some(sessions) if *sessions > 1 => *sessions -= 1,
                _ => drop(self.by_path.remove(subtree)),
            }
        }
    }
}

fn fit(subtrees: &[Path]) -> bool {
    let bytes: usize = subtrees.iter().map(|path| path.as_str().len()).sum();
    subtrees.len() <= MAX_CACHED_SUBTREES && bytes <= MAX_CACHED_SUBTREES_BYTES
}

/// The deepest path that contains both.
fn common_top(one: &Path, other: &Path) -> Option<Path> {
    let names = one.as_str().split('/').zip(other.as_str().split('/'));
    let common: Vec<&str> = names.skip(1).map_while(|(name, same)| (name == same).then_some(name)).collect();
    Path::parse(&format!("/{}", common.join("/"))).ok()
}
