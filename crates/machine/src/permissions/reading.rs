//! What fronts show of the state: they read everything for callers through here.

use std::sync::Arc;

use super::{Permissions, READ};
use crate::names::id::{HandleId, SessionId};
use crate::names::path::Path;
use crate::names::principal::{AclNames, Principal, Right};
use crate::names::sequencer::Sequencer;
use crate::planted::{self, Bug};
use crate::results::outcome::Refusal;
use crate::results::stat::{DirectoryEntry, FileContents, Stat};
use crate::sessions::handle::Handle;
use crate::sessions::lock::Lock;
use crate::state::State;
use crate::tree::event::{Change, Event};
use crate::tree::node::{Kind, Node};
use crate::tree::quota::{Quota, Usage};

/// In a cell with ACLs, a directory with more children is not cached, because the leader checks each of them.
const MAX_CACHED_CHILDREN: usize = 1_000;

/// A name that the principal may read, whether or not the node exists.
#[derive(Clone, Debug)]
pub struct Readable<'a> {
    permissions: Permissions<'a>,
    path: Path,
    node: Option<&'a Node>,
    /// The instance of the node, if another one must not be read.
    instance: Option<u64>,
}

impl<'a> Permissions<'a> {
    /// A name to read or watch. If the node does not exist, the principal needs the right to read the nearest
    /// existing directory.
    ///
    /// # Errors
    /// If the principal may not read it.
    pub fn read(&self, path: &Path) -> Result<Readable<'a>, Refusal> {
        let node = self.state.node(path);
        self.permit_found(path, node, READ)?;
        Ok(Readable { permissions: *self, path: path.clone(), node, instance: None })
    }

    /// The node of a handle in a session of the principal. The rights of the handle were checked when it was
    /// opened, and are checked again when an ACL changes (guarantee A-3).
    ///
    /// # Errors
    /// If the handle cannot be used to read.
    pub fn read_through(&self, session: SessionId, id: HandleId) -> Result<Readable<'a>, Refusal> {
        let (handle, node) = self.state.through_handle(session, id, Right::Read)?;
        Ok(Readable {
            permissions: *self,
            path: handle.path.clone(),
            node: Some(node),
            instance: Some(node.instance),
        })
    }

    /// The sequencer of the lock that a handle holds. The holder may write the node, but perhaps not read it.
    ///
    /// # Errors
    /// If the handle cannot be used to write, or does not hold the lock.
    pub fn sequencer_through(&self, session: SessionId, id: HandleId) -> Result<Sequencer, Refusal> {
        let (handle, _) = self.state.through_handle(session, id, Right::Write)?;
        let held = self.state.sequencer_of(handle);
        held.ok_or_else(|| Refusal::LockNotHeld { path: handle.path.clone(), handle: id })
    }

    /// Refuses a sequencer that is no longer valid.
    ///
    /// # Errors
    /// Also if the principal may neither read nor write the node.
    pub fn check_sequencer(&self, sequencer: &Sequencer) -> Result<(), Refusal> {
        self.permit_fencing(&sequencer.path)?;
        self.state.check_sequencer(sequencer)
    }

    /// The locks below a directory that are held, waited for, or reserved by a lock-delay, beginning after
    /// `after`. Locks of nodes that the principal may not read are left out.
    pub fn locks_below(&self, below: &'a Path, after: Option<&'a Path>) -> impl Iterator<Item = &'a Lock> {
        let permissions = *self;
        let locks = self.state.locks_below(below, after);
        locks.filter(move |lock| permissions.may_read_now(&lock.path))
    }

    /// The handles of a session: all of them for its opener, and for others those on nodes that they may
    /// read. So the number of handles does not reveal that somebody uses a hidden node.
    pub fn handles_of(&self, session: SessionId) -> impl Iterator<Item = &'a Handle> {
        let permissions = *self;
        let opener = self.state.session(session).map(|session| &session.principal);
        let all = !self.state.uses_acls() || opener == Some(self.principal);
        let handles = self.state.handles_of(session).map(|(_, handle)| handle);
        handles.filter(move |handle| all || permissions.may_read_now(&handle.path))
    }

    /// Whether a watch may report an event. `newest` holds the node's latest ACL names from any event; for a
    /// deleted node, those at its deletion. The principal needs the read right under these names, under the
    /// names at the time of the event, and under the current names if the node still exists. This ensures
    /// that no event reveals anything that was hidden then or has been hidden since.
    pub fn may_hear(&self, event: &Event, newest: &AclNames) -> bool {
        match event.change {
            Change::Created { .. }
            | Change::ContentsModified { .. }
            | Change::CounterChanged { .. }
            | Change::Deleted
            | Change::AclChanged { .. }
            | Change::LockAcquired { .. }
            | Change::LockWanted { .. }
            | Change::LockReleased { .. }
            | Change::LockLost { .. } => {
                let now = self.state.node(&event.path).filter(|node| node.instance == event.instance);
                let names = [&*event.acl, newest].into_iter().chain(now.map(|node| &*node.acl));
                let shown = now.is_none() && planted::is(Bug::DeletedShown);
                shown || names.into_iter().all(|names| self.may(names, Right::Read))
            }
            // This event is only for the session of the handle.
            Change::HandleClosed { .. } => false,
        }
    }

    /// Whether the principal may cache a name. It would hear of each write to a child of a directory, and delay it, so it
    /// must be allowed to read all children, too.
    pub(crate) fn may_cache(&self, path: &Path) -> bool {
        // Another cell would not invalidate it.
        if self.state.check_owned(path, crate::cells::map::Extent::Children).is_err() {
            return false;
        }
        if !self.state.uses_acls() {
            return true;
        }
        let following = self.state.tree.nodes.range(path.child_bound("")..);
        let children = following.take_while(|(child, _)| child.is_child_of(path));
        let own = self.state.node(path).map(|node| &node.acl);
        let is_readable = |(examined, (_, child)): (usize, (_, &Arc<Node>))| {
            examined < MAX_CACHED_CHILDREN && (own == Some(&child.acl) || self.may(&child.acl, Right::Read))
        };
        self.permit(path, READ).is_ok() && children.enumerate().all(is_readable)
    }

    pub(super) fn may_read_now(&self, path: &Path) -> bool {
        self.state.node(path).is_some_and(|node| self.may(&node.acl, Right::Read))
    }

    /// Whether a directory listing, perhaps of an older state, shows an entry with its metadata.
    fn may_stat(&self, directory: &Path, entry: &DirectoryEntry, is_old: bool) -> bool {
        if !self.may(&entry.stat.acl, Right::Read) {
            return false;
        }
        let now = || self.state.node(&directory.child_bound(&entry.name));
        let same = |node: &&Node| node.instance == entry.stat.instance;
        !is_old || now().filter(same).is_none_or(|node| self.may(&node.acl, Right::Read))
    }
}

