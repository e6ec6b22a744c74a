//! Keeps a restored cell read-only until it knows which of its data is still its own (guarantee M-3).
//!
//! After the restored moment, the old cell may have mounted a directory or switched data to another cell.

use bytes::Bytes;

use super::State;
use crate::names::path::Path;
use crate::planted::{self, Bug};

/// The fence is this [internal](Path::is_internal) file.
const FENCE: &str = "/ls/fence";

#[doc(hidden)]
impl State {
    /// Sets the fence of a new cell with this name, if it succeeds a cell that listed others. A copy under another name succeeds nobody.
    pub fn fence_as(&mut self, name: &str) {
        self.lift_fence();
        self.doubt_holders(name);
        if self.cell_map.name == name && !self.cell_map.cells.is_empty() && !planted::is(Bug::RestoreUnfenced)
        {
            self.raise_fence();
        }
    }

    /// Whether the cell has a fence, which takes effect with cell version 6.
    pub fn has_fence(&self) -> bool {
        self.has_fence
    }

    /// Whether the cell refuses to change data that another cell could own.
    pub fn is_fenced(&self) -> bool {
        self.has_fence() && self.rules.enforces_fence()
    }

    /// A restored cell that has already served under older rules must not stop serving because it is upgraded.
    pub(crate) fn lift_unenforced_fence(&mut self) {
        let restored_at = self.node(&Path::root()).map_or(0, |root| root.content_generation);
        if !self.is_fenced()
            && self.revision().max(self.keyspace.store().revision().unsigned_abs()) > restored_at
        {
            self.lift_fence();
        }
    }

    /// For a state that was read from a snapshot.
    pub(crate) fn load_fence(&mut self) {
        self.has_fence = self.node(&Path::internal(FENCE)).is_some();
    }

    pub(crate) fn raise_fence(&mut self) {
        self.write_internal(Path::internal(FENCE), Bytes::new());
        self.has_fence = true;
    }

    pub(crate) fn lift_fence(&mut self) {
        self.tree.nodes.remove(&Path::internal(FENCE));
        self.has_fence = false;
    }
}
