//! Closing handles, and deleting nodes with their locks.

use std::sync::Arc;

use super::State;
use crate::names::path::Path;
use crate::planted::{self, Bug};
use crate::sessions::lock::{HandleKey, ReleaseCause};
use crate::tree::event::Event;
use crate::tree::node::Kind;

impl State {
    /// Closes a handle. If it held the lock, the next waiter gets that. An ephemeral node is deleted with the last
    /// handle on it.
    pub(crate) fn close_handle(&mut self, who: HandleKey, cause: ReleaseCause, events: &mut Vec<Event>) {
        let Some(handle) = self.handles.table.get(&who).map(Arc::clone) else { return };
        self.leave_lock(who, &handle, cause, events);
        self.handles.table.remove(&who);
        self.handles.owners.remove(&who);
        if self.handles.permits.remove(&(handle.instance, who)).is_some() {
            // It may have been the last handle that limited the lock.
            self.grant_next(handle.instance, events);
        }
        self.sessions.count_handles(who.0, -1, -handle.name_bytes());
        let node = self.tree.nodes.get(&handle.path).filter(|node| node.instance == handle.instance);
        if node.is_none_or(|node| node.ephemeral.is_none()) {
            return;
        }
        if let Some(node) = self.tree.node_mut(&handle.path) {
            node.ephemeral = node.ephemeral.map(|open| open.saturating_sub(1));
        }
        if cause == ReleaseCause::Involuntary && planted::is(Bug::EphemeralStays) {
            return;
        }
        self.delete_if_unused(handle.path.clone(), events);
    }

    /// Deletes an ephemeral node that no handle has open, unless it is a directory with children, or its lock is in the
    /// lock-delay. Then it does the same for the directory of the node (guarantees N-4, L-5).
    pub(crate) fn delete_if_unused(&mut self, path: Path, events: &mut Vec<Event>) {
        let mut path = Some(path);
        while let Some(reaped) = path.take() {
            let Some(node) = self.node(&reaped) else { return };
            let empty = !matches!(node.kind, Kind::Directory { children } if children > 0);
            let unused = empty && !self.is_delayed(node.instance);
            if node.ephemeral == Some(0) && unused && !reaped.is_root() {
                path = reaped.parent();
                self.remove_node(reaped, events);
            }
        }
    }

    /// Deletes a node and its lock, and returns the revision. It does not check whether the directory of the node must
    /// be deleted too.
    pub(crate) fn remove_node(&mut self, path: Path, events: &mut Vec<Event>) -> u64 {
        if let Some(instance) = self.node(&path).map(|node| node.instance) {
            self.revoke_lock(instance, events);
        }
        self.tree.remove(path, events)
    }
}
