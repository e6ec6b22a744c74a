//! Which nodes a command touches, and which cached paths that may change.

use crate::command::definition::{Definition, Touches, Use};
use crate::command::{Command, Request};
use crate::names::id::{HandleId, SessionId};
use crate::names::path::Path;
use crate::names::principal::{ACL_DIRECTORY, Right};
use crate::sessions::session::Identity;
use crate::state::State;
use crate::tree::node::Kind;

/// A node that a command may change or create, together with its missing ancestors.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Touch {
    /// The node.
    pub path: Path,
    /// The command may also delete the node, everything below it, and the ephemeral directories above it, change who may
    /// read there, or make the node ephemeral.
    pub subtree: bool,
}

impl Touch {
    pub(super) fn new(path: &Path, subtree: bool) -> Touch {
        // The files of ACLs decide who may read anywhere.
        match path.as_str().strip_prefix(ACL_DIRECTORY) {
            Some(rest) if rest.starts_with('/') || (rest.is_empty() && subtree) => Touch::everything(),
            _ => Touch { path: path.clone(), subtree },
        }
    }

    pub(super) fn everything() -> Touch {
        Touch { path: Path::root(), subtree: true }
    }

    /// Whether this may change what is cached for a path.
    ///
    /// The command is applied to a later state than `state`. So the answer uses only facts that cannot change without a
    /// touch of their own that affects `cached`: what is at the path, and which grandchildren it has.
    pub fn affects(&self, cached: &Path, state: &State) -> bool {
        if !self.path.is_below(cached) {
            return self.path == *cached || (self.subtree && cached.is_below(&self.path));
        }
        match state.node(cached).map(|node| &node.kind) {
            None => true,
            Some(Kind::Directory { .. }) => self.affects_listing(cached, state),
            Some(Kind::File(_) | Kind::Counter(_)) => false,
        }
    }

    /// A listing has the metadata of the children, which counts their children in turn.
    fn affects_listing(&self, directory: &Path, state: &State) -> bool {
        let Some(steps_up) = (self.path.depth() - directory.depth()).checked_sub(2) else { return true };
        let grandchild = std::iter::successors(Some(self.path.clone()), Path::parent).nth(steps_up);
        match grandchild.and_then(|grandchild| state.node(&grandchild)) {
            None => true,
            Some(node) => self.subtree && (steps_up == 0 || node.ephemeral.is_some()),
        }
    }
}

/// The session whose handles a request may use, and with whose other requests it must stay in order.
pub(super) fn session_of(request: &Request) -> Option<SessionId> {
    match (&request.command, &request.identity) {
        (Command::EndSession(end), _) => Some(end.session),
        (Command::ExpireSession(expire), _) => Some(expire.session),
        (Command::RevokeHandle(revoke), _) => Some(revoke.session),
        (_, Identity::Session { session, .. }) => Some(*session),
        _ => None,
    }
}

/// A touch that happens only if the sender has a right.
pub(super) struct Attempt {
    pub(super) path: Path,
    pub(super) subtree: bool,
    /// `None`: the right was checked when a handle was opened.
    pub(super) needs: Option<Right>,
}

/// Collects the attempts of one request.
pub(super) struct Collector<'a> {
    state: &'a State,
    session: Option<SessionId>,
    attempts: &'a mut Vec<Attempt>,
    /// The request may use a handle that is not in the state yet.
    uses_newer_handles: bool,
}

impl<'a> Collector<'a> {
    /// Adds the attempts of a request. Returns whether it may also touch the nodes that its session is about to open.
    pub(super) fn collect(state: &'a State, request: &Request, attempts: &'a mut Vec<Attempt>) -> bool {
        let mut collector =
            Collector { state, session: session_of(request), attempts, uses_newer_handles: false };
        collector.touches(request.op().facts().touches);
        collector.uses_newer_handles
    }

