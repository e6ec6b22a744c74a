//! Nodes and keys in the form in which mirrors copy them.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{MAX_STEP_BYTES, MAX_STEP_ITEMS};
use crate::cells::mirrors::Upstream;
use crate::keyspace::{KeyRange, Keyspace, Version};
use crate::names::path::Path;
use crate::names::principal::AclNames;
use crate::names::scope::Scope;
use crate::results::outcome::Refusal;
use crate::state::State;
use crate::tree::node::{Kind, Node};
use crate::tree::quota::{KEY_BYTES, NODE_BYTES};

/// The memory that an item takes until its step is over, without its name and value.
const PASSING_BYTES: u64 = 128;

/// A node or key, or its deletion. The encoding is part of the durable format, and of the protocol between cells.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// What follows the path or the prefix of the scope. A directory therefore sorts before its contents.
    pub(super) name: Bytes,
    /// `None` for a deletion.
    pub(super) content: Option<Content>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Content {
    pub(super) value: Value,
    /// Whether it ends with a session or a lease at the source.
    pub(super) is_ephemeral: bool,
    pub(super) acl: Option<Arc<AclNames>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Value {
    Directory,
    Bytes(Bytes),
    Counter(i64),
    /// The value of a key, and the time to live of its lease. It needs cell version 6.
    Leased(Bytes, i64),
}

impl Content {
    pub(super) fn of(node: &Node) -> Content {
        let value = match &node.kind {
            Kind::Directory { .. } => Value::Directory,
            Kind::File(file) => Value::Bytes(file.contents().clone()),
            Kind::Counter(value) => Value::Counter(*value),
        };
        let is_ephemeral = node.ephemeral.is_some() && value != Value::Directory;
        Content { value, is_ephemeral, acl: node.is_guarded().then(|| Arc::clone(&node.acl)) }
    }
}

impl Item {
    pub(super) fn of_node(top: &Path, path: &Path, node: Option<&Node>) -> Item {
        let name = if path == top { "" } else { &path.as_str()[top.as_str().trim_end_matches('/').len()..] };
        Item { name: Bytes::copy_from_slice(name.as_bytes()), content: node.map(Content::of) }
    }

    pub(super) fn of_key(prefix: &[u8], version: &Version, keyspace: &Keyspace) -> Item {
        let value = match keyspace.ttl_to_mirror(version.lease) {
            Some(ttl) => Value::Leased(version.value.clone(), ttl),
            None => Value::Bytes(version.value.clone()),
        };
        let content = Content { value, is_ephemeral: version.lease != 0, acl: None };
        Item { name: version.key.slice(prefix.len()..), content: (!version.is_deletion()).then_some(content) }
    }

    /// Its path or key in a mirror.
    pub fn name_in(&self, target: &Scope) -> Bytes {
        [target.as_bytes(), &self.name].concat().into()
    }

    pub(super) fn path_in(&self, top: &Path) -> Result<Path, Refusal> {
        let name = str::from_utf8(&self.name).ok().filter(|name| name.is_empty() || name.starts_with('/'));
        let path = Path::parse(&format!("{top}{}", name.ok_or_else(malformed)?));
        path.map_err(|_| Refusal::invalid(format!("a name at the source is too long or too deep for {top}")))
    }

    /// The size of its contents, as quotas count it.
    pub(super) fn content_bytes(&self) -> u64 {
        match self.content.as_ref().map(|content| &content.value) {
            None | Some(Value::Directory) => 0,
            Some(Value::Bytes(bytes) | Value::Leased(bytes, _)) => bytes.len() as u64,
            Some(Value::Counter(_)) => 8,
        }
    }

    /// Whether it was deleted.
    pub fn is_deletion(&self) -> bool {
        self.content.is_none()
    }

    fn value_mut(&mut self) -> Option<&mut Bytes> {
        match &mut self.content.as_mut()?.value {
            Value::Bytes(bytes) | Value::Leased(bytes, _) => Some(bytes),
            Value::Directory | Value::Counter(_) => None,
        }
    }

    pub(super) fn has_ttl(&self) -> bool {
        matches!(self.content, Some(Content { value: Value::Leased(..), .. }))
    }

    /// Gives it the form that cell version 5 knows.
    pub(super) fn drop_ttl(&mut self) {
        if let Some(Content { value, .. }) = &mut self.content
            && let Value::Leased(bytes, _) = value
        {
            *value = Value::Bytes(std::mem::take(bytes));
        }
    }

    pub(super) fn is_ephemeral(&self) -> bool {
        self.content.as_ref().is_some_and(|content| content.is_ephemeral)
    }

    pub(super) fn is_guarded(&self) -> bool {
        self.content.as_ref().is_some_and(|content| content.acl.is_some())
    }

    /// Appends the encoding that [`Difference::add_encoded`] reads.
    pub fn encode(&self, to: &mut Vec<u8>) {
        append(self, to);
    }
}

/// What leads from one state of a source to a later one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Difference {
    /// The changes, in the order of their names.
    pub items: Vec<Item>,
    /// What the source mirrors itself.
    pub upstream: Upstream,
    /// Whether the source protects these keys. Only the leader checks this, so it is not encoded.
    pub has_guarded_keys: bool,
    decoded_bytes: usize,
}

