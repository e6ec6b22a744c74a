//! The requests that a leader has accepted and not applied yet, and what may be cached meanwhile.

use std::collections::BTreeMap;

use super::path_map::PathMap;
use super::touch::{Collector, Touch, session_of};
use crate::planted::{self, Bug};
use crate::{Command, Path, Request, SessionId, State};

/// A path is not cached if that would take a look at more touches or lock-delays than this.
const MAX_EXAMINED: usize = 1_000;
/// If a session is about to open more nodes than this, a request that may use these handles touches everything.
const FEW_OPENING: usize = 16;

/// What some requests may change.
#[derive(Debug, Default)]
pub struct Footprint {
    /// The nodes that they touch.
    pub touches: Vec<Touch>,
    /// Their sessions, in rising order. The requests of a session must be applied in the order in which they were added.
    pub sessions: Vec<SessionId>,
    /// The nodes on which they open handles.
    opens: Vec<(SessionId, Path)>,
}

/// A node that pending requests touch.
#[derive(Debug)]
struct Touched {
    path: Path,
    touches: usize,
    /// How many of these include the subtree.
    of_subtree: usize,
}

/// The footprints of all requests that are not applied yet. `state` is always the newest state, and contains everything
/// that is in the log before these requests.
#[derive(Debug, Default)]
pub struct PendingWrites {
    touched: PathMap<Touched>,
    /// How many requests of each session open each node.
    opening: BTreeMap<(SessionId, Path), usize>,
    /// How many groups of requests were not decoded, and so may change anything.
    unexamined: usize,
}

impl PendingWrites {
    /// Adds requests. Before they are proposed, all caches must drop the paths that their touches affect.
    pub fn add(&mut self, state: &State, requests: &[Request]) -> Footprint {
        let mut footprint = Footprint::default();
        for request in requests {
            let uses_newer_handles = Collector::collect(state, request, &mut footprint.touches);
            let Some(session) = session_of(request) else { continue };
            footprint.sessions.push(session);
            if uses_newer_handles {
                self.touch_opening(session, &mut footprint.touches);
            }
            if let Command::OpenNode(open) = &request.command {
                *self.opening.entry((session, open.path.clone())).or_default() += 1;
                footprint.opens.push((session, open.path.clone()));
            }
        }
        footprint.sessions.sort_unstable();
        footprint.sessions.dedup();
        for Touch { path, subtree } in &footprint.touches {
            let new = || Touched { path: path.clone(), touches: 0, of_subtree: 0 };
            let touched = self.touched.get_or_insert_with(path, new);
            touched.touches += 1;
            touched.of_subtree += usize::from(*subtree);
        }
        footprint
    }

    /// Adds a touch for each node on which the session may get a handle.
    fn touch_opening(&self, session: SessionId, touches: &mut Vec<Touch>) {
        let following = self.opening.range((session, Path::root())..).map(|(key, _)| key);
        let own = following.take_while(|(of, _)| *of == session).take(FEW_OPENING + 1);
        let before = touches.len();
        touches.extend(own.map(|(_, path)| Touch::new(path, true)));
        if self.unexamined > 0 || touches.len() - before > FEW_OPENING {
            touches.truncate(before);
            touches.push(Touch::everything());
        }
    }

    /// Removes requests that were applied, or never will be.
    pub fn remove(&mut self, footprint: Footprint) {
        for Touch { path, subtree } in &footprint.touches {
            let Some(touched) = self.touched.get_mut(path) else { continue };
            touched.touches -= 1;
            touched.of_subtree -= usize::from(*subtree);
            if touched.touches == 0 {
                self.touched.remove(path);
            }
        }
        for key in footprint.opens {
            match self.opening.get_mut(&key) {
                Some(requests) if *requests > 1 => *requests -= 1,
                _ => drop(self.opening.remove(&key)),
            }
        }
    }

    /// Adds requests without looking at them, which is only right while nothing is cached.
    pub fn add_unexamined(&mut self) {
        self.unexamined += 1;
    }

    /// Removes such requests.
    pub fn remove_unexamined(&mut self) {
        self.unexamined -= 1;
    }

    /// Whether a session may cache a path: it has declared a subtree with it, it may read all of it, and only requests
    /// that are added from now on can change it.
    pub fn may_cache(&self, state: &State, session: SessionId, path: &Path) -> bool {
        let may_read = |session: &crate::Session| state.permissions(&session.principal).may_cache(path);
        state.declarations.covers(session, path)
            && (!self.may_change(state, path) || planted::is(Bug::CachedDuringWrite))
            && !may_change_untouched(state, path)
            && state.session(session).is_some_and(may_read)
    }

    fn may_change(&self, state: &State, path: &Path) -> bool {
        let related = self.touched.at_and_above(path).chain(self.touched.below(path));
        let touches = related.map(|at| Touch { path: at.path.clone(), subtree: at.of_subtree > 0 });
        self.unexamined > 0 || any_affects(touches, path, state)
    }
}

/// Whether what can be read at a path may change without a touch that affects it.
fn may_change_untouched(state: &State, path: &Path) -> bool {
    // The nearest directory decides who may learn that a node is missing, and an ephemeral one goes with its last child.
    let mut upwards = std::iter::successors(Some(path.clone()), Path::parent);
    let is_missing_in_ephemeral = state.node(path).is_none()
        && upwards.find_map(|at| state.node(&at)).is_some_and(|nearest| nearest.ephemeral.is_some());
    // The end of a lock-delay grants the lock, or deletes an ephemeral node.
    let delayed = state.locks.delays.iter().filter_map(|(_, instance)| state.locks.table.get(instance));
    let is_ephemeral = |path| state.node(path).is_some_and(|node| node.ephemeral.is_some());
    is_missing_in_ephemeral
        || any_affects(delayed.map(|lock| Touch::new(&lock.path, is_ephemeral(&lock.path))), path, state)
}

fn any_affects(touches: impl Iterator<Item = Touch>, path: &Path, state: &State) -> bool {
    touches.enumerate().any(|(examined, touch)| examined == MAX_EXAMINED || touch.affects(path, state))
}
