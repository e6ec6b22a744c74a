//! The table of withheld locks (guarantees L-9, L-10, M-4, I-4).
//!
//! An *embargo* keeps the free locks of a scope from being granted, because somebody whom this cell does not know may hold
//! them. The tree and the keyspace both ask [`Embargoes::on`], and everything that tells users of a wait shows a
//! [`Notice`](crate::results::notice::Notice).

use std::sync::Arc;

use bytes::Bytes;

use crate::cells::map::is_always_own;
use crate::limits::{MAX_LEASE_MS, MAX_LOCK_DELAY_MS};
use crate::names::path::Path;
use crate::names::scope::Scope;
use crate::results::notice::{Cause, Embargo};

/// How long a holder in another history may trust its lock.
pub const HISTORY_DELAY_MS: u64 = (MAX_LEASE_MS + MAX_LOCK_DELAY_MS) as u64;

/// How long a restarted cell waits for another one, or for a standby etcd. Guarantee M-4 allows a second more, in which
/// the leader notices the end.
pub const RESTART_WAIT_MS: u64 = 9_000;

/// A lock of the tree, or a key of one of etcd's locks.
#[derive(Clone, Copy)]
pub(crate) enum Locked<'a> {
    Node(&'a Path),
    Key(&'a [u8]),
}

impl Embargo {
    /// The embargoes that cover the whole tree and the whole keyspace.
    pub(crate) fn everywhere(cause: &Cause, until_ms: u64) -> [Embargo; 2] {
        [Scope::Tree(Path::root()), Scope::Keys(Bytes::new())].map(|scope| Embargo {
            scope,
            cause: cause.clone(),
            until_ms: Some(until_ms),
        })
    }

    /// Whether contenders are turned away, because waiting would be in vain.
    pub fn refuses(&self) -> bool {
        matches!(self.cause, Cause::FailOver(_))
    }

    /// Whether the waiters are alive, so that the lock must not pass on to them. A new history ends their leases.
    pub(crate) fn has_live_waiters(&self) -> bool {
        matches!(self.cause, Cause::Restart(_) | Cause::Rollback)
    }

    fn covers(&self, lock: Locked<'_>) -> bool {
        match (&self.scope, lock) {
            (Scope::Tree(top), Locked::Node(path)) => {
                (path == top || path.is_below(top)) && !(self.cause.cell().is_some() && is_always_own(path))
            }
            (Scope::Keys(prefix), Locked::Key(key)) => key.starts_with(prefix),
            _ => false,
        }
    }
}

/// The embargoes that have not ended.
#[derive(Clone, Debug, Default)]
pub(crate) struct Embargoes(Arc<Vec<Embargo>>);

impl Embargoes {
    /// The embargoes that withhold a lock.
    pub(crate) fn on(&self, lock: Locked<'_>) -> impl Iterator<Item = &Embargo> {
        self.iter().filter(move |embargo| embargo.covers(lock))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Embargo> {
        self.0.iter()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn add(&mut self, embargoes: impl IntoIterator<Item = Embargo>) {
        Arc::make_mut(&mut self.0).extend(embargoes);
    }

    pub(crate) fn lift(&mut self, has_ended: impl Fn(&Embargo) -> bool) {
        if self.iter().any(&has_ended) {
            Arc::make_mut(&mut self.0).retain(|embargo| !has_ended(embargo));
        }
    }

    pub(crate) fn pass_time(&mut self, now_ms: u64) {
        self.lift(|embargo| embargo.until_ms.is_some_and(|until_ms| until_ms <= now_ms));
    }

    /// Lets those on keys that have an end last no longer than this.
    pub(crate) fn shorten_on_keys(&mut self, latest_ms: u64) {
        for embargo in Arc::make_mut(&mut self.0).iter_mut().filter(|it| matches!(it.scope, Scope::Keys(_))) {
            embargo.until_ms = embargo.until_ms.map(|until_ms| until_ms.min(latest_ms));
        }
    }
}

/// The one among some embargoes that a waiter should be told of. Of equal ones, it is the first.
pub(crate) fn longest<'a>(embargoes: impl Iterator<Item = &'a Embargo>) -> Option<&'a Embargo> {
    embargoes.min_by_key(|it| std::cmp::Reverse((it.refuses(), it.until_ms.unwrap_or(u64::MAX))))
}
