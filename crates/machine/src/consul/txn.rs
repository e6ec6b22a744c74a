//! The verbs of a transaction. A single put, deletion, acquisition or release is a transaction of one step.

use std::sync::Arc;

use super::call::{Error, Reply, Step, Verb};
use super::keys::{Entry, Row};
use super::sessions::{Session, Uuid};
use super::table::Table;
use super::{MAX_KEY_BYTES, MAX_STEPS, MAX_VALUE_BYTES};
use crate::names::principal::Right;
use crate::planted::{self, Bug};
use crate::results::outcome::Refusal;
use crate::tree::quota::Claim;

/// Maximum number of keys that one transaction returns.
const MAX_RESULTS: usize = 1_000_000;

/// What the rest of the state allows a caller.
pub(crate) trait Limits {
    fn may(&self, key: &str, right: Right) -> bool;
    fn owns(&self, session: &Session) -> bool;
    /// Refuses to let the table grow to this size.
    fn check_room(&self, bytes: u64, claim: Claim) -> Result<(), Refusal>;
    /// Whether a lock is free, whose delay ends at this cell time.
    fn is_over(&self, delay_ms: Option<u64>) -> bool;
}

struct Txn<'a> {
    table: &'a mut Table,
    limits: &'a dyn Limits,
    changed: &'a mut Vec<Arc<str>>,
    results: Vec<(usize, Arc<str>, Arc<Entry>)>,
}

impl Table {
    /// Adds the keys that it changes to `changed`.
    pub(crate) fn transact(
        &mut self,
        steps: Vec<Step>,
        limits: &dyn Limits,
        changed: &mut Vec<Arc<str>>,
    ) -> Result<Reply, Error> {
        let is_large = |step: &Step| step.key.len() > MAX_KEY_BYTES || step.value.len() > MAX_VALUE_BYTES;
        if steps.len() > MAX_STEPS || steps.iter().any(is_large) {
            return Err(Error::TooLarge);
        }
        // A step that fails changes nothing, so a single one needs no copy.
        let before = (steps.len() > 1).then(|| self.keys.clone());
        let known = changed.len();
        let mut txn = Txn { table: self, limits, changed, results: Vec::new() };
        let failures =
            steps.into_iter().enumerate().filter_map(|(at, step)| Some((at, txn.take(at, step).err()?)));
        let failures = Vec::from_iter(failures);
        let results = txn.results;
        if failures.is_empty() {
            self.revision += u64::from(changed.len() > known);
            return Ok(Reply::Entries(results));
        }
        changed.truncate(known);
        if let Some(before) = before {
            self.keys = before;
        }
        Err(Error::Steps(failures))
    }

    /// A session that the caller may use.
    pub(crate) fn own_session(&self, id: Uuid, limits: &dyn Limits) -> Result<&Session, Error> {
        let session = self.sessions.get(id).ok_or(Error::NoSession(id))?;
        if limits.owns(session) { Ok(session) } else { Err(Error::Denied) }
    }
}