/// What a difference is received for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Purpose {
    /// It is applied.
    Step,
    /// It only tells which items differ, so their values take no memory.
    Comparison,
}

impl Difference {
    pub(super) fn new(mut items: Vec<Item>, upstream: Upstream) -> Difference {
        items.sort_by(|one, other| one.name.cmp(&other.name));
        Difference { items, upstream, ..Difference::default() }
    }

    /// The size of all values.
    pub fn value_bytes(&self) -> u64 {
        self.items.iter().map(Item::content_bytes).sum()
    }

    /// Decodes and adds items.
    ///
    /// # Errors
    /// If they are malformed, out of order, or too many for one step.
    pub fn add_encoded(&mut self, encoded: &[u8]) -> Result<(), Refusal> {
        self.add_items(encoded)?;
        self.decoded_bytes += encoded.len();
        check_size(self.items.len() as u64, self.decoded_bytes as u64)
    }

    fn add_items(&mut self, encoded: &[u8]) -> Result<(), Refusal> {
        if self.add_whole_items(encoded, None)? == encoded.len() { Ok(()) } else { Err(malformed()) }
    }

    /// Returns how many bytes they take. If `encoded` has an `owner`, their values are slices of it.
    pub(super) fn add_whole_items(
        &mut self,
        encoded: &[u8],
        owner: Option<&Bytes>,
    ) -> Result<usize, Refusal> {
        let mut left = encoded;
        while let Ok((mut item, rest)) = postcard::take_from_bytes::<Item>(left) {
            if self.items.last().is_some_and(|last| last.name >= item.name) {
                return Err(malformed());
            }
            if let (Some(owner), Some(value)) = (owner, item.value_mut()) {
                // The name, the tags of the content and of the value, and its bytes.
                let (_, _, _, bytes): (&[u8], u8, u32, &[u8]) =
                    postcard::from_bytes(left).map_err(|_| malformed())?;
                *value = owner.slice_ref(bytes);
            }
            self.items.push(item);
            left = rest;
        }
        Ok(encoded.len() - left.len())
    }
}

