//! Puts, deletions and transactions.
//!
//! A transaction takes three steps. All its comparisons, also the nested ones, see the state before it. Then the
//! chosen steps are checked, so that a refusal changes nothing. Only then are they done.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Keyspace;
use super::access::Access;
use super::error::Error;
use super::key_range::KeyRange;
use super::query::{Query, Reading};
use super::version::{KeyEvent, Version, bytes_of};
use crate::planted::{self, Bug};

/// How many keys the ranges of the comparisons and deletions in one entry may cover.
pub(crate) const COMPARES_PER_ENTRY: usize = 2_000_000;

/// Maximum depth of nested transactions.
const MAX_DEPTH: usize = 128;

/// Further reads of ranges in a transaction are left to the receiver of its reply, because other commands wait.
const RANGES_READ_AT_ONCE: usize = 4;

/// Writes a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Put {
    /// The key.
    pub key: Bytes,
    /// The value; `None` keeps that of the key, which must exist.
    pub value: Option<Bytes>,
    /// The lease, or 0 for none; `None` keeps that of the key, which must exist.
    pub lease: Option<i64>,
    /// Whether the reply has the previous version.
    pub returns_previous: bool,
}

/// Deletes keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Delete {
    /// The keys.
    pub range: KeyRange,
    /// Whether the reply has their last versions.
    pub returns_previous: bool,
}

/// A condition that all keys of a range must meet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Compare {
    /// The keys. If there are none, their numbers count as 0, and a comparison of the value fails.
    pub range: KeyRange,
    /// What is compared, and with what.
    pub target: Target,
    /// Whether the condition holds when the key's field is less than, equal to, and greater than the target.
    pub holds_if: [bool; 3],
}

/// A field of a [`Version`], and the value with which it is compared.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "each is the field with this name")]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Target {
    Puts(i64),
    Created(i64),
    Revision(i64),
    Value(Bytes),
    Lease(i64),
}

/// One operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Step {
    /// Reads keys, as the steps before it have left them.
    Read(Query),
    /// Writes a key.
    Put(Put),
    /// Deletes keys.
    Delete(Delete),
    /// The nested transaction with this index.
    Nested(u32),
}

/// Conditions, with the steps to execute if all of them hold and the steps to execute otherwise.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the line above describes the fields")]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Branches {
    pub compares: Vec<Compare>,
    pub then: Vec<Step>,
    pub otherwise: Vec<Step>,
}

/// A transaction, followed by the nested ones. They are a list so that decoding needs no recursion.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Txn(pub Vec<Branches>);

/// A reply, and the revision of the keyspace when it was made.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the line above describes the fields")]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Applied {
    pub revision: i64,
    pub reply: Reply,
}

/// The result of an operation or step.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Reply {
    /// There is no further result.
    Done,
    /// What was read.
    Read(Box<Read>),
    /// The previous version, if it was asked for.
    Put(Option<Arc<Version>>),
    /// The number of deleted keys, and their last versions if they were asked for.
    Deleted(u64, Vec<Arc<Version>>),
    /// Whether the conditions held, and the reply to each step.
    Txn(bool, Vec<Applied>),
    /// The time to live of a lease.
    Lease(i64),
}

/// A read in a transaction.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Read {
    /// What was asked.
    pub query: Query,
    /// What was found, or where to look.
    pub reading: Reading,
}

impl Reply {
    /// Whether it has a read that is still to be done, or more than this many bytes of keys and values.
    pub fn is_long(&self, bytes: u64) -> bool {
        self.bytes().is_none_or(|own| own > bytes)
    }

    /// `None` if a read is still to be done.
    fn bytes(&self) -> Option<u64> {
        let sum = |versions: &[Arc<Version>]| Some(versions.iter().map(|version| version.bytes()).sum());
        match self {
            Reply::Done | Reply::Lease(_) => Some(0),
            Reply::Read(read) => match &read.reading {
                Reading::Done(found) => sum(&found.versions),
                Reading::Deferred(..) => None,
            },
            Reply::Put(previous) => sum(previous.as_slice()),
            Reply::Deleted(_, previous) => sum(previous),
            Reply::Txn(_, steps) => steps.iter().map(|step| step.reply.bytes()).sum(),
        }
    }
}

