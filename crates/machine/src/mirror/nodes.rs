//! Writes the nodes of a mirror, with the events that ordinary commands would cause.

use std::sync::Arc;

use super::item::{Content, Item, Value, malformed};
use crate::command::MAX_CONTENTS_BYTES;
use crate::names::path::Path;
use crate::results::outcome::Refusal;
use crate::state::State;
use crate::tree::event::{Change, Event};
use crate::tree::node::{Kind, NewNode, Node};
use crate::tree::quota::Usage;

impl State {
    /// Refuses changes whose sum exceeds a quota. The states on the way may exceed it, because nobody sees them.
    pub(super) fn check_room_for_nodes(&self, top: &Path, items: &[Item]) -> Result<(), Refusal> {
        let mut before = Usage::default();
        let mut after = Usage::default();
        for item in items {
            before = self.node(&item.path_in(top)?).map_or(before, |old| before.plus(Usage::of(&old.kind)));
            after = after.plus(Usage { nodes: item.content.is_some().into(), bytes: item.content_bytes() });
        }
        self.check_room_at(top, before, after)
    }

    /// Checks the quotas of `top` and the directories above it.
    pub(super) fn check_room_at(&self, top: &Path, before: Usage, after: Usage) -> Result<(), Refusal> {
        self.tree.quotas.check(&top.child_bound("*"), None, before, after).map_err(|mut refusal| {
            if let Refusal::QuotaExceeded { path, .. } = &mut refusal {
                *path = top.clone();
            }
            refusal
        })
    }

    /// Applies items that are in the order of their names. The caller discards the state after an error.
    pub(super) fn write_nodes(
        &mut self,
        top: &Path,
        items: Vec<Item>,
        events: &mut Vec<Event>,
    ) -> Result<(), Refusal> {
        let changes = items.into_iter().map(|item| Ok((item.path_in(top)?, item.content)));
        let changes: Vec<_> = changes.collect::<Result<_, Refusal>>()?;
        for (path, content) in changes.iter().rev() {
            match self.node(path).filter(|node| content.as_ref().is_none_or(|new| !can_become(node, new))) {
                Some(Node { kind: Kind::Directory { children: 1.. }, .. }) => return Err(malformed()),
                Some(_) => _ = self.remove_node(path.clone(), events),
                None => {}
            }
        }
        for (path, content) in changes {
            let Some(content) = content else { continue };
            check(&content)?;
            match self.node(&path).map(Content::of) {
                Some(old) => self.update_node(path, &old, content, events)?,
                None => self.create_node(path, content, events)?,
            }
        }
        Ok(())
    }

    fn create_node(&mut self, path: Path, new: Content, events: &mut Vec<Event>) -> Result<(), Refusal> {
        let (parent, _) = self.tree.ancestors(&path, false).map_err(|_| malformed())?;
        let acl = new.acl.unwrap_or_default();
        let is_inherited = self.node(&parent).is_some_and(|parent| parent.acl == acl);
        let properties = NewNode { acl: (!is_inherited).then_some(acl), ..NewNode::default() };
        self.tree.insert(&parent, path.clone(), kind_of(new.value), properties, events);
        if new.is_ephemeral
            && let Some(node) = self.tree.node_mut(&path)
        {
            // The mirror counts as a handle, so that no reader deletes the node by closing its own.
            node.ephemeral = Some(1);
        }
        Ok(())
    }

    fn update_node(
        &mut self,
        path: Path,
        old: &Content,
        new: Content,
        events: &mut Vec<Event>,
    ) -> Result<(), Refusal> {
        let is_acl_new = old.acl != new.acl;
        if is_acl_new {
            let (node, revision) =
                self.tree.set_acl(&path, Arc::unwrap_or_clone(new.acl.unwrap_or_default()))?;
            let change = Change::AclChanged { generation: node.acl_generation };
            events.push(Event::of(node, path.clone(), revision, change));
        }
        if new.value == Value::Directory || (is_acl_new && new.value == old.value) {
            return Ok(());
        }
        let kind = kind_of(new.value);
        let revision = self.tree.revisions.stamp();
        let before = Usage::of(&self.tree.find(&path)?.kind);
        self.tree.quotas.count(&path, before, Usage::of(&kind));
        let node = self.tree.node_mut(&path).ok_or_else(malformed)?;
        node.hold(kind, revision);
        let change = match node.kind {
            Kind::Counter(value) => Change::CounterChanged { value },
            _ => Change::ContentsModified { generation: node.content_generation },
        };
        events.push(Event::of(node, path, revision, change));
        Ok(())
    }
}

/// The kind of a node, and whether it is ephemeral, never change.
fn can_become(node: &Node, new: &Content) -> bool {
    let old = Content::of(node);
    std::mem::discriminant(&old.value) == std::mem::discriminant(&new.value)
        && old.is_ephemeral == new.is_ephemeral
}

fn check(content: &Content) -> Result<(), Refusal> {
    match &content.value {
        Value::Directory if content.is_ephemeral => Err(malformed()),
        Value::Leased(..) => Err(malformed()),
        Value::Bytes(bytes) if bytes.len() > MAX_CONTENTS_BYTES => Err(malformed()),
        _ => content.acl.as_ref().map_or(Ok(()), |acl| acl.check()),
    }
}

fn kind_of(value: Value) -> Kind {
    match value {
        Value::Directory => Kind::Directory { children: 0 },
        Value::Bytes(bytes) | Value::Leased(bytes, _) => Kind::File(bytes.into()),
        Value::Counter(value) => Kind::Counter(value),
    }
}
