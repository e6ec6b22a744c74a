//! etcd's keys. A lock is a set of keys `NAME/LEASE`, of which the oldest holds it.

use std::collections::BTreeMap;

use bramah_machine::internal::access::Store;
use bramah_machine::internal::{lock_of, quotas};
use bramah_machine::keyspace::{Access, Error, KeyRange, Token, Version};
use bramah_machine::{Principal, State};
use bramah_wire::v1::failure::Code;
use bytes::Bytes;

use super::inventory::{Entry, Inventory, Result, Rows};
use super::rows::{LockSummary, Part, SessionSummary};
use crate::translate::{failure, invalid, unavailable};

/// How much of its value names the holder of a lock.
const HOLDER_BYTES: usize = 128;

pub(super) struct Etcd<'a> {
    state: &'a State,
    access: Access<'a>,
}

impl<'a> Etcd<'a> {
    pub(super) fn open(state: &'a State, principal: &'a Principal, token: Option<&'a Token>) -> Result<Self> {
        let denied = |why: &str| failure(Code::PermissionDenied, why.to_owned());
        let access = state.keyspace_access(principal, token).map_err(|error| match error {
            Error::Importing => unavailable(error.to_string()),
            Error::PermissionDenied => denied("/acl/etcd does not list the caller"),
            _ => denied("etcd's Auth is enabled, and the caller has not signed in"),
        })?;
        Ok(Etcd { state, access })
    }

    fn may_read_all(&self, prefix: &[u8]) -> bool {
        self.access.permit_read(&KeyRange::prefix(Bytes::copy_from_slice(prefix))).is_ok()
    }
}

impl Inventory for Etcd<'_> {
    fn list(&self, prefix: &[u8], visit: &mut dyn FnMut(Entry<'_>)) -> Result<()> {
        let store = self.state.keyspace().store();
        let reads_all = self.may_read_all(prefix);
        for version in
            store.scan(&KeyRange::prefix(Bytes::copy_from_slice(prefix)), store.revision()).flatten()
        {
            let Version { key, value, lease, .. } = &**version;
            if reads_all || self.access.permit_read(&KeyRange::key(key.clone())).is_ok() {
                let bytes = (key.len() + value.len()) as u64;
                visit(Entry {
                    name: key[..].into(),
                    bytes,
                    value: Some(value),
                    flags: 0,
                    is_bound: *lease != 0,
                });
            }
        }
        Ok(())
    }

    fn is_partial(&self) -> bool {
        !self.access.is_unlimited()
    }

    fn quotas(&self) -> Vec<Part> {
        let readable = quotas(self.state, Store::Etcd).filter(|(prefix, ..)| self.may_read_all(prefix));
        readable.map(|(prefix, quota, used)| Part::new(self.text(prefix), quota, used)).collect()
    }

    fn may_administer(&self, _: &[u8]) -> bool {
        self.access.permit_administration().is_ok()
    }

    fn locks(&self) -> Vec<LockSummary> {
        let store = self.state.keyspace().store();
        let mut contenders: BTreeMap<&[u8], Vec<&Version>> = BTreeMap::new();
        for (lease, _) in self.state.keyspace().leases().iter() {
            for key in store.keys_of_lease(lease) {
                if let Some(name) = lock_of(key, lease).filter(|name| self.may_read_all(name)) {
                    contenders.entry(name).or_default().extend(store.get(key).map(|it| &**it));
                }
            }
        }
        let locks = contenders.into_iter().filter_map(|(name, contenders)| {
            let Version { value, lease, .. } = contenders.iter().min_by_key(|it| it.created)?;
            Some(LockSummary {
                name: self.text(name.strip_suffix(b"/")?),
                session: Some(format!("{lease:016x}")),
                holder: (!value.is_empty()).then(|| self.text(&value[..value.len().min(HOLDER_BYTES)])),
                waiters: Some(contenders.len() as u64 - 1),
                ..LockSummary::default()
            })
        });
        locks.collect()
    }

    fn sessions(&self, first: Option<&str>) -> Result<Rows<'_, SessionSummary>> {
        let first = first.map_or(Ok(i64::MIN), |id| u64::from_str_radix(id, 16).map(u64::cast_signed));
        let first = first.map_err(|_| invalid("the id of a lease has up to 16 hexadecimal digits"))?;
        let leases = self.state.keyspace().leases().iter();
        let readable =
            leases.filter(move |(id, _)| *id >= first && self.access.permit_reading_lease(*id).is_ok());
        let described = readable.map(|(id, lease)| SessionSummary {
            id: format!("{id:016x}"),
            lifetime_ms: Some(lease.ttl.unsigned_abs() * 1_000),
            ..SessionSummary::holding(self.state.keyspace().store().keys_of_lease(id), |key| self.text(key))
        });
        // Only its keys tell whose a lease is.
        Ok(Box::new(described.filter(|lease| lease.holding > 0 || self.access.is_unlimited())))
    }
}
