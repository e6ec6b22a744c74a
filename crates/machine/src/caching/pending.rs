//! The requests that a leader has accepted and not applied yet, and what may be cached meanwhile.

use std::collections::{BTreeMap, BTreeSet};

use super::path_map::PathMap;
use super::touch::{Attempt, Collector, Touch, session_of};
use crate::command::{Command, OpenNode, Request};
use crate::names::id::SessionId;
use crate::names::path::Path;
use crate::names::principal::{ACL_DIRECTORY, Principal, Right};
use crate::planted::{self, Bug};
use crate::sessions::session::Identity;
use crate::state::State;
use crate::tree::node::Kind;

/// A path is not cached if that would take a look at more touches or locks than this.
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
    /// Why some of the requests touch nothing.
    assumptions: Vec<Assumption>,
}

/// A fact that keeps a request from changing anything.
#[derive(Debug)]
enum Assumption {
    /// The principal lacks this right at the path, whether or not a node is created there.
    Denied(Principal, Right, Path),
    /// No ephemeral node is at the path.
    NotEphemeral(Path),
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
    /// Adds requests. Before they are proposed, all caches must drop the paths that their touches affect. A request that
    /// will be refused for lack of a right touches nothing, so it can neither empty caches nor find out what they hold.
    pub fn add(&mut self, state: &State, requests: &[Request]) -> Footprint {
        let mut footprint = Footprint::default();
        let mut seen = BTreeSet::new();
        let mut attempts = Vec::new();
        for request in requests {
            let session = session_of(request);
            footprint.sessions.extend(session);
            if session.is_some_and(|id| id.0 <= state.sessions.opened && state.session(id).is_none()) {
                continue;
            }
            let sender = sender_of(request, state);
            let uses_newer_handles = Collector::collect(state, request, &mut attempts);
            if let Some(session) = session.filter(|_| uses_newer_handles) {
                self.attempt_opening(session, &mut attempts);
            }
            for Attempt { path, subtree, needs } in attempts.drain(..) {
                let denial = sender.as_ref().filter(|_| state.uses_acls()).zip(needs);
                let denial =
                    denial.map(|(sender, right)| Assumption::Denied(sender.clone(), right, path.clone()));
                let touch = Touch::new(&path, subtree);
                if !self.assume(state, denial, &mut footprint)
                    && seen.insert((touch.path.clone(), touch.subtree))
                {
                    self.count(&touch);
                    footprint.touches.push(touch);
                }
            }
            if let (Some(session), Command::OpenNode(open)) = (session, &request.command)
                && !self.assume(state, harmless_if(open, sender), &mut footprint)
            {
                *self.opening.entry((session, open.path.clone())).or_default() += 1;
                footprint.opens.push((session, open.path.clone()));
            }
        }
        footprint.sessions.sort_unstable();
        footprint.sessions.dedup();
        footprint
    }

    fn count(&mut self, Touch { path, subtree }: &Touch) {
        let touched = self.touched.get_or_insert_with(path, || Touched {
            path: path.clone(),
            touches: 0,
            of_subtree: 0,
        });
        touched.touches += 1;
        touched.of_subtree += usize::from(*subtree);
    }

    fn uncount(&mut self, Touch { path, subtree }: &Touch) {
        let Some(touched) = self.touched.get_mut(path) else { return };
        touched.touches -= 1;
        touched.of_subtree -= usize::from(*subtree);
        if touched.touches == 0 {
            self.touched.remove(path);
        }
    }

    /// Adds an attempt for each node on which the session may get a handle.
    fn attempt_opening(&self, session: SessionId, attempts: &mut Vec<Attempt>) {
        let following = self.opening.range((session, Path::root())..).map(|(key, _)| key);
        let own = following.take_while(|(of, _)| *of == session).take(FEW_OPENING + 1);
        let mut paths: Vec<_> = own.map(|(_, path)| path.clone()).collect();
        if self.unexamined > 0 || paths.len() > FEW_OPENING {
            paths = vec![Path::root()];
        }
        attempts.extend(paths.into_iter().map(|path| Attempt { path, subtree: true, needs: None }));
    }

    /// Notes the first of these assumptions that holds, and returns whether there is one.
    fn assume(
        &self,
        state: &State,
        any: impl IntoIterator<Item = Assumption>,
        footprint: &mut Footprint,
    ) -> bool {
        let holding = any.into_iter().find(|assumption| self.holds(state, assumption));
        holding.map(|assumption| footprint.assumptions.push(assumption)).is_some()
    }

    /// Whether the state has this fact, and no pending request can change it.
    fn holds(&self, state: &State, assumption: &Assumption) -> bool {
        let (Assumption::Denied(_, _, path) | Assumption::NotEphemeral(path)) = assumption;
        let is_so = match assumption {
            Assumption::Denied(principal, right, _) => is_denied(state, principal, *right, path),
            Assumption::NotEphemeral(_) => !is_ephemeral(state, path),
        };
        is_so && self.unexamined == 0 && self.touched.at_and_above(path).all(|at| at.of_subtree == 0)
    }

    /// Whether a footprint still covers its requests. If later requests have been proposed before them, ask this before
    /// they are proposed, and refuse them if not: their sender may have been given a right.
    pub fn still_covers(&mut self, state: &State, footprint: &Footprint) -> bool {
        if footprint.assumptions.is_empty() {
            return true;
        }
        // Its own touches were considered when it was made.
        footprint.touches.iter().for_each(|touch| self.uncount(touch));
        let covers = footprint.assumptions.iter().all(|assumption| self.holds(state, assumption));
        footprint.touches.iter().for_each(|touch| self.count(touch));
        covers
    }

