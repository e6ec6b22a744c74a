//! A persistent B+ tree that counts the keys of a range without visiting them.
//!
//! Every page of a list reports how many keys remain, at the revision of the first page. Each node knows how many live
//! keys it has, and since which revision. So a count only descends to the two ends of its range, and to the keys that
//! were created or deleted after its revision.

mod sorted_keys;
mod node;
mod prefetch;
#[cfg(test)]
mod tests;

use std::slice;
use std::sync::Arc;

use bytes::Bytes;

use self::node::{Items, Node};
pub(crate) use self::prefetch::GROUP;
use self::sorted_keys::SortedKeys;

/// What the index needs to know about the value of a key.
pub(super) trait Counted: Clone {
    /// False if the key's last change deleted it.
    fn is_live(&self) -> bool;
    /// The revision of that change.
    fn revision(&self) -> i64;
}

/// An ordered map. Cloning copies a pointer, and a change copies the shared nodes on its path.
#[derive(Clone, Debug)]
pub(super) struct Index<V>(Arc<Node<V>>);

impl<V: Counted> Index<V> {
    pub(super) fn new() -> Index<V> {
        Index(Arc::new(Node::new(SortedKeys::default(), Items::Leaf(Vec::new()))))
    }

    pub(super) fn live_count(&self) -> u64 {
        self.0.live
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&V> {
        let mut node = &self.0;
        loop {
            match &node.items {
                Items::Leaf(values) => return Some(&values[node.keys.search(key).ok()?]),
                Items::Branch(children) => node = &children[node.keys.count_up_to(key)],
            }
        }
    }

    pub(super) fn last_key(&self) -> Option<&Bytes> {
        let mut node = &self.0;
        while let Items::Branch(children) = &node.items {
            node = children.last()?;
        }
        node.keys.as_slice().last()
    }

    /// Changes the value of a key; `None` if there is no such key.
    pub(super) fn update<R>(&mut self, key: &[u8], change: impl FnOnce(&mut V) -> R) -> Option<R> {
        Arc::make_mut(&mut self.0).update(key, change).map(|(result, _)| result)
    }

    /// Adds a key that is not in the index.
    pub(super) fn insert(&mut self, key: Bytes, value: V) {
        Arc::make_mut(&mut self.0).insert(key, value);
        if self.0.is_full() {
            self.0 = Arc::new(Node::new(SortedKeys::default(), Items::Branch(vec![Arc::clone(&self.0)])));
            Arc::make_mut(&mut self.0).split_child_if_full(0);
        }
    }

    /// Forgets a key at all revisions.
    pub(super) fn remove(&mut self, key: &[u8]) {
        Arc::make_mut(&mut self.0).remove(key);
        if let Items::Branch(children) = &self.0.items
            && let [only] = &children[..]
        {
            self.0 = Arc::clone(only);
        }
    }

    pub(super) fn values(&self) -> Values<'_, '_, V> {
        self.range(&[], None)
    }

    /// The values from `start` to just before `end`, in the order of their keys.
    pub(super) fn range<'k>(&self, start: &'k [u8], end: Option<&'k [u8]>) -> Values<'_, 'k, V> {
        Values { path: vec![slice::from_ref(&self.0).iter()], leaf: [].iter(), start: Some(start), end }
    }

    /// The number of keys in a range at a revision. `was_live` decides for the keys that the count has to visit, and
    /// abandons the count by returning `None`.
    pub(super) fn count(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        revision: i64,
        mut was_live: impl FnMut(&V) -> Option<bool>,
    ) -> Option<u64> {
        count(&self.0, Some(start), end, revision, &mut was_live)
    }
}

fn count<V: Counted>(
    node: &Node<V>,
    start: Option<&[u8]>,
    end: Option<&[u8]>,
    revision: i64,
    was_live: &mut impl FnMut(&V) -> Option<bool>,
) -> Option<u64> {
    if start.is_none() && end.is_none() && node.stable_since <= revision {
        return Some(node.live);
    }
    let within = node.overlapping(start, end);
    match &node.items {
        Items::Leaf(values) => values[within].iter().map(|value| was_live(value).map(u64::from)).sum(),
        Items::Branch(children) => {
            let counts = within.clone().map(|at| {
                let start = start.filter(|_| at == within.start);
                let end = end.filter(|_| at + 1 == within.end);
                count(&children[at], start, end, revision, was_live)
            });
            counts.sum()
        }
    }
}

/// See [`Index::range`].
pub(super) struct Values<'a, 'k, V> {
    /// The nodes that remain on each level.
    path: Vec<slice::Iter<'a, Arc<Node<V>>>>,
    leaf: slice::Iter<'a, V>,
    /// `None` after the first leaf.
    start: Option<&'k [u8]>,
    end: Option<&'k [u8]>,
}

impl<'a, V: Counted> Iterator for Values<'a, '_, V> {
    type Item = &'a V;

    fn next(&mut self) -> Option<&'a V> {
        loop {
            if let Some(value) = self.leaf.next() {
                return Some(value);
            }
            let level = self.path.last_mut()?;
            let Some(node) = level.next() else {
                self.path.pop();
                continue;
            };
            let within = node.overlapping(self.start, self.end.filter(|_| level.len() == 0));
            match &node.items {
                Items::Leaf(values) => (self.leaf, self.start) = (values[within].iter(), None),
                Items::Branch(children) => self.path.push(children[within].iter()),
            }
        }
    }
}
