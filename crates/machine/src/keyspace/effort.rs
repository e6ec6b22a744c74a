//! Tells in advance which entries take long to apply, so that a replica can apply them where they delay no heartbeat.

use super::Keyspace;
use super::call::{Call, EXPIRED_AT_ONCE, Operation};
use super::key_range::KeyRange;
use super::txn::{Delete, Step};

/// Deleting this many keys takes about a third of the time between two heartbeats.
const MANY_KEYS: usize = 5_000;

/// Counts the keys in ranges and leases. Each method returns `None` once they are many.
struct Effort<'a> {
    keyspace: &'a Keyspace,
    keys_left: usize,
}

impl Keyspace {
    /// Whether these calls, applied at this time, may visit many more keys than they name. This is an estimate, on which
    /// nothing that is replicated may depend.
    pub(crate) fn may_take_long<'a>(&self, mut calls: impl Iterator<Item = &'a Call>, now_ms: u64) -> bool {
        let mut effort = Effort { keyspace: self, keys_left: MANY_KEYS };
        calls.try_for_each(|call| effort.call(call, now_ms)).is_none()
    }
}

impl Effort<'_> {
    fn call(&mut self, call: &Call, now_ms: u64) -> Option<()> {
        match &call.operation {
            Operation::Step(step) => self.step(step),
            Operation::Txn(txn) => {
                let mut compares = txn.0.iter().flat_map(|branches| &branches.compares);
                compares.try_for_each(|compare| self.range(&compare.range))?;
                txn.steps().try_for_each(|step| self.step(step))
            }
            Operation::Revoke(id) => self.lease(*id),
            Operation::Renew(id) => self.permission_for(*id),
            Operation::Upkeep { ends_leases: true, .. } => {
                self.keyspace.leases.over_at(now_ms).take(EXPIRED_AT_ONCE).try_for_each(|id| self.lease(id))
            }
            _ => Some(()),
        }
    }

    fn step(&mut self, step: &Step) -> Option<()> {
        match step {
            Step::Delete(Delete { range, .. }) => self.range(range),
            _ => step.lease().map_or(Some(()), |id| self.permission_for(id)),
        }
    }

    /// With Auth, the user of a lease needs a permission for each of its keys.
    fn permission_for(&mut self, lease: i64) -> Option<()> {
        if self.keyspace.auth.is_enabled { self.lease(lease) } else { Some(()) }
    }

    fn lease(&mut self, id: i64) -> Option<()> {
        self.visit(self.keyspace.store.keys_of_lease(id))
    }

    fn range(&mut self, range: &KeyRange) -> Option<()> {
        let store = &self.keyspace.store;
        if range.is_key() { Some(()) } else { self.visit(store.scan(range, store.revision)) }
    }

    fn visit(&mut self, keys: impl Iterator) -> Option<()> {
        self.keys_left = self.keys_left.checked_sub(keys.take(self.keys_left + 1).count())?;
        Some(())
    }
}
