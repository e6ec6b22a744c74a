//! The holders from which a deletion or an ACL change has taken a lock, and which may not know that yet (guarantee L-8).
//!
//! While a name has such holders, its lock-delay lasts longer than any lease. Their confirmations shorten it.

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::names::id::{HandleId, SessionId};
use crate::names::path::Path;

/// What a former holder had.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct LostLock {
    pub(crate) path: Path,
    pub(crate) generation: u64,
    pub(crate) delay_ms: u32,
}

/// The former holders of one name.
#[derive(Clone, Debug)]
pub(crate) struct OfName {
    pub(crate) holders: OrdSet<(SessionId, HandleId)>,
    /// When the lock-delay would end without them.
    pub(crate) free_at_ms: u64,
}

/// Both tables have the same holders.
#[derive(Clone, Debug, Default)]
pub(crate) struct FormerHolders {
    pub(crate) by_handle: OrdMap<(SessionId, HandleId), LostLock>,
    pub(crate) by_path: OrdMap<Path, OfName>,
}

impl FormerHolders {
    /// `free_at_ms` counts only for the first holder of a name.
    pub(crate) fn insert(&mut self, who: (SessionId, HandleId), lost: LostLock, free_at_ms: u64) {
        let first = OfName { holders: OrdSet::new(), free_at_ms };
        self.by_path.entry(lost.path.clone()).or_insert(first).holders.insert(who);
        self.by_handle.insert(who, lost);
    }

    /// Removes a holder, whose lock-delay begins now. If it was the last one of its name, this returns the name, and when the
    /// lock-delay ends.
    pub(crate) fn remove(&mut self, who: (SessionId, HandleId), now_ms: u64) -> Option<(Path, u64)> {
        let LostLock { path, delay_ms, .. } = self.by_handle.remove(&who)?;
        let of_name = self.by_path.get_mut(&path)?;
        of_name.free_at_ms = of_name.free_at_ms.max(now_ms.saturating_add(delay_ms.into()));
        of_name.holders.remove(&who);
        let last = if of_name.holders.is_empty() { self.by_path.remove(&path) } else { None };
        last.map(|of_name| (path, of_name.free_at_ms))
    }

    /// Forgets the holders of a name whose lock-delay is over.
    pub(crate) fn forget(&mut self, path: &Path) {
        for who in self.by_path.remove(path).into_iter().flat_map(|of_name| of_name.holders) {
            self.by_handle.remove(&who);
        }
    }

    pub(crate) fn of(&self, session: SessionId) -> impl Iterator<Item = (HandleId, &LostLock)> {
        let range = (session, HandleId(0))..=(session, HandleId(u64::MAX));
        self.by_handle.range(range).map(|((_, handle), lost)| (*handle, lost))
    }
}