impl State {
    /// A node and all nodes below it.
    pub(super) fn subtree<'a>(&'a self, top: &'a Path) -> impl Iterator<Item = (&'a Path, &'a Node)> {
        let below = self.tree.nodes.range(top.child_bound("")..).take_while(|(path, _)| path.is_below(top));
        let all = self.tree.nodes.get_key_value(top).into_iter().chain(below);
        all.filter(|(path, _)| !path.is_internal()).map(|(path, node)| (path, &**node))
    }

    /// The size of the key that an item stands for, if that exists.
    pub(super) fn key_bytes(&self, target: &Scope, item: &Item) -> Option<u64> {
        self.keyspace.store().get(&item.name_in(target)).map(|version| version.bytes())
    }

    /// Adds items from the source of a mirror, and returns how much more memory each replica needs for the step. A source also
    /// sends values that have not changed, and these share the memory of the mirror.
    #[doc(hidden)]
    pub fn receive_items(
        &self,
        target: &Scope,
        difference: &mut Difference,
        encoded: &[u8],
        purpose: Purpose,
    ) -> Result<u64, Refusal> {
        let known = difference.items.len();
        let copies = if self.rules.limits_steps_by_memory() { 1 } else { 2 };
        difference.add_items(encoded)?;
        let stored = if matches!(target, Scope::Tree(_)) { NODE_BYTES } else { KEY_BYTES };
        let memory_of = |item: &mut Item| {
            let own = self.value_of(target, item);
            let passing = PASSING_BYTES + item.name.len() as u64;
            let added = stored + item.name.len() as u64 + copies * item.content_bytes();
            let is_kept = purpose == Purpose::Step && !item.is_deletion();
            match (item.value_mut(), own) {
                (Some(value), Some(own)) if *value == own => *value = own,
                // Any value that differs from this cell's will do.
                (Some(value), own) if purpose == Purpose::Comparison => {
                    *value =
                        Bytes::from_static(if own.is_some_and(|own| own.is_empty()) { b"?" } else { b"" });
                }
                _ if is_kept => return passing + added,
                _ => {}
            }
            passing
        };
        Ok(difference.items[known..].iter_mut().map(memory_of).sum())
    }

    fn value_of(&self, target: &Scope, item: &Item) -> Option<Bytes> {
        match target {
            Scope::Tree(top) => Some(self.tree.contents(&item.path_in(top).ok()?).ok()?.contents),
            Scope::Keys(_) => Some(self.keyspace.store().get(&item.name_in(target))?.value.clone()),
        }
    }

    /// Whether the node or key that an item stands for exists.
    #[doc(hidden)]
    pub fn has_item(&self, target: &Scope, item: &Item) -> bool {
        match target {
            Scope::Tree(top) => item.path_in(top).is_ok_and(|path| self.node(&path).is_some()),
            Scope::Keys(_) => self.key_bytes(target, item).is_some(),
        }
    }

    /// Everything in a scope.
    pub(super) fn items<'a>(&'a self, scope: &'a Scope) -> Vec<Item> {
        match scope {
            Scope::Tree(top) => {
                self.subtree(top).map(|(path, node)| Item::of_node(top, path, Some(node))).collect()
            }
            Scope::Keys(prefix) => {
                let store = self.keyspace.store();
                let range = range_of(prefix);
                store
                    .scan(&range, store.revision())
                    .flatten()
                    .map(|key| Item::of_key(prefix, key, &self.keyspace))
                    .collect()
            }
        }
    }
}

/// The keys with a prefix. etcd writes the range of all keys with a start of one zero byte.
pub(super) fn range_of(prefix: &Bytes) -> KeyRange {
    let start = if prefix.is_empty() { Bytes::from_static(&[0]) } else { prefix.clone() };
    KeyRange { start, ..KeyRange::prefix(prefix.clone()) }
}

pub(super) fn check_size(items: u64, bytes: u64) -> Result<(), Refusal> {
    if items <= MAX_STEP_ITEMS as u64 && bytes <= MAX_STEP_BYTES as u64 {
        return Ok(());
    }
    Err(Refusal::invalid(format!(
        "a mirror copies at most {MAX_STEP_ITEMS} nodes or keys and {} MiB in one step; mirror smaller parts",
        MAX_STEP_BYTES >> 20
    )))
}

pub(super) fn append(value: &impl Serialize, to: &mut Vec<u8>) {
    postcard::to_io(value, to).expect("these types can be encoded, and a vector has room");
}

pub(crate) fn malformed() -> Refusal {
    Refusal::invalid("the data for the mirror is malformed")
}
