//! Applies the [quotas of prefixes](crate::prefix_quotas) to etcd's writes. Imports, mirrors and moves only count towards them.

use std::collections::BTreeMap;

use super::Keyspace;
use super::call::Operation;
use super::error::Error;
use super::txn::{Put, Step};
use crate::prefix_quotas::KeyChange;

impl Keyspace {
    /// Refuses steps that would together exceed a quota. What they delete makes room for what they put.
    pub(super) fn check_quotas<'a>(
        &'a self,
        steps: impl Iterator<Item = &'a Step> + Clone,
    ) -> Result<(), Error> {
        let store = &self.store;
        if store.quotas.is_empty() || !self.may_exceed_quota(steps.clone()) {
            return Ok(());
        }
        let old_value = |key: &[u8]| store.get(key).map(|version| &version.value);
        let mut new_values = BTreeMap::new();
        for step in steps {
            match step {
                Step::Put(put) => _ = new_values.insert(&put.key, put.value.as_ref().or(old_value(&put.key))),
                Step::Delete(delete) => {
                    new_values.extend(
                        store.scan(&delete.range, store.revision).flatten().map(|it| (&it.key, None)),
                    );
                }
                Step::Read(_) | Step::Nested(_) => {}
            }
        }
        let changes = new_values.into_iter().map(|(key, value)| KeyChange::new(key, old_value(key), value));
        store.quotas.exceeded_by(changes).map_or(Ok(()), |_| Err(Error::NoSpace))
    }

    /// Whether the puts would exceed a quota if nothing made room for them. This visits no range.
    fn may_exceed_quota<'a>(&'a self, steps: impl Iterator<Item = &'a Step>) -> bool {
        let puts = steps.filter_map(|step| match step {
            Step::Put(Put { key, value: Some(value), .. }) => {
                Some(KeyChange::new(key, self.store.get(key).map(|old| &old.value), Some(value)))
            }
            _ => None,
        });
        self.store.quotas.exceeded_by(puts.filter(|put| put.after.bytes > put.before.bytes)).is_some()
    }
}

/// Whether the quota of a prefix may be why an operation lacks room. No compaction helps then.
pub fn may_exceed_quota(keyspace: &Keyspace, operation: &Operation) -> bool {
    keyspace.may_exceed_quota(operation.steps())
}