impl Txn {
    /// The steps of all branches.
    pub fn steps(&self) -> impl Iterator<Item = &Step> {
        self.0.iter().flat_map(|branches| branches.then.iter().chain(&branches.otherwise))
    }

    /// Whether a condition covers more than one key, so that it may take long.
    pub fn compares_ranges(&self) -> bool {
        self.0.iter().flat_map(|branches| &branches.compares).any(|compare| !compare.range.is_key())
    }

    /// Refuses a transaction that could put a key twice, or put one that it deletes.
    pub fn check_overlaps(&self) -> Result<(), Error> {
        let top = self.branches(0, 0)?;
        [&top.then, &top.otherwise].into_iter().try_for_each(|steps| match steps[..] {
            [] | [Step::Read(_) | Step::Put(_) | Step::Delete(_)] => Ok(()),
            _ => self.writes(steps, 0).map(drop),
        })
    }

    /// The keys that steps may put, and the ranges that they may delete. This takes them in etcd's order, and reads an
    /// open end as etcd does here, as a plain zero byte, so that both refuse the same transactions.
    fn writes<'a>(&'a self, steps: &'a [Step], depth: usize) -> Result<Writes<'a>, Error> {
        let mut writes = Writes::default();
        for step in steps {
            if let Step::Delete(Delete { range, .. }) = step {
                writes.deleted.extend((!range.is_open()).then_some(range));
            }
        }
        for step in steps {
            if let Step::Nested(index) = step {
                let nested = self.branches(*index, depth + 1)?;
                let mut either = self.writes(&nested.then, depth + 1)?;
                let otherwise = self.writes(&nested.otherwise, depth + 1)?;
                either.put.extend(otherwise.put);
                either.put.into_iter().try_for_each(|key| writes.put(key))?;
                writes.deleted.extend(either.deleted.into_iter().chain(otherwise.deleted));
            }
        }
        for step in steps {
            if let Step::Put(put) = step {
                writes.put(&put.key)?;
            }
        }
        Ok(writes)
    }

    fn branches(&self, index: u32, depth: usize) -> Result<&Branches, Error> {
        self.0.get(index as usize).filter(|_| depth < MAX_DEPTH).ok_or(Error::TooManyOperations)
    }

    /// Refuses a caller that lacks permission for any comparison or step, in any branch.
    pub fn permit(&self, access: &Access<'_>) -> Result<(), Error> {
        if access.is_unlimited() {
            return Ok(());
        }
        let mut compares = self.0.iter().flat_map(|branches| &branches.compares);
        compares.try_for_each(|compare| access.permit_read(&compare.range))?;
        self.steps().try_for_each(|step| step.permit_keys(access))?;
        // Each once, because a lease may have very many keys.
        let leases: BTreeSet<i64> = self.steps().filter_map(Step::lease).collect();
        leases.into_iter().try_for_each(|lease| access.permit_using_lease(lease))
    }
}

#[derive(Default)]
struct Writes<'a> {
    put: BTreeSet<&'a [u8]>,
    deleted: Vec<&'a KeyRange>,
}

impl<'a> Writes<'a> {
    fn put(&mut self, key: &'a [u8]) -> Result<(), Error> {
        let is_new = self.put.insert(key) && !self.deleted.iter().any(|range| range.contains(key));
        if is_new { Ok(()) } else { Err(Error::DuplicateKey) }
    }
}

impl Step {
    pub(super) fn permit(&self, access: &Access<'_>) -> Result<(), Error> {
        self.permit_keys(access)?;
        self.lease().map_or(Ok(()), |lease| access.permit_using_lease(lease))
    }