impl Readable<'_> {
    /// The name.
    pub fn path(&self) -> &Path {
        &self.path
    }

    fn node(&self) -> Result<&Node, Refusal> {
        self.node.ok_or_else(|| Refusal::NotFound { path: self.path.clone() })
    }

    /// The contents and metadata of a file.
    ///
    /// # Errors
    /// If it does not exist.
    pub fn contents(&self) -> Result<FileContents, Refusal> {
        self.node()?.as_file(&self.path)
    }

    /// The metadata of the node.
    ///
    /// # Errors
    /// If it does not exist.
    pub fn stat(&self) -> Result<Stat, Refusal> {
        self.node().map(Node::stat)
    }

    /// The value of a counter, and the revision that last changed it.
    ///
    /// # Errors
    /// If it does not exist.
    pub fn counter(&self) -> Result<(i64, u64), Refusal> {
        self.node()?.as_counter(&self.path)
    }

    /// The same as [`State::read_directory`]. Nodes that the principal may not read appear only with their
    /// names and kinds: [`Stat::is_hidden`].
    ///
    /// # Errors
    /// If the directory does not exist.
    pub fn directory(
        &self,
        after: Option<&str>,
        limit: usize,
    ) -> Result<(Vec<DirectoryEntry>, bool), Refusal> {
        self.page(self.permissions.state, after, limit)
    }

    /// The same in an older state, from which a listing is continued. `None` if the directory did not exist
    /// then, or was another instance.
    ///
    /// # Errors
    /// If the principal could not have read it then.
    pub fn directory_in(
        &self,
        old: &State,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Option<(Vec<DirectoryEntry>, bool)>, Refusal> {
        let node = old.node(&self.path);
        if self.instance.is_some() && node.map(|node| node.instance) != self.instance {
            return Ok(None);
        }
        if node.is_some_and(|node| !self.permissions.may(&node.acl, Right::Read)) {
            return Err(self.permissions.not_permitted(&self.path, Right::Read));
        }
        self.page(old, after, limit).map(Some)
    }

    fn page(
        &self,
        state: &State,
        after: Option<&str>,
        limit: usize,
    ) -> Result<(Vec<DirectoryEntry>, bool), Refusal> {
        let (mut entries, more) = state.read_directory(&self.path, after, limit)?;
        let is_old = !std::ptr::eq(state, self.permissions.state);
        if is_old || state.uses_acls() {
            for entry in &mut entries {
                if !self.permissions.may_stat(&self.path, entry, is_old) {
                    entry.stat = Stat::hidden(entry.stat.kind);
                }
            }
        }
        Ok((entries, more))
    }

    /// The quota of a directory, and how much it contains. Principals that may change the directory's ACL,
    /// and therefore its quota, get the full usage. Others get the usage of the nodes that they may read.
    /// This scans everything below the directory: call it on a clone of the state, not on the thread that
    /// applies entries.
    ///
    /// # Errors
    /// If the directory does not exist.
    pub fn quota(&self) -> Result<(Quota, Usage), Refusal> {
        let Permissions { state, .. } = self.permissions;
        let quota = state.quota(&self.path)?;
        if !state.uses_acls() || self.permissions.manages(&self.path) {
            return Ok((quota, state.usage(&self.path)?));
        }
        let below = state.tree.below(&self.path, usize::MAX);
        let nodes = below.iter().filter_map(|path| state.node(path));
        let seen = nodes.filter(|node| self.permissions.may(&node.acl, Right::Read));
        Ok((quota, seen.fold(Usage::default(), |usage, node| usage.plus(Usage::of(&node.kind)))))
    }
}

/// The nodes below a directory that its reader may also read, each directory right before its contents.
pub fn descendants<'a>(directory: Readable<'a>) -> impl Iterator<Item = (&'a Path, &'a Node)> {
    let Readable { permissions, path, .. } = directory;
    let tree = &permissions.state.tree;
    let mut open = vec![tree.children(path)];
    std::iter::from_fn(move || {
        loop {
            let Some((path, node)) =
                open.last_mut()?.find(|(_, node)| permissions.may(&node.acl, Right::Read))
            else {
                open.pop();
                continue;
            };
            if matches!(node.kind, Kind::Directory { children: 1.. }) {
                open.push(tree.children(path.clone()));
            }
            return Some((path, &**node));
        }
    })
}

/// What everybody may see. Fronts use this for callers that they cannot tell apart.
impl State {
    /// The permissions of an anonymous caller.
    pub fn permissions_of_everybody(&self) -> Permissions<'_> {
        static ANYBODY: std::sync::LazyLock<Principal> = std::sync::LazyLock::new(Principal::anonymous);
        self.permissions(&ANYBODY)
    }
}
