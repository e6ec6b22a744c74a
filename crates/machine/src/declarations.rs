//! The subtrees that sessions have declared they may cache. A new leader does not know what clients have cached, so it
//! holds back the writes to these subtrees, and to no others (guarantee C-3).

use std::sync::Arc;

use imbl::OrdMap;

use crate::{Invalid, MAX_CACHED_SUBTREES, MAX_CACHED_SUBTREES_BYTES, Path, SessionId};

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
        let bytes: usize = all.iter().map(|path| path.as_str().len()).sum();
        if all.len() > MAX_CACHED_SUBTREES || bytes > MAX_CACHED_SUBTREES_BYTES {
            return Err(Invalid::TooManyCachedSubtrees);
        }
        self.by_session.insert(session, all);
        *self.by_path.entry(subtree).or_default() += 1;
        Ok(())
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
