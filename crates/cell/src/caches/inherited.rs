//! The sessions that may still use what an earlier leader allowed them to cache (guarantee C-3). Nothing here takes time
//! in proportion to their number, because a new leader must not pause.

use std::collections::{BTreeMap, BTreeSet};

use bramah_machine::caching::Touch;
use bramah_machine::{Path, SessionId, State};
use tokio::time::Instant;

use super::holdings::Ticket;

/// A touch that covers more declared subtrees than this waits for all sessions.
const MAX_SUBTREES_EXAMINED: usize = 128;

pub(super) struct Inherited {
    /// The state when this leader took over, for its declarations.
    declared: State,
    /// The end of the longest lease that an earlier leader may have granted.
    pub(super) until: Instant,
    emptied: BTreeSet<SessionId>,
    /// How many of these have declared each subtree.
    emptied_by_subtree: BTreeMap<Path, u64>,
    /// Who waits for the sessions of a subtree; `None`: for all sessions.
    waiting: BTreeMap<Option<Path>, Vec<Ticket>>,
}

impl Inherited {
    pub(super) fn new(declared: State, until: Instant) -> Self {
        let (emptied, emptied_by_subtree, waiting) = Default::default();
        Self { declared, until, emptied, emptied_by_subtree, waiting }
    }

    /// How many sessions have not said yet that their caches are empty.
    pub(super) fn sessions_left(&self) -> usize {
        self.declared.cached_subtrees().len() - self.emptied.len()
    }

    /// Makes a ticket wait for one of the subtrees that a touch concerns. Returns `false` if all are empty.
    pub(super) fn block(&mut self, ticket: Ticket, touch: &Touch) -> bool {
        let mut touched = self.declared.subtrees_touched(touch).enumerate();
        let blocker = touched.find_map(|(examined, (subtree, sessions))| match examined {
            MAX_SUBTREES_EXAMINED => Some(None),
            _ => (self.emptied_by_subtree.get(subtree) != Some(&sessions)).then(|| Some(subtree.clone())),
        });
        blocker.map(|blocker| self.waiting.entry(blocker).or_default().push(ticket)).is_some()
    }

    /// Notes that the cache of a session is empty. Returns the tickets that waited only for this one.
    pub(super) fn note_empty(&mut self, session: SessionId) -> Vec<Ticket> {
        let mut woken = Vec::new();
        let subtrees = self.declared.subtrees_of(session);
        if subtrees.is_empty() || !self.emptied.insert(session) {
            return woken;
        }
        for subtree in subtrees {
            let emptied = self.emptied_by_subtree.entry(subtree.clone()).or_default();
            *emptied += 1;
            if *emptied == self.declared.sessions_caching(subtree) {
                woken.extend(self.waiting.remove(&Some(subtree.clone())).unwrap_or_default());
            }
        }
        woken
    }

    /// Returns all tickets that still wait.
    pub(super) fn end(self) -> impl Iterator<Item = Ticket> {
        self.waiting.into_values().flatten()
    }
}
