//! A node of the index, and the changes that keep the tree balanced.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::Counted;
use super::sorted_keys::{SortedKeys, insert_tightly};

/// A node with this many items is split. Unit tests have small nodes, so that their trees are deep.
const FULL: usize = if cfg!(test) { 8 } else { 32 };
/// A node with fewer items is merged with a neighbour.
const SPARSE: usize = FULL / 4;

#[derive(Clone, Debug)]
pub(super) struct Node<V> {
    /// In a leaf, the key of each value. In a branch, a lower bound for each child except the first.
    pub(super) keys: SortedKeys,
    pub(super) items: Items<V>,
    /// The number of live values in this subtree.
    pub(super) live: u64,
    /// No key in this subtree was created or deleted after this revision.
    pub(super) stable_since: i64,
}

#[derive(Clone, Debug)]
pub(super) enum Items<V> {
    Leaf(Vec<V>),
    Branch(Vec<Arc<Node<V>>>),
}

/// A key that was created or deleted: the change in the number of live keys, and its revision.
type Transition = Option<(i64, i64)>;

impl<V: Counted> Node<V> {
    pub(super) fn new(keys: SortedKeys, items: Items<V>) -> Node<V> {
        let mut node = Node { keys, items, live: 0, stable_since: 0 };
        node.recount();
        node
    }

    fn len(&self) -> usize {
        match &self.items {
            Items::Leaf(values) => values.len(),
            Items::Branch(children) => children.len(),
        }
    }

    /// The positions of the items that overlap a range of keys. `None` is an open end.
    pub(super) fn overlapping(&self, start: Option<&[u8]>, end: Option<&[u8]>) -> Range<usize> {
        let is_branch = matches!(self.items, Items::Branch(_));
        let position = if is_branch { SortedKeys::count_up_to } else { SortedKeys::count_below };
        let from = start.map_or(0, |start| position(&self.keys, start));
        let to = end.map_or(self.len(), |end| self.keys.count_below(end) + usize::from(is_branch));
        from..to.max(from)
    }

    pub(super) fn update<R>(
        &mut self,
        key: &[u8],
        change: impl FnOnce(&mut V) -> R,
    ) -> Option<(R, Transition)> {
        let (result, transition) = match &mut self.items {
            Items::Leaf(values) => {
                let value = &mut values[self.keys.search(key).ok()?];
                let was_live = value.is_live();
                let result = change(value);
                let difference = i64::from(value.is_live()) - i64::from(was_live);
                (result, (difference != 0).then(|| (difference, value.revision())))
            }
            Items::Branch(children) => {
                Arc::make_mut(&mut children[self.keys.count_up_to(key)]).update(key, change)?
            }
        };
        if let Some((difference, revision)) = transition {
            self.note(difference, revision);
        }
        Some((result, transition))
    }

    /// Adds a key that is not in the tree. The caller splits this node if it is full then.
    pub(super) fn insert(&mut self, key: Bytes, value: V) {
        self.note(value.is_live().into(), value.revision());
        let at = self.keys.count_up_to(&key);
        match &mut self.items {
            Items::Leaf(values) => {
                self.keys.insert(at, key);
                insert_tightly(values, at, value);
            }
            Items::Branch(children) => {
                Arc::make_mut(&mut children[at]).insert(key, value);
                self.split_child_if_full(at);
            }
        }
    }

    /// The caller merges this node if it is sparse then.
    pub(super) fn remove(&mut self, key: &[u8]) -> Option<V> {
        let value = match &mut self.items {
            Items::Leaf(values) => {
                let at = self.keys.search(key).ok()?;
                self.keys.remove(at);
                values.remove(at)
            }
            Items::Branch(children) => {
                let at = self.keys.count_up_to(key);
                let value = Arc::make_mut(&mut children[at]).remove(key)?;
                if children[at].len() < SPARSE {
                    let left = at.saturating_sub(1);
                    let right = Arc::unwrap_or_clone(children.remove(left + 1));
                    Arc::make_mut(&mut children[left]).absorb(self.keys.remove(left), right);
                    self.split_child_if_full(left);
                }
                value
            }
        };
        self.live -= u64::from(value.is_live());
        Some(value)
    }

    pub(super) fn is_full(&self) -> bool {
        self.len() >= FULL
    }

    pub(super) fn split_child_if_full(&mut self, at: usize) {
        if let Items::Branch(children) = &mut self.items
            && children[at].is_full()
        {
            let (separator, right) = Arc::make_mut(&mut children[at]).split();
            self.keys.insert(at, separator);
            children.insert(at + 1, Arc::new(right));
        }
    }

    /// Returns the upper half with its lower bound.
    fn split(&mut self) -> (Bytes, Node<V>) {
        let half = self.len() / 2;
        let keys = self.keys.split_off(half);
        let (separator, items) = match &mut self.items {
            Items::Leaf(values) => {
                let upper = values.split_off(half);
                values.shrink_to_fit();
                (keys.as_slice()[0].clone(), Items::Leaf(upper))
            }
            Items::Branch(children) => (self.keys.remove(half - 1), Items::Branch(children.split_off(half))),
        };
        self.recount();
        (separator, Node::new(keys, items))
    }

    fn absorb(&mut self, separator: Bytes, right: Node<V>) {
        self.keys.append(matches!(self.items, Items::Branch(_)).then_some(separator), right.keys);
        match (&mut self.items, right.items) {
            (Items::Leaf(values), Items::Leaf(more)) => values.extend(more),
            (Items::Branch(children), Items::Branch(more)) => children.extend(more),
            _ => unreachable!("all leaves have the same depth"),
        }
        self.recount();
    }

    fn note(&mut self, difference: i64, revision: i64) {
        self.live = self.live.saturating_add_signed(difference);
        self.stable_since = self.stable_since.max(revision);
    }

    fn recount(&mut self) {
        let add =
            |(live, since): (u64, i64), (more, revision): (u64, i64)| (live + more, since.max(revision));
        (self.live, self.stable_since) = match &self.items {
            Items::Leaf(values) => {
                values.iter().map(|it| (it.is_live().into(), it.revision())).fold((0, 0), add)
            }
            Items::Branch(children) => children.iter().map(|it| (it.live, it.stable_since)).fold((0, 0), add),
        };
    }
}