    /// The lease that it gives to a key.
    pub(super) fn lease(&self) -> Option<i64> {
        if let Step::Put(put) = self { put.lease.filter(|lease| *lease != 0) } else { None }
    }

    fn permit_keys(&self, access: &Access<'_>) -> Result<(), Error> {
        let (range, reads) = match self {
            _ if access.is_unlimited() => return Ok(()),
            Step::Nested(_) => return Ok(()),
            Step::Read(query) => return access.permit_read(&query.range),
            Step::Put(put) => (&KeyRange::key(put.key.clone()), put.returns_previous),
            Step::Delete(delete) => (&delete.range, delete.returns_previous),
        };
        access.permit_write(range)?;
        if reads { access.permit_read(range) } else { Ok(()) }
    }
}

impl Compare {
    fn holds_for(&self, version: &Version) -> bool {
        let order = match &self.target {
            Target::Puts(puts) => version.puts.cmp(puts),
            Target::Created(created) => version.created.cmp(created),
            Target::Revision(revision) => version.revision.cmp(revision),
            Target::Value(value) => version.value.cmp(value),
            Target::Lease(lease) => version.lease.cmp(lease),
        };
        let [less, same, more] = self.holds_if;
        match order {
            Ordering::Less => less,
            Ordering::Equal => same,
            Ordering::Greater => more,
        }
    }
}

/// What doing a step or a transaction needs, and what it leaves besides its reply.
pub(super) struct Context<'a> {
    /// Whether anybody reads the reply. Nothing that is replicated may depend on this.
    pub(super) replies: bool,
    /// How many bytes puts may still add.
    pub(super) room: u64,
    /// How many keys the ranges of comparisons and deletions may still cover.
    pub(super) work_left: usize,
    pub(super) ranges_read: usize,
    pub(super) events: &'a mut Vec<KeyEvent>,
}

impl Context<'_> {
    fn visit_key(&mut self) -> Result<(), Error> {
        self.work_left = self.work_left.checked_sub(1).ok_or(Error::TooManyRequests)?;
        Ok(())
    }
}

impl Keyspace {
    /// Executes a read-only transaction. Call it on a clone if it [compares ranges](Txn::compares_ranges).
    pub fn read_txn(&self, txn: Txn) -> Result<Applied, Error> {
        let mut context = Context {
            replies: true,
            room: 0,
            work_left: COMPARES_PER_ENTRY,
            ranges_read: 0,
            events: &mut Vec::new(),
        };
        self.clone().txn(txn, &mut context)
    }

    pub(super) fn txn(&mut self, mut txn: Txn, context: &mut Context<'_>) -> Result<Applied, Error> {
        let mut held = vec![None; txn.0.len()];
        self.choose(&txn, 0, 0, &mut held, context)?;
        let taken = txn
            .0
            .iter()
            .zip(&held)
            .filter_map(|(it, held)| Some(if (*held)? { &it.then } else { &it.otherwise }));
        self.check_quotas(taken.flatten())?;
        Ok(self.run(&mut txn, 0, &held, context))
    }

    /// Notes which branch a transaction takes, and checks its steps.
    fn choose(
        &self,
        txn: &Txn,
        index: u32,
        depth: usize,
        held: &mut [Option<bool>],
        context: &mut Context<'_>,
    ) -> Result<(), Error> {
        let branches = txn.branches(index, depth)?;
        let mut holds = true;
        for compare in &branches.compares {
            holds = holds && self.holds(compare, context)?;
        }
        if held[index as usize].replace(holds).is_some() {
            return Err(Error::TooManyOperations);
        }
        (if holds { &branches.then } else { &branches.otherwise }).iter().try_for_each(|step| match step {
            Step::Nested(nested) => self.choose(txn, *nested, depth + 1, held, context),
            step => self.check(step, context),
        })
    }

