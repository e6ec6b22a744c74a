//! The table of withheld locks (guarantees L-9, L-10, M-4, I-4).
//!
//! An *embargo* keeps the free locks of a scope from being granted, because somebody whom this cell does not know may hold
//! them. The tree and the keyspace both ask [`Embargoes::on`], and everything that tells users of a wait shows a [`Notice`].

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::cell_map::is_always_own;
use crate::mirror_table::Scope;
use crate::{MAX_LEASE_MS, MAX_LOCK_DELAY_MS, Path};

/// How long a holder in another history may trust its lock.
pub const HISTORY_DELAY_MS: u64 = (MAX_LEASE_MS + MAX_LOCK_DELAY_MS) as u64;

/// How long a restarted cell waits for another one, or for a standby etcd. Guarantee M-4 allows a second more, in which
/// the leader notices the end.
pub const RESTART_WAIT_MS: u64 = 9_000;

/// A row of the table. The order of the fields is part of the durable format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "part of the stored format")]
pub struct Embargo {
    /// The data whose locks are withheld.
    pub scope: Scope,
    /// Why they are.
    pub cause: Cause,
    /// The cell time at which it ends at the latest; `None` if an operator must end it.
    pub until_ms: Option<u64>,
}

/// Why locks are withheld. New variants go last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "part of the stored format")]
pub enum Cause {
    /// The cell was restored or recovered.
    Restore,
    /// A mirror was promoted.
    Promotion,
    /// The data was switched to this cell.
    Switch,
    /// All replicas have restarted, and the cell with this name may have promoted its mirror meanwhile.
    Restart(String),
    /// The cell with this name has done so.
    FailOver(String),
    /// Another cell has shown that the disks were rolled back. Only cell version 6 notices that.
    Rollback,
}

impl Cause {
    /// The names of all causes.
    pub const NAMES: [&str; 6] = ["restore", "promotion", "switch", "restart", "fail_over", "rollback"];

    /// Its name in the protocol and the metrics.
    pub fn name(&self) -> &'static str {
        Cause::NAMES[match self {
            Cause::Restore => 0,
            Cause::Promotion => 1,
            Cause::Switch => 2,
            Cause::Restart(_) => 3,
            Cause::FailOver(_) => 4,
            Cause::Rollback => 5,
        }]
    }

    /// The other cell, if the embargo ends when the matter is settled with it.
    pub fn cell(&self) -> Option<&str> {
        match self {
            Cause::Restart(cell) | Cause::FailOver(cell) => Some(cell),
            Cause::Restore | Cause::Promotion | Cause::Switch | Cause::Rollback => None,
        }
    }
}

/// A lock of the tree, or a key of one of etcd's locks.
#[derive(Clone, Copy)]
pub(crate) enum Locked<'a> {
    Node(&'a Path),
    Key(&'a [u8]),
}

impl Embargo {
    /// The same for the whole tree and the whole keyspace.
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

/// An embargo at one moment. Its text says why and for how long, and has no path, so that everybody may read it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "part of the stored format")]
pub struct Notice {
    /// The embargo.
    pub embargo: Embargo,
    /// The time of the cell.
    pub now_ms: u64,
}

impl Notice {
    /// How long the embargo still lasts at most; `None` if an operator must end it.
    pub fn left_ms(&self) -> Option<u64> {
        self.embargo.until_ms.map(|until_ms| until_ms.saturating_sub(self.now_ms))
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, text: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.left_ms().map(|ms| ms.div_ceil(1_000)), &self.embargo.cause) {
            (Some(seconds), Cause::Restart(_)) => write!(text, "withheld for at most {seconds} s more"),
            (Some(seconds), _) => write!(text, "withheld for {seconds} s more"),
            (None, Cause::FailOver(_)) => write!(text, "withheld until `bramah cell resume`"),
            (None, _) => write!(text, "withheld until an answer or `bramah cell resume --force`"),
        }?;
        let holders = "and former holders may still be at work";
        match &self.embargo.cause {
            Cause::Restore => write!(text, ", because this cell was restored, {holders}"),
            Cause::Promotion => write!(text, ", because a mirror was promoted, {holders}"),
            Cause::Switch => write!(text, ", because the data was switched to this cell, {holders}"),
            Cause::Rollback => write!(text, ", because this cell was rolled back, {holders}"),
            Cause::Restart(cell) => write!(
                text,
                ", because all replicas have restarted, and the cell {cell} may have promoted its mirror meanwhile"
            ),
            Cause::FailOver(cell) => {
                write!(text, ", because the cell {cell} has taken over, and grants the locks")
            }
        }
    }
}
