//! Finds what differs between a mirror and its source, without any history of either.
//!
//! Both sides spread their items over buckets by the hash of the name, and add up the hashes of the items in each. The
//! source sends the whole contents of the buckets whose sums differ.

use std::collections::{BTreeMap, BTreeSet};

use twox_hash::XxHash3_64;

use super::item::{Difference, Item};
use crate::names::scope::Scope;
use crate::state::State;

/// Maximum number of checksums of one mirror.
pub const MAX_BUCKETS: usize = 1 << 16;
const ITEMS_PER_BUCKET: usize = 4;

fn bucket_of(item: &Item, buckets: usize) -> usize {
    (XxHash3_64::oneshot(&item.name) % buckets as u64) as usize
}

fn checksums(items: &[Item], buckets: usize) -> Vec<u64> {
    let mut sums = vec![0_u64; buckets];
    let mut encoded = Vec::new();
    for item in items {
        encoded.clear();
        item.encode(&mut encoded);
        let sum = &mut sums[bucket_of(item, buckets)];
        *sum = sum.wrapping_add(XxHash3_64::oneshot(&encoded));
    }
    sums
}

/// Keeps the items of the buckets whose checksums differ from `theirs`, and returns the numbers of these buckets.
pub(super) fn keep_differing(items: &mut Vec<Item>, theirs: &[u64]) -> Vec<u32> {
    let own = checksums(items, theirs.len());
    let differs = |bucket: usize| own[bucket] != theirs[bucket];
    items.retain(|item| differs(bucket_of(item, theirs.len())));
    (0..theirs.len()).filter(|bucket| differs(*bucket)).map(|bucket| bucket as u32).collect()
}

fn buckets_for(items: &[Item]) -> usize {
    (items.len() / ITEMS_PER_BUCKET).clamp(1, MAX_BUCKETS)
}

#[doc(hidden)]
impl State {
    /// The checksums that a mirror sends to its source. This reads all of it.
    pub fn mirror_checksums(&self, target: &Scope) -> Vec<u64> {
        let items = self.items(target);
        checksums(&items, buckets_for(&items))
    }

    /// Turns the source's answer to the checksums of this state into the changes that the mirror needs.
    pub fn mirror_changes(&self, target: &Scope, differing: &[u32], answer: Difference) -> Difference {
        let items = self.items(target);
        let buckets = buckets_for(&items);
        let differing = BTreeSet::from_iter(differing);
        let doubtful =
            items.into_iter().filter(|item| differing.contains(&(bucket_of(item, buckets) as u32)));
        let mut own: BTreeMap<_, _> = doubtful.map(|item| (item.name, item.content)).collect();
        let mut changes = answer.items;
        changes.retain(|item| own.remove(&item.name).flatten() != item.content);
        changes.extend(own.into_keys().map(|name| Item { name, content: None }));
        Difference::new(changes, answer.upstream)
    }
}