    fn holds(&self, compare: &Compare, context: &mut Context<'_>) -> Result<bool, Error> {
        let mut is_empty = true;
        for version in self.store.scan(&compare.range, self.store.revision) {
            if !compare.range.is_key() {
                context.visit_key()?;
            }
            is_empty &= version.is_none();
            if version.is_some_and(|version| !compare.holds_for(version)) {
                return Ok(false);
            }
        }
        Ok(!is_empty
            || (!matches!(compare.target, Target::Value(_)) && compare.holds_for(&Version::default())))
    }

    pub(super) fn check(&self, step: &Step, context: &mut Context<'_>) -> Result<(), Error> {
        match step {
            Step::Read(_) if !context.replies && planted::is(Bug::CompactedReadDiffers) => Ok(()),
            Step::Delete(Delete { range, .. }) if !range.is_key() => {
                self.store.scan(range, self.store.revision).try_for_each(|_| context.visit_key())
            }
            Step::Read(Query { revision: 0, .. }) | Step::Delete(_) | Step::Nested(_) => Ok(()),
            Step::Read(query) if query.revision < self.store.compacted => Err(Error::Compacted),
            Step::Read(query) => self.store.readable(query.revision).map(drop),
            Step::Put(Put { key, .. }) if key.is_empty() => Err(Error::EmptyKey),
            Step::Put(Put { key, value, lease, .. }) => {
                if lease.is_some_and(|lease| lease != 0 && self.leases.get(lease).is_none()) {
                    return Err(Error::LeaseNotFound);
                }
                let old = || self.store.get(key).map(|old| &old.value).ok_or(Error::KeyNotFound);
                if lease.is_none() {
                    old()?;
                }
                let bytes = bytes_of(key, value.as_ref().map_or_else(old, Ok)?);
                context.room = context.room.checked_sub(bytes).ok_or(Error::NoSpace)?;
                Ok(())
            }
        }
    }

    fn run(
        &mut self,
        txn: &mut Txn,
        index: u32,
        held: &[Option<bool>],
        context: &mut Context<'_>,
    ) -> Applied {
        let holds = held[index as usize] == Some(true);
        let Branches { then, otherwise, .. } = std::mem::take(&mut txn.0[index as usize]);
        let steps = (if holds { then } else { otherwise }).into_iter().map(|step| match step {
            Step::Nested(nested) => self.run(txn, nested, held, context),
            step => self.step(step, context),
        });
        let reply = Reply::Txn(holds, steps.collect());
        Applied { revision: self.store.revision, reply }
    }

    /// Does a step that was checked.
    pub(super) fn step(&mut self, step: Step, context: &mut Context<'_>) -> Applied {
        let reply = match step {
            Step::Read(query) if context.replies => {
                context.ranges_read += usize::from(!query.range.is_key());
                // The revision was checked, and a transaction only raises that of the store.
                let revision = self.store.readable(query.revision).unwrap_or(self.store.revision);
                let reading = match query.range.is_key() || context.ranges_read <= RANGES_READ_AT_ONCE {
                    true => self.store.read_if_short(&query, revision),
                    false => Reading::Deferred(self.store.clone(), revision),
                };
                Reply::Read(Box::new(Read { query, reading }))
            }
            Step::Read(_) | Step::Nested(_) => Reply::Done,
            Step::Put(Put { key, value, lease, returns_previous }) => {
                let old = || self.store.get(&key);
                let value = value.or_else(|| Some(old()?.value.clone())).unwrap_or_default();
                let lease = lease.or_else(|| Some(old()?.lease)).unwrap_or_default();
                let event = self.store.put(key, value, lease);
                let previous = returns_previous.then(|| event.previous.clone()).flatten();
                context.events.push(event);
                Reply::Put(previous)
            }
            Step::Delete(Delete { range, returns_previous }) => {
                let live: Vec<_> = self.store.scan(&range, self.store.revision).flatten().cloned().collect();
                context.events.extend(live.iter().map(|version| self.store.delete(version.key.clone())));
                Reply::Deleted(live.len() as u64, if returns_previous { live } else { Vec::new() })
            }
        };
        Applied { revision: self.store.revision, reply }
    }
}
