//! Consul's keys. A lock is a key that a session has acquired. The cell does not know who waits for it.

use std::sync::Arc;

use bramah_machine::internal::access::{Store, entitlements};
use bramah_machine::internal::consul::{Rights, Table, Uuid, table};
use bramah_machine::internal::quotas;
use bramah_machine::{Principal, Right, State};

use super::inventory::{Entry, Inventory, Result, Rows};
use super::rows::{LockSummary, Part, SessionSummary};
use crate::translate::invalid;

pub(super) struct Consul<'a> {
    /// It is empty in a cell that has never served Consul's API.
    table: Arc<Table>,
    rights: Rights<'a>,
}

impl<'a> Consul<'a> {
    pub(super) fn open(state: &'a State, principal: &'a Principal) -> Self {
        Consul { table: table(state).cloned().unwrap_or_default(), rights: Rights { state, principal } }
    }

    fn may_read(&self, key: &str) -> bool {
        self.rights.may(key, Right::Read)
    }
}

impl Inventory for Consul<'_> {
    fn list(&self, prefix: &[u8], visit: &mut dyn FnMut(Entry<'_>)) -> Result<()> {
        let prefix = str::from_utf8(prefix).map_err(|_| invalid("Consul's keys are UTF-8"))?;
        let reads_all = !self.is_partial();
        for (key, row) in self.table.keys.below(prefix) {
            let Some(entry) = row.entry().filter(|_| reads_all || self.may_read(key)) else { continue };
            visit(Entry {
                name: key.as_bytes().into(),
                bytes: (key.len() + entry.value.len()) as u64,
                value: Some(&entry.value),
                flags: entry.flags,
                is_bound: entry.session.is_some(),
            });
        }
        Ok(())
    }

    fn is_partial(&self) -> bool {
        let Rights { state, principal } = self.rights;
        table(state).is_some()
            && entitlements(state, principal, Store::Consul).any(|it| !it.rights.contains(&Right::Read))
    }

    fn quotas(&self) -> Vec<Part> {
        let all = quotas(self.rights.state, Store::Consul);
        let readable = all.filter(|(prefix, ..)| self.may_read(&String::from_utf8_lossy(prefix)));
        readable.map(|(prefix, quota, used)| Part::new(self.text(prefix), quota, used)).collect()
    }

    fn may_administer(&self, prefix: &[u8]) -> bool {
        self.rights.may(&String::from_utf8_lossy(prefix), Right::ChangeAcl)
    }

    fn locks(&self) -> Vec<LockSummary> {
        let Table { keys, sessions, .. } = &*self.table;
        let lock = |key: &str| {
            self.may_read(key)
                .then(|| LockSummary { name: self.text(key.as_bytes()), ..LockSummary::default() })
        };
        let held = keys.held().filter_map(|key| {
            let id = keys.get(key)?.session?;
            let session = sessions.get(id).filter(|session| self.rights.owns(session));
            Some(LockSummary {
                session: Some(id.to_string()),
                holder: session
                    .map(|it| self.text(format!("{} on {}", it.terms.name, it.terms.node).trim().as_bytes())),
                principal: session.map(|it| it.principal.name().to_owned()),
                ..lock(key)?
            })
        });
        let now_ms = self.rights.state.time_ms();
        let delays = keys.delays().filter(|(_, until_ms)| **until_ms > now_ms);
        let delayed = delays.filter_map(|(key, until_ms)| {
            Some(LockSummary { delay_left_ms: Some(until_ms - now_ms), ..lock(key)? })
        });
        held.chain(delayed).collect()
    }

    fn sessions(&self, first: Option<&str>) -> Result<Rows<'_, SessionSummary>> {
        let first = first
            .map(|id| Uuid::parse(id).ok_or_else(|| invalid("the id of Consul's session is a UUID")))
            .transpose()?;
        let owned = self
            .table
            .sessions
            .iter()
            .filter(move |(id, session)| Some(*id) >= first && self.rights.owns(session));
        Ok(Box::new(owned.map(|(id, session)| SessionSummary {
            id: id.to_string(),
            name: Some(self.text(session.terms.name.as_bytes())),
            principal: Some(session.principal.name().to_owned()),
            node: Some(self.text(session.terms.node.as_bytes())),
            lifetime_ms: session.terms.lifetime_ms,
            ..SessionSummary::holding(self.table.keys.held_by(id).filter(|key| self.may_read(key)), |key| {
                self.text(key.as_bytes())
            })
        })))
    }
}
