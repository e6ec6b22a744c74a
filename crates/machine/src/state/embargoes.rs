//! Begins and ends [embargoes](crate::cells::embargoes), and tells of them. An embargo is the record of what the manual calls
//! withheld locks: those that a client of another cell or of an earlier history may hold (guarantees L-9, M-4).

use super::State;
use crate::cells::embargoes::{HISTORY_DELAY_MS, Locked, longest};
use crate::names::path::Path;
use crate::names::scope::Scope;
use crate::planted::{self, Bug};
use crate::results::notice::{Cause, Embargo, Notice};
use crate::rules::Rules;

/// A longer delay of a new history holds only for etcd's locks, because that of the tree cannot be shortened afterwards.
pub(crate) const MAX_TREE_DELAY_MS: u64 = 600_000;

/// A lock that waits for another cell is delayed by this much at a time, so that it is granted soon after that has been heard.
const AWAITING_STEP_MS: u64 = 250;

/// All embargoes of a cell.
pub fn notices(state: &State) -> Vec<Notice> {
    let all = state.embargoes.iter().cloned().chain(state.delays_of_version_6());
    all.map(|embargo| state.notice(embargo)).collect()
}

/// Why the lock of a node is withheld, if it is.
pub fn notice_at(state: &State, path: &Path) -> Option<Notice> {
    let older = state.delays_of_version_6();
    let older = older.iter().filter(|it| it.scope.contains(&Scope::Tree(path.clone())));
    longest(state.embargoes.on(Locked::Node(path)).chain(older)).map(|it| state.notice(it.clone()))
}

impl State {
    pub(crate) fn notice(&self, embargo: Embargo) -> Notice {
        Notice { embargo, now_ms: self.time_ms }
    }

    /// Grants no lock for this long, because a new history does not know who holds the locks of the old one. `None` is the
    /// longest possible lease, plus the longest possible lock-delay. A state of version 1 has no place for it, and is raised.
    #[doc(hidden)]
    pub fn delay_all_locks(&mut self, delay_ms: Option<u64>, now_ms: u64) {
        if delay_ms != Some(0) {
            self.rules = self.rules.raised_to(Rules::of(2));
        }
        // A state without a time would get the wall clock's with its first entry, which would end the delay.
        if self.time_ms == 0 && self.rules.delays_outlive_nodes() {
            self.time_ms = now_ms;
        }
        let delay_ms = if planted::is(Bug::RestoredLocksFree) { Some(0) } else { delay_ms };
        if !self.rules.stores_embargoes() {
            return self.delay_all_locks_in_version_6(delay_ms);
        }
        // The embargoes in the backup are those of the earlier history.
        self.embargoes.lift(|_| true);
        for scope in [Scope::Tree(Path::root()), Scope::Keys(bytes::Bytes::new())] {
            self.withhold(scope, Cause::Restore, delay_ms);
        }
    }

    /// Begins the embargo of a new history in a scope, in place of an earlier one.
    pub(crate) fn withhold(&mut self, scope: Scope, cause: Cause, delay_ms: Option<u64>) {
        let limit_ms = if matches!(scope, Scope::Tree(_)) { MAX_TREE_DELAY_MS } else { u64::MAX };
        let until_ms = self.time_ms.saturating_add(delay_ms.unwrap_or(HISTORY_DELAY_MS).min(limit_ms));
        self.embargoes.lift(|it| it.scope == scope && it.cause == cause);
        self.embargoes.add((until_ms > self.time_ms).then_some(Embargo {
            scope,
            cause,
            until_ms: Some(until_ms),
        }));
    }

    /// Whether a restore still delays all locks.
    #[doc(hidden)]
    pub fn delays_all_locks(&self) -> bool {
        let root = Path::root();
        self.embargoes.on(Locked::Node(&root)).any(|it| it.cause == Cause::Restore)
            || self.orphaned_delay(&root).is_some()
    }

    /// Until when a free lock of the tree is delayed, before the table is asked again.
    pub(super) fn withheld_until(&self, path: &Path) -> Option<u64> {
        let ends = self.embargoes.on(Locked::Node(path)).filter_map(|embargo| match embargo.cause {
            // This embargo ends with the next declaration, but a lock-delay cannot be shortened. So it is taken in short steps.
            Cause::Restart(_) => {
                Some(self.rollback_delay().unwrap_or(self.time_ms.saturating_add(AWAITING_STEP_MS)))
            }
            _ => embargo.until_ms,
        });
        ends.max()
    }

    /// For how long a holder in another history may still trust some lock in a scope.
    pub(super) fn withheld_within(&self, scope: &Scope) -> u64 {
        let within = notices(self).into_iter().filter(|it| it.embargo.scope.overlaps(scope));
        within.filter(|it| it.embargo.cause.cell().is_none()).filter_map(|it| it.left_ms()).max().unwrap_or(0)
    }

    /// The same for the keys with a prefix.
    #[doc(hidden)]
    pub fn lease_wait_within(&self, prefix: &[u8]) -> u64 {
        self.withheld_within(&Scope::Keys(prefix.to_vec().into()))
    }
}