    /// Removes requests that were applied, or never will be.
    pub fn remove(&mut self, footprint: Footprint) {
        footprint.touches.iter().for_each(|touch| self.uncount(touch));
        for key in footprint.opens {
            match self.opening.get_mut(&key) {
                Some(requests) if *requests > 1 => *requests -= 1,
                _ => drop(self.opening.remove(&key)),
            }
        }
    }

    /// Adds requests without examining them. This is correct only while nothing is cached.
    pub fn add_unexamined(&mut self) {
        self.unexamined += 1;
    }

    /// Removes such requests.
    pub fn remove_unexamined(&mut self) {
        self.unexamined -= 1;
    }

    /// Whether a session may cache a path: it has declared a subtree with it, it may read all of it, and only requests
    /// that are added from now on can change it. Adds to `steps` how many nodes, touches and locks it has looked at.
    pub fn may_cache(&self, state: &State, session: SessionId, path: &Path, steps: &mut usize) -> bool {
        let children = match state.node(path).map(|node| &node.kind) {
            Some(Kind::Directory { children }) if state.uses_acls() => *children as usize,
            _ => 0,
        };
        *steps += 1 + children.min(MAX_EXAMINED);
        let may_read = |session: &crate::sessions::session::Session| {
            state.permissions(&session.principal).may_cache(path)
        };
        state.declarations.covers(session, path)
            && (!self.may_change(state, path, steps) || planted::is(Bug::CachedDuringWrite))
            && !may_change_untouched(state, path, steps)
            && state.session(session).is_some_and(may_read)
    }

    fn may_change(&self, state: &State, path: &Path, steps: &mut usize) -> bool {
        let related = self.touched.at_and_above(path).chain(self.touched.below(path, None));
        let touches = related.map(|at| Some(Touch { path: at.path.clone(), subtree: at.of_subtree > 0 }));
        self.unexamined > 0 || any_affects(touches, path, state, steps)
    }
}

/// `None` for a session that is not in the state.
fn sender_of(request: &Request, state: &State) -> Option<Principal> {
    match &request.identity {
        Identity::Anonymous | Identity::Key(_) => Some(Principal::anonymous()),
        Identity::Known { principal, .. } => Some(principal.clone()),
        Identity::Session { session, .. } => state.principal_of(*session).ok(),
    }
}

/// Facts of which any means that nothing is touched through the handle: because it is refused, or only reads.
fn harmless_if(open: &OpenNode, sender: Option<Principal>) -> impl Iterator<Item = Assumption> {
    let only_reads = open.create.is_none() && !open.mode.write && !open.mode.change_acl;
    let denied = move |right| Some(Assumption::Denied(sender.clone()?, right, open.path.clone()));
    let rights =
        open.mode.rights().filter(|_| open.create.as_ref().is_none_or(|creation| creation.acl.is_none()));
    only_reads
        .then(|| Assumption::NotEphemeral(open.path.clone()))
        .into_iter()
        .chain(rights.filter_map(denied))
}

/// A new node gets the ACL names of its directory, and an ephemeral one may go: all up to a permanent one must refuse.
fn is_denied(state: &State, principal: &Principal, right: Right, path: &Path) -> bool {
    let existing = std::iter::successors(Some(path.clone()), Path::parent).filter_map(|at| state.node(&at));
    for node in existing {
        let is_allowed = state.permissions(principal).may(&node.acl, right);
        if is_allowed || node.ephemeral.is_none() {
            return !is_allowed;
        }
    }
    false
}

fn is_ephemeral(state: &State, path: &Path) -> bool {
    state.node(path).is_some_and(|node| node.ephemeral.is_some())
}

/// Whether what can be read at a path may change without a touch that affects it.
fn may_change_untouched(state: &State, path: &Path, steps: &mut usize) -> bool {
    // The nearest directory decides who may learn that a node is missing, and an ephemeral one goes with its last child.
    let mut upwards = std::iter::successors(Some(path.clone()), Path::parent);
    let is_missing_in_ephemeral = state.node(path).is_none()
        && upwards.find_map(|at| state.node(&at)).is_some_and(|nearest| nearest.ephemeral.is_some());
    if is_missing_in_ephemeral || state.locks.delays.is_empty() {
        return is_missing_in_ephemeral;
    }
    // The end of a lock-delay grants the lock, or deletes an ephemeral node, which may be the file of an ACL.
    let below = |top: Path| {
        state.locks.by_path.range(top.child_bound("")..).take_while(move |(locked, _)| locked.is_below(&top))
    };
    let tops = [Some(path.clone()), Path::parse(ACL_DIRECTORY).ok()].into_iter().flatten();
    let locks = state.locks.by_path.get_key_value(path).into_iter().chain(tops.flat_map(below));
    let touches = locks.map(|(locked, instance)| {
        state.is_delayed(*instance).then(|| Touch::new(locked, is_ephemeral(state, locked)))
    });
    any_affects(touches, path, state, steps)
}

fn any_affects(
    touches: impl Iterator<Item = Option<Touch>>,
    path: &Path,
    state: &State,
    steps: &mut usize,
) -> bool {
    touches.enumerate().any(|(examined, touch)| {
        *steps += 1;
        examined == MAX_EXAMINED || touch.is_some_and(|touch| touch.affects(path, state))
    })
}
