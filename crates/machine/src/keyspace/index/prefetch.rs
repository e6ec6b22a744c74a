//! Loads the paths to many keys into the CPU's cache.
//!
//! A lookup in a large index waits for memory about ten times, and each load depends on the one before. Taking the same
//! step for a group of keys lets the CPU wait for all of them at once (group prefetching).

use std::hint::black_box;
use std::sync::Arc;

use smallvec::SmallVec;

use super::node::Items;
use super::{Counted, Index};

/// The most keys that are worth prefetching together.
pub(crate) const GROUP: usize = 32;

/// A smaller index stays in the cache anyway.
const LEAST_KEYS: u64 = if cfg!(test) { 1 } else { 20_000 };

type Group<T> = SmallVec<[T; GROUP]>;

impl<V: Counted> Index<V> {
    /// Returns the values that lookups of these keys will probably find. Only speed may depend on the result.
    pub(in crate::keyspace) fn prefetch<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) -> Group<&V> {
        if self.live_count() < LEAST_KEYS {
            return Group::new();
        }
        let mut paths: Group<_> = keys.take(GROUP).map(|key| (key, &self.0)).collect();
        black_box(paths.iter().fold(0, |sum, (key, _)| sum ^ ends(key)));
        let mut found = Group::new();
        while paths.len() > 1 && found.is_empty() {
            black_box(paths.iter().fold(0, |sum, (_, node)| sum ^ node.live ^ node.keys.touch()));
            black_box(paths.iter().fold(0, |sum, (_, node)| sum ^ Arc::strong_count(node)));
            for (key, node) in &mut paths {
                match &node.items {
                    Items::Branch(children) => *node = &children[node.keys.count_up_to(key)],
                    Items::Leaf(values) => {
                        let at = node.keys.candidates(key).start.min(values.len() - 1);
                        found.push((&node.keys.as_slice()[at], &values[at]));
                    }
                }
            }
        }
        black_box(found.iter().fold(0, |sum, (key, value)| sum ^ i64::from(ends(key)) ^ value.revision()));
        found.into_iter().map(|(_, value)| value).collect()
    }
}

fn ends(key: &[u8]) -> u8 {
    key.first().zip(key.last()).map_or(0, |(first, last)| first ^ last)
}
