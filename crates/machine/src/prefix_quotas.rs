//! Quotas for the live keys with a prefix, in etcd's keys and in Consul's (guarantee N-10).
//!
//! A key counts as one node, with the bytes of its name and its value. It counts towards every prefix that it has.

use std::collections::BTreeMap;

use bytes::Bytes;
use imbl::OrdMap;

use crate::tree::quota::{Quota, Usage};

/// The quotas of one store, each with what it holds.
#[derive(Clone, Debug, Default)]
pub(crate) struct PrefixQuotas(OrdMap<Bytes, (Quota, Usage)>);

/// How much a key counts before and after a write. A key that does not exist counts nothing.
pub(crate) struct KeyChange<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) before: Usage,
    pub(crate) after: Usage,
}

impl<'a> KeyChange<'a> {
    pub(crate) fn new(key: &'a [u8], old_value: Option<&Bytes>, new_value: Option<&Bytes>) -> Self {
        let usage = |value: Option<&Bytes>| value.map(|value| Usage::of_key(key, value)).unwrap_or_default();
        KeyChange { key, before: usage(old_value), after: usage(new_value) }
    }
}

impl PrefixQuotas {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Bytes, Quota, Usage)> {
        self.0.iter().map(|(prefix, (quota, usage))| (prefix, *quota, *usage))
    }

    /// The same limits for a store without keys.
    pub(crate) fn emptied(&self) -> PrefixQuotas {
        PrefixQuotas(
            self.iter().map(|(prefix, quota, _)| (prefix.clone(), (quota, Usage::default()))).collect(),
        )
    }

    /// A quota without limits is removed.
    pub(crate) fn set(&mut self, prefix: Bytes, quota: Quota, used: Usage) {
        if quota == Quota::default() {
            self.0.remove(&prefix);
        } else {
            self.0.insert(prefix, (quota, used));
        }
    }

    /// The longest prefix of a key that has a quota. With quotas for `a/` and `a/b/`, the search for `a/c` first meets `a/b/`,
    /// and goes on with what the two have in common.
    fn longest<'k>(&self, mut key: &'k [u8]) -> Option<&'k [u8]> {
        loop {
            let (nearest, _) = self.0.get_prev(key)?;
            key = &key[..nearest.iter().zip(key).take_while(|(one, other)| one == other).count()];
            if key.len() == nearest.len() {
                return Some(key);
            }
        }
    }

    fn enclosing<'k>(&self, prefix: &'k [u8]) -> Option<&'k [u8]> {
        self.longest(prefix.split_last()?.1)
    }

    pub(crate) fn count(&mut self, change: &KeyChange<'_>) {
        let mut next = self.longest(change.key);
        while let Some(prefix) = next {
            let (_, usage) = &mut self.0[prefix];
            *usage = usage.plus(change.after).minus(change.before);
            next = self.enclosing(prefix);
        }
    }

    /// A prefix that these changes together would take past its quota. Whatever does not grow is always allowed.
    pub(crate) fn exceeded_by<'k>(&self, changes: impl Iterator<Item = KeyChange<'k>>) -> Option<&'k [u8]> {
        let mut afterwards = BTreeMap::new();
        for change in changes {
            for prefix in std::iter::successors(self.longest(change.key), |prefix| self.enclosing(prefix)) {
                let usage = afterwards.entry(prefix).or_insert_with(|| self.0[prefix].1);
                *usage = usage.plus(change.after).minus(change.before);
            }
        }
        let passes = |limit: Option<u64>, now, then| then > now && limit.is_some_and(|limit| then > limit);
        afterwards.into_iter().find_map(|(prefix, then)| {
            let (quota, now) = self.0[prefix];
            (passes(quota.nodes, now.nodes, then.nodes) || passes(quota.bytes, now.bytes, then.bytes))
                .then_some(prefix)
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_key_counts_towards_exactly_its_prefixes(prefixes in prop::collection::vec("[ab]{0,4}", 0..12), key in "[ab]{1,5}") {
            let mut quotas = PrefixQuotas::default();
            for prefix in prefixes {
                quotas.set(prefix.into(), Quota { nodes: Some(1), bytes: None }, Usage::default());
            }
            quotas.count(&KeyChange::new(key.as_bytes(), None, Some(&Bytes::new())));
            for (prefix, _, usage) in quotas.iter() {
                prop_assert_eq!(usage.nodes, u64::from(key.as_bytes().starts_with(prefix)));
            }
        }
    }
}