    fn touches(&mut self, touches: Touches<'_>) {
        match touches {
            Touches::Nothing => {}
            Touches::Node(path, usage) => self.node(path, usage),
            Touches::Several(nodes) => nodes.nodes().iter().for_each(|(path, usage)| self.node(path, *usage)),
            Touches::Handle(id, usage) => self.through(id, matches!(usage, Use::Delete | Use::SetAcl)),
            // The next holder gets a new lock generation, which is part of the metadata.
            Touches::Lock(id) => self.through(id, false),
            Touches::Closing(handles) => handles.iter().for_each(|id| self.close(*id)),
            Touches::AllHandles => self.close_all(),
            Touches::Catalog(edit) => self.touches(edit.command().facts().touches),
            Touches::Map => self.attempt(&Path::root(), true, Some(Right::ChangeAcl)),
            Touches::Mirror(tops) => tops.nodes().iter().for_each(|(top, _)| self.attempt(top, true, None)),
        }
    }

    fn node(&mut self, path: &Path, usage: Use) {
        match usage {
            Use::Read | Use::OpenToSetAcl | Use::SetQuota => {}
            Use::Change | Use::CreateDirectory => self.attempt(path, false, Some(Right::Write)),
            // The root cannot be deleted.
            Use::Delete if path.is_root() => {}
            Use::Delete | Use::CreateSpecial => self.attempt(path, true, Some(Right::Write)),
            Use::SetAcl => self.attempt(path, true, Some(Right::ChangeAcl)),
        }
    }

    fn attempt(&mut self, path: &Path, subtree: bool, needs: Option<Right>) {
        self.attempts.push(Attempt { path: path.clone(), subtree, needs });
    }

    fn handle(&mut self, id: HandleId) -> Option<&'a crate::sessions::handle::Handle> {
        self.uses_newer_handles |= id.0 > self.state.handles.opened;
        self.state.handle(self.session?, id)
    }

    fn through(&mut self, id: HandleId, subtree: bool) {
        if let Some(handle) = self.handle(id).filter(|handle| handle.mode.write || handle.mode.change_acl) {
            self.attempt(&handle.path, subtree, None);
        }
    }

    /// An ephemeral node goes with its last handle. A handle that may write may hold the lock by then, and pass it on.
    fn close(&mut self, id: HandleId) {
        let Some(handle) = self.handle(id) else { return };
        let Ok(node) = self.state.check_alive(handle, id) else { return };
        if node.ephemeral.is_some() || handle.mode.write {
            self.attempt(&handle.path, node.ephemeral.is_some(), None);
        }
    }

    fn close_all(&mut self) {
        self.uses_newer_handles = true;
        let state = self.state;
        for (id, _) in self.session.into_iter().flat_map(|session| state.handles_of(session)) {
            self.close(id);
        }
    }
}

impl State {
    /// Whether a request may have to wait for caches: because it touches a subtree that some session has declared, or
    /// because it stays behind an earlier request of its session.
    pub fn may_wait_for_caches(&self, request: &Request) -> bool {
        if !self.has_cached_subtrees() || session_of(request).is_some() {
            return self.has_cached_subtrees();
        }
        let mut attempts = Vec::new();
        Collector::collect(self, request, &mut attempts);
        attempts.iter().any(|it| self.subtrees_touched(&Touch::new(&it.path, it.subtree)).next().is_some())
    }

    /// The declared subtrees in which a touch may change something, each with the number of its sessions.
    pub fn subtrees_touched<'a>(&'a self, touch: &'a Touch) -> impl Iterator<Item = (&'a Path, u64)> {
        let declared = &self.declarations.by_path;
        let upwards = std::iter::successors(Some(touch.path.clone()), Path::parent);
        let following =
            touch.subtree.then(|| declared.range(touch.path.child_bound("")..)).into_iter().flatten();
        let below = following.take_while(|(subtree, _)| subtree.is_below(&touch.path));
        upwards
            .filter_map(|at| declared.get_key_value(&at))
            .chain(below)
            .map(|(subtree, sessions)| (subtree, *sessions))
    }
}
