//! Which sessions may have cached which paths, and how a write finds those for which it has to wait.
//!
//! A write may concern a million paths, so it goes through them a few at a time: once to invalidate them, and once more to
//! wait for each. No path that it affects is registered meanwhile.

use std::collections::BTreeSet;

use bramah_machine::caching::{PathMap, Touch};
use bramah_machine::{Path, SessionId, State};

/// Names a submission that is held back. Later ones have greater numbers.
pub(crate) type Ticket = u64;

/// A path with those who hold it. It is removed with the last of them.
struct Holding {
    path: Path,
    holders: BTreeSet<SessionId>,
    /// All holders were told to drop the path, and nobody can join them.
    is_invalidated: bool,
    waiting: Vec<Ticket>,
}

/// How far a write has got with the paths that one of its touches concerns.
#[derive(Default)]
pub(super) struct Cursor {
    /// The last of the paths below the touched node that is dealt with.
    after: Option<Path>,
    /// Whether the write has met a path that it affects.
    pub(super) has_found: bool,
}

/// Why a scan has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scanned {
    All,
    /// The ticket is woken when this path is released.
    Waits,
    OutOfSteps,
}

/// One turn of a write.
pub(super) struct Turn<'a> {
    pub(super) state: &'a State,
    pub(super) steps_left: usize,
    /// Who must be told to drop which path.
    pub(super) invalidations: Vec<(SessionId, Path)>,
}

#[derive(Default)]
pub(super) struct Holdings {
    paths: PathMap<Holding>,
    /// Tickets whose path was released.
    pub(super) woken: Vec<Ticket>,
}

impl Holdings {
    /// Returns `false` if the path is being invalidated.
    pub(super) fn hold(&mut self, session: SessionId, path: &Path) -> bool {
        let new = || Holding {
            path: path.clone(),
            holders: BTreeSet::new(),
            is_invalidated: false,
            waiting: Vec::new(),
        };
        let holding = self.paths.get_or_insert_with(path, new);
        holding.holders.extend((!holding.is_invalidated).then_some(session));
        !holding.is_invalidated
    }

    pub(super) fn release(&mut self, session: SessionId, path: &Path) {
        let Some(holding) = self.paths.get_mut(path) else { return };
        holding.holders.remove(&session);
        if holding.holders.is_empty() {
            self.woken.extend(self.paths.remove(path).into_iter().flat_map(|holding| holding.waiting));
        }
    }

    /// Invalidates the paths that a touch affects. With a `waiter`, it stops at the first of them.
    pub(super) fn scan(
        &mut self,
        touch: &Touch,
        cursor: &mut Cursor,
        waiter: Option<Ticket>,
        turn: &mut Turn<'_>,
    ) -> Scanned {
        if cursor.after.is_none() {
            let above: Vec<_> =
                self.paths.at_and_above(&touch.path).map(|holding| holding.path.clone()).collect();
            if above.iter().any(|path| self.visit(path, touch, cursor, waiter, turn)) {
                return Scanned::Waits;
            }
        }
        while let Some(path) = self.next_below(touch, cursor) {
            if turn.steps_left == 0 {
                return Scanned::OutOfSteps;
            }
            turn.steps_left -= 1;
            if self.visit(&path, touch, cursor, waiter, turn) {
                return Scanned::Waits;
            }
            cursor.after = Some(path);
        }
        cursor.after = None;
        Scanned::All
    }

    fn next_below(&self, touch: &Touch, cursor: &Cursor) -> Option<Path> {
        let next = touch.subtree.then(|| self.paths.below(&touch.path, cursor.after.as_ref()).next())?;
        next.map(|holding| holding.path.clone())
    }

    /// Returns whether the `waiter` waits here now.
    fn visit(
        &mut self,
        path: &Path,
        touch: &Touch,
        cursor: &mut Cursor,
        waiter: Option<Ticket>,
        turn: &mut Turn<'_>,
    ) -> bool {
        let Some(holding) = self.paths.get_mut(path).filter(|_| touch.affects(path, turn.state)) else {
            return false;
        };
        cursor.has_found = true;
        if !std::mem::replace(&mut holding.is_invalidated, true) {
            turn.steps_left = turn.steps_left.saturating_sub(holding.holders.len());
            turn.invalidations.extend(holding.holders.iter().map(|holder| (*holder, path.clone())));
        }
        holding.waiting.extend(waiter);
        waiter.is_some()
    }
}