impl Txn<'_> {
    fn take(&mut self, at: usize, step: Step) -> Result<(), Error> {
        let key = Arc::clone(&step.key);
        let right = if step.verb.writes() { Right::Write } else { Right::Read };
        if step.verb != Verb::GetTree && !self.limits.may(&key, right) {
            return Err(Error::Denied);
        }
        let found = self.table.keys.get(&key).cloned();
        if !self.holds(&step, found.as_deref())? {
            return Err(Error::Mismatch(found));
        }
        let holder = found.as_ref().and_then(|entry| entry.session);
        let result = match step.verb {
            Verb::Set | Verb::Cas(_) => Some(self.write(step, found, holder)?),
            Verb::Lock(id) => Some(self.write(step, found, Some(id))?),
            Verb::Unlock(_) => Some(self.write(step, found, None)?),
            Verb::Delete | Verb::DeleteCas(_) => return self.delete(Vec::from_iter(found.map(|_| key))),
            Verb::DeleteTree => {
                let live = self.table.keys.below(&key).filter(|(_, row)| row.entry().is_some());
                return self.delete(live.map(|(key, _)| Arc::clone(key)).collect());
            }
            Verb::GetTree => return self.read_tree(at, &key),
            Verb::GetOrEmpty => Some(found.unwrap_or_default()),
            Verb::Get | Verb::CheckSession(_) | Verb::CheckIndex(_) | Verb::CheckNotExists => found,
        };
        self.results.extend(result.map(|entry| (at, key, entry)));
        Ok(())
    }

    /// Whether the key is as the step expects.
    fn holds(&self, step: &Step, found: Option<&Entry>) -> Result<bool, Error> {
        let modified = found.map(|entry| entry.modified);
        let holder = found.and_then(|entry| entry.session);
        Ok(match step.verb {
            Verb::Set | Verb::Delete | Verb::DeleteTree | Verb::GetOrEmpty | Verb::GetTree => true,
            Verb::Cas(index) => modified.unwrap_or(0) == index,
            Verb::DeleteCas(index) => modified.is_none_or(|modified| modified == index),
            Verb::CheckIndex(index) => modified == Some(index),
            Verb::CheckSession(id) => found.is_some() && holder == id,
            Verb::Get => found.is_some(),
            Verb::CheckNotExists => found.is_none(),
            Verb::Unlock(id) => {
                holder == Some(id) && self.table.own_session(id, self.limits).map(|_| true)?
            }
            Verb::Lock(_) if !self.limits.is_over(self.table.keys.delays.get(&step.key).copied()) => {
                return Err(Error::Delayed);
            }
            Verb::Lock(id) => {
                self.table.own_session(id, self.limits)?;
                holder.is_none_or(|holder| holder == id) || planted::is(Bug::ConsulLockStolen)
            }
        })
    }

    /// A write that changes nothing moves no index.
    fn write(
        &mut self,
        step: Step,
        found: Option<Arc<Entry>>,
        session: Option<Uuid>,
    ) -> Result<Arc<Entry>, Error> {
        let Step { key, value, flags, verb } = step;
        let modified = self.table.revision + 1;
        let (created, lock_index, holder) = match &found {
            Some(old) if (&old.value, old.flags, old.session) == (&value, flags, session) => {
                return Ok(Arc::clone(old));
            }
            Some(old) => (old.created, old.lock_index, old.session),
            None => (modified, 0, None),
        };
        let lock_index = lock_index.saturating_add(u64::from(session.is_some() && session != holder));
        let entry = Arc::new(Entry { value, flags, lock_index, session, created, modified });
        let row = Row::Live(Arc::clone(&entry));
        let growth = row.bytes(&key).saturating_sub(found.map_or(0, |old| Row::Live(old).bytes(&key)));
        if growth > 0 {
            let claim = match verb {
                Verb::Unlock(_) => Claim::Vital,
                Verb::Lock(_) => Claim::Coordination,
                _ => Claim::Data,
            };
            let keys = &self.table.keys;
            if !keys.quotas.is_empty()
                && claim != Claim::Vital
                && let Some(prefix) =
                    keys.quotas.exceeded_by(std::iter::once(keys.change_of(&key, Some(&entry))))
            {
                return Err(Error::OverQuota(String::from_utf8_lossy(prefix).into_owned()));
            }
            self.limits.check_room(self.table.bytes() + growth, claim)?;
        }
        self.changed.push(Arc::clone(&key));
        self.table.keys.set(key, row);
        Ok(entry)
    }

    fn delete(&mut self, keys: Vec<Arc<str>>) -> Result<(), Error> {
        if !keys.iter().all(|key| self.limits.may(key, Right::Write)) {
            return Err(Error::Denied);
        }
        keys.iter().for_each(|key| self.table.keys.delete(Arc::clone(key), self.table.revision + 1));
        self.changed.extend(keys);
        Ok(())
    }

    fn read_tree(&mut self, at: usize, prefix: &str) -> Result<(), Error> {
        for (key, row) in self.table.keys.below(prefix) {
            if self.results.len() >= MAX_RESULTS {
                return Err(Error::TooLarge);
            }
            let entry = row.entry().filter(|_| self.limits.may(key, Right::Read));
            self.results.extend(entry.map(|entry| (at, Arc::clone(key), Arc::clone(entry))));
        }
        Ok(())
    }
}
