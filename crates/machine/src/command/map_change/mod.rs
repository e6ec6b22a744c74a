//! Reads and replaces the map of the cell. A mount begins and ends closed, and only an empty directory can be closed, so
//! no node or lock ever changes its owner (guarantee M-2).

use std::sync::Arc;

use bytes::Bytes;

use crate::cells::map::{CellMap, Mount, MountState};
use crate::command::MAX_CONTENTS_BYTES;
use crate::command::definition::{Context, Definition, Facts, Sender, Touches};
use crate::names::path::Path;
use crate::results::outcome::{Answer, Outcome, Refusal};
use crate::state::State;
use crate::tree::event::{Change, Event};
use crate::tree::node::{Kind, NewNode, Node};

/// With this generation, a write is only checked. If it would succeed, its refusal is a mismatch.
const DRY_RUN: u64 = u64::MAX;

/// Replaces the map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WriteMap {
    pub(crate) text: Bytes,
    /// The generation that the map must have now, or [`DRY_RUN`]. `None` matches no map.
    pub(crate) if_generation: Option<u64>,
}

impl Definition for WriteMap {
    fn facts(&self) -> Facts<'_> {
        Facts {
            since: 5,
            sender: Sender::Administrator,
            touches: Touches::Map,
            takes_long: false,
            is_remedy: false,
        }
    }

    fn apply(self, Context { state, events, .. }: Context<'_>) -> Outcome {
        if !state.rules.has_map() || self.text.len() > MAX_CONTENTS_BYTES {
            return Err(Refusal::invalid("a map needs version 5 of the cell, and has at most 256 KiB"));
        }
        let current = state.map_generation();
        let mismatch = Refusal::GenerationMismatch { path: CellMap::path(), current };
        if ![Some(current), Some(DRY_RUN)].contains(&self.if_generation) {
            return Err(mismatch);
        }
        let map = Arc::new(CellMap::parse(&self.text)?);
        state.check_transitions(&map)?;
        if self.if_generation != Some(current) {
            return Err(mismatch);
        }
        let before = std::mem::replace(&mut state.cell_map, Arc::clone(&map));
        for mount in map.mounts.iter().filter(|mount| !before.mounts.contains(mount)) {
            state.mount_changed(mount, events);
        }
        state.store_map(self.text);
        Ok(Answer::Written { generation: current + 1, revision: state.revision(), created: current == 0 })
    }
}

#[doc(hidden)]
impl State {
    /// What this cell knows of other cells.
    pub fn cell_map(&self) -> &Arc<CellMap> {
        &self.cell_map
    }

    /// Grows with each write of the map; 0 before the first.
    pub fn map_generation(&self) -> u64 {
        self.node(&CellMap::path()).map_or(0, |node| node.content_generation)
    }

    /// Parses the map in a tree that was read from a snapshot.
    pub(crate) fn load_cell_map(&mut self) -> Result<(), String> {
        if let Ok(file) = self.tree.contents(&CellMap::path()) {
            self.cell_map = Arc::new(CellMap::parse(&file.contents).map_err(|refusal| refusal.to_string())?);
        }
        Ok(())
    }

    fn store_map(&mut self, text: Bytes) {
        let mut node = Node::new(Kind::File(text.into()), 1, 0, NewNode::default());
        node.content_generation = self.map_generation() + 1;
        self.tree.nodes.insert(CellMap::path(), Arc::new(node));
    }

    /// Closes the mounts of a restored cell. They keep their data, and adding them again reopens them.
    pub(crate) fn close_mounts(&mut self) {
        if self.cell_map.mounts.is_empty() {
            return;
        }
        let map = Arc::make_mut(&mut self.cell_map);
        for mount in map.mounts.iter_mut().filter(|mount| mount.state == MountState::Active) {
            mount.state = MountState::Closed;
        }
        let text = format!("self {} 0\n{}", map.name, map.entries());
        self.store_map(text.into());
    }

