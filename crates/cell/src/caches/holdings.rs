//! Which sessions may have cached which paths, and which writes wait until they have dropped them.

use std::collections::BTreeSet;

use bramah_machine::caching::{PathMap, Touch};
use bramah_machine::{Path, SessionId, State};

/// Names a submission that is held back. Later ones have greater numbers.
pub(crate) type Ticket = u64;

/// A path with those who hold it. It is removed with the last of them.
struct Holding {
    path: Path,
    holders: BTreeSet<SessionId>,
    /// If there are any, all holders were told to drop the path, and nobody can join them.
    waiting: Vec<Ticket>,
}

impl Holding {
    fn of(path: &Path) -> Self {
        Self { path: path.clone(), holders: BTreeSet::new(), waiting: Vec::new() }
    }

    /// Returns whether the ticket did not wait here yet.
    fn block(&mut self, ticket: Ticket) -> bool {
        let is_new = self.waiting.last() != Some(&ticket);
        self.waiting.extend(is_new.then_some(ticket));
        is_new
    }
}

/// What a submission has to wait for.
#[derive(Default)]
pub(super) struct Blocked {
    /// How often its ticket will appear among the unblocked ones.
    pub(super) times: usize,
    /// Who must be told to drop which path.
    pub(super) invalidations: Vec<(SessionId, Path)>,
}

#[derive(Default)]
pub(super) struct Holdings {
    paths: PathMap<Holding>,
    /// Subtrees of which their holders may have cached anything under an earlier leader.
    inherited: PathMap<Holding>,
    /// A ticket for each holding that it waited for and that is gone.
    pub(super) unblocked: Vec<Ticket>,
}

impl Holdings {
    /// Returns `false` if the path is being invalidated.
    pub(super) fn hold(&mut self, session: SessionId, path: &Path) -> bool {
        let holding = self.paths.get_or_insert_with(path, || Holding::of(path));
        let is_open = holding.waiting.is_empty();
        holding.holders.extend(is_open.then_some(session));
        is_open
    }

    pub(super) fn release(&mut self, session: SessionId, path: &Path) {
        self.unblocked.extend(release(&mut self.paths, session, path));
    }

    pub(super) fn inherit(&mut self, session: SessionId, subtree: &Path) {
        self.inherited.get_or_insert_with(subtree, || Holding::of(subtree)).holders.insert(session);
    }

    pub(super) fn release_inherited(&mut self, session: SessionId, subtree: &Path) {
        self.unblocked.extend(release(&mut self.inherited, session, subtree));
    }

    /// Makes a ticket wait for all holdings that these touches may change.
    pub(super) fn block(&mut self, ticket: Ticket, touches: &[Touch], state: &State) -> Blocked {
        let mut blocked = Blocked::default();
        for touch in touches {
            for subtree in related(&self.inherited, touch, |_| true) {
                let Some(holding) = self.inherited.get_mut(&subtree) else { continue };
                blocked.times += usize::from(holding.block(ticket));
            }
            for path in related(&self.paths, touch, |path| touch.affects(path, state)) {
                let Some(holding) = self.paths.get_mut(&path) else { continue };
                if holding.waiting.is_empty() {
                    blocked
                        .invalidations
                        .extend(holding.holders.iter().map(|holder| (*holder, path.clone())));
                }
                blocked.times += usize::from(holding.block(ticket));
            }
        }
        blocked
    }
}

/// Those of the paths at, above, and perhaps below the touched node that are `wanted`.
fn related(holdings: &PathMap<Holding>, touch: &Touch, wanted: impl Fn(&Path) -> bool) -> Vec<Path> {
    let below = touch.subtree.then(|| holdings.below(&touch.path)).into_iter().flatten();
    let paths = holdings.at_and_above(&touch.path).chain(below).map(|holding| &holding.path);
    paths.filter(|path| wanted(path)).cloned().collect()
}

/// Returns who waited for the path, if this was its last holder.
fn release(holdings: &mut PathMap<Holding>, session: SessionId, path: &Path) -> Vec<Ticket> {
    let Some(holding) = holdings.get_mut(path) else { return Vec::new() };
    holding.holders.remove(&session);
    if !holding.holders.is_empty() {
        return Vec::new();
    }
    holdings.remove(path).map(|holding| holding.waiting).unwrap_or_default()
}