    /// Takes over the mounts that this cell has got later than this state, as closed ones. Its clients would otherwise get nodes
    /// and locks that another cell owns.
    pub(crate) fn close_later_mounts(&mut self, later: &CellMap) {
        for mount in later.live_mounts() {
            let is_known = self.cell_map.live_mounts().any(|own| own.contains(&mount.path));
            if is_known || self.mirrors.at(&mount.path, true).is_some() {
                continue;
            }
            let mut map = CellMap { name: later.name.clone(), ..CellMap::clone(&self.cell_map) };
            map.cells
                .extend(later.cells.iter().filter(|cell| self.cell_map.cell(&cell.name).is_none()).cloned());
            map.mounts.retain(|own| !own.overlaps(&mount.path));
            map.mounts.push(Mount { state: MountState::Closed, ..mount.clone() });
            let text = format!("self {} 0\n{}", map.name, map.entries());
            if let Ok(map) = CellMap::parse(text.as_bytes()) {
                self.cell_map = Arc::new(map);
                self.store_map(text.into());
            }
        }
    }

    fn check_transitions(&self, new: &CellMap) -> Result<(), Refusal> {
        let old = &self.cell_map;
        if new.name != old.name && old.live_mounts().next().is_some() {
            let why = format!("these mounts belong to the cell {}; restore it under that name", old.name);
            return Err(Refusal::invalid(why));
        }
        let is_dropped = |cell| old.cell(cell).is_some() && new.cell(cell).is_none();
        if let Some(cell) = self.mirrors.iter().map(|mirror| &*mirror.cell).find(|cell| is_dropped(cell)) {
            return Err(Refusal::invalid(format!(
                "a mirror needs {cell} in the list of cells; promote or remove it first"
            )));
        }
        if self.is_fenced() && old.cells.iter().any(|cell| is_dropped(&cell.name)) {
            return Err(Refusal::invalid(
                "this restored cell must ask the cells in its list first; run `bramah cell resume`",
            ));
        }
        let state_in = |map: &CellMap, mount| map.mounts.iter().find(|it| it.is(mount)).map(|it| it.state);
        for mount in old.mounts.iter().chain(&new.mounts) {
            let path = &mount.path;
            match (state_in(old, mount), state_in(new, mount)) {
                (before, after) if before == after => {}
                (Some(MountState::Closed), Some(MountState::Active)) => drop(self.tree.directory_node(path)?),
                (Some(MountState::Removed), None)
                    if !new.mounts.iter().any(|it| it.path == *path && it.home == mount.home) =>
                {
                    let why =
                        format!("the removed mount {path} must stay, because clients may have an old map");
                    return Err(Refusal::invalid(why));
                }
                (Some(MountState::Closed | MountState::Removed), None) => {}
                (_, Some(MountState::Closed))
                | (None | Some(MountState::Closed), Some(MountState::Removed)) => {
                    self.check_vacant(path)?;
                }
                _ => return Err(Refusal::invalid(format!("the mount {path} must be closed first"))),
            }
        }
        Ok(())
    }

    /// Refuses a path unless it can change its owner without anything being lost.
    fn check_vacant(&self, path: &Path) -> Result<(), Refusal> {
        let refuse = |why| Err(Refusal::invalid(format!("{path} cannot be mounted or unmounted: {why}")));
        if self.mirrors.at(path, true).is_some() {
            return refuse("it overlaps a mirror");
        }
        self.tree.ancestors(path, true)?;
        let mut delays = self.locks.orphaned_delays.by_path.iter();
        let is_delayed = delays.any(|(at, end)| *end > self.time_ms && (at == path || at.is_below(path)));
        match self.node(path).map(|node| (&node.kind, node.ephemeral)) {
            None | Some((Kind::Directory { children: 0 }, None))
                if is_delayed || self.lock(path).is_some() =>
            {
                refuse("it has a lock that is held or in its lock-delay")
            }
            None | Some((Kind::Directory { children: 0 }, None)) => Ok(()),
            Some((Kind::Directory { .. }, None)) => refuse("it is not empty"),
            Some(_) => refuse("it is not a permanent directory"),
        }
    }

    /// The event makes replicas check the watches on the directory at once.
    fn mount_changed(&mut self, Mount { path, state, .. }: &Mount, events: &mut Vec<Event>) {
        let Some(names) = self.node(path).map(|node| (*node.acl).clone()) else { return };
        if *state == MountState::Removed {
            self.remove_node(path.clone(), events);
            path.parent().into_iter().for_each(|parent| self.delete_if_unused(parent, events));
        } else if let Ok((node, revision)) = self.tree.set_acl(path, names) {
            let change = Change::AclChanged { generation: node.acl_generation };
            events.push(Event::of(node, path.clone(), revision, change));
        }
    }
}

#[cfg(test)]
mod tests;
