//! The command that changes the keyspace, and what it does.

use serde::{Deserialize, Serialize};

use super::access::{Access, ByAcls, Token};
use super::auth::AuthChange;
use super::error::Error;
use super::leases::{LEASE_BYTES, MAX_TTL};
use super::link::{InCharge, Phase};
use super::mirrored::prefixes;
use super::records::{Record, Totals};
use super::txn::{Applied, Context, Put, Reply, Step, Txn};
use super::version::{KeyEvent, Version, bytes_of};
use super::{Alarm, Import, Keyspace};
use crate::cells::embargoes::Embargoes;
use crate::cells::mirrors::Mirrors;
use crate::names::principal::Principal;
use crate::planted::{self, Bug};
use crate::rules::Rules;

/// How many versions one [`Operation::Upkeep`] or compaction sweeps, and how many leases the former ends.
const SWEPT_AT_ONCE: usize = 2_000;
pub(super) const EXPIRED_AT_ONCE: usize = 250;

/// Maximum number of alarms.
const MAX_ALARMS: usize = 64;

/// An import without a step for this long is abandoned.
const IMPORT_SILENCE_MS: u64 = 30_000;

/// A keyspace operation, which a replica sends for a client or for itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Call {
    /// Distinguishes a duplicate from a new call, and identifies the replica that wants the reply.
    pub origin: Origin,
    /// The token that the client presented.
    pub token: Option<Token>,
    /// What to do.
    pub operation: Operation,
}

/// Identifies a call and the replica that sent it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Origin {
    /// A random number that the replica has chosen when it started.
    pub sender: u64,
    /// The number of the call, from 1.
    pub number: u64,
    /// The replica no longer waits for calls up to this number. Any of them that have not been executed yet
    /// never will be.
    pub settled: u64,
}

/// Everything that changes the keyspace. The order of the variants is part of the durable format, as in all types that
/// a call contains (docs/formats.md).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Operation {
    /// A put or a deletion.
    Step(Step),
    /// A transaction.
    Txn(Txn),
    /// Discards the history before a revision.
    Compact(i64),
    /// Grants a lease.
    Grant {
        /// Its id, which is not 0.
        id: i64,
        /// Its time to live in seconds.
        ttl: i64,
    },
    /// Ends a lease, and deletes its keys.
    Revoke(i64),
    /// Resets a lease to its full time to live.
    Renew(i64),
    /// Changes users or roles.
    Auth(AuthChange),
    /// Raises an alarm, or disarms it.
    Alarm(Alarm, bool),
    /// A step of the import with this id.
    Import(u64, ImportStep),
    /// Sets the key that signs tokens, if Auth is enabled and has none. Only replicas send it.
    SetTokenKey([u8; 32]),
    /// Advances the time, sweeps compacted versions, and abandons an inactive import. Only replicas send it.
    Upkeep {
        /// Also revoke some of the expired leases.
        ends_leases: bool,
        /// First compact up to this revision, unless that was done. From cell version 5 on it may be the next
        /// revision, which is then created without changes. Nothing else frees what the newest revision has deleted.
        compacts_to: Option<i64>,
    },
}

/// The steps that fill an unused keyspace. If one is refused, the keyspace is empty again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum ImportStep {
    /// Closes the keyspace to everybody else.
    Begin,
    /// Adds the next records.
    Add(Vec<Record>),
    /// Opens the keyspace.
    Finish(Totals),
    /// Aborts the import.
    Abandon,
}

/// The results of applying calls that are local to this replica.
#[derive(Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Effects {
    /// The [`Origin::sender`] of this replica.
    pub sender: Option<u64>,
    /// The result of each of its calls, by number.
    pub replies: Vec<(u64, Result<Applied, Error>)>,
    /// All changes of keys, in their order.
    pub events: Vec<KeyEvent>,
}

/// What the rest of the state means for a call.
pub(crate) struct Surroundings<'a> {
    pub(crate) principal: &'a Principal,
    /// The token that proves the principal was revoked.
    pub(crate) is_revoked: bool,
    pub(crate) by_acls: ByAcls,
    pub(crate) sharing: Sharing<'a>,
    /// The phase of a move from etcd.
    pub(crate) moving: Option<Phase>,
    /// Under cell version 6: the call asks for a lock with a longer lease than that move has recorded.
    pub(crate) is_unrecorded: bool,
    /// Under the same: it asks for a lock that waits for a forgotten lease.
    pub(crate) is_withheld: bool,
    pub(crate) now_ms: u64,
    /// The revision of a keyspace that was not written to in this history.
    pub(crate) first_revision: i64,
    /// Maximum of [`Keyspace::bytes`].
    pub(crate) quota_bytes: u64,
    /// How many more keys the comparisons and deletions of this entry may cover.
    pub(crate) work_left: &'a mut usize,
}

/// What other cells have taken over of the keys, or may have.
pub(crate) struct Sharing<'a> {
    pub(crate) rules: Rules,
    pub(crate) mirrors: &'a Mirrors,
    pub(crate) is_fenced: bool,
    pub(crate) embargoes: &'a Embargoes,
}

/// Users and roles cannot be copied to etcd or from it, so they stay as they are.
fn is_allowed_in(phase: Phase, operation: &Operation) -> bool {
    match operation {
        Operation::Import(..) => phase == Phase::Copying,
        Operation::Auth(_) => phase == Phase::Alone,
        _ => phase.is_writable(),
    }
}

impl Operation {
    /// Its steps, in all branches.
    pub(crate) fn steps(&self) -> impl Iterator<Item = &Step> {
        let (step, txn) = match self {
            Operation::Step(step) => (Some(step), None),
            Operation::Txn(txn) => (None, Some(txn)),
            _ => (None, None),
        };
        step.into_iter().chain(txn.into_iter().flat_map(Txn::steps))
    }

    pub(crate) fn writes_keys(&self) -> bool {
        self.steps().any(|step| matches!(step, Step::Put(_) | Step::Delete(_)))
    }

    /// Whether it puts a key with a lease, as a contender for a lock does.
    pub(crate) fn attaches_lease(&self) -> bool {
        self.steps().any(|step| matches!(step, Step::Put(Put { lease: Some(1..), .. })))
    }

    /// Refuses a caller that lacks the permission.
    #[doc(hidden)]
    pub fn permit(&self, access: &Access<'_>) -> Result<(), Error> {
        match self {
            Operation::Step(step) => step.permit(access),
            Operation::Txn(txn) => txn.permit(access),
            Operation::Renew(id) | Operation::Revoke(id) => {
                access.permit_changing_leases().and_then(|()| access.permit_using_lease(*id))
            }
            Operation::Grant { .. } => access.permit_changing_leases(),
            Operation::Compact(_) | Operation::Auth(_) | Operation::Alarm(..) | Operation::Import(..) => {
                access.permit_administration()
            }
            Operation::SetTokenKey(_) | Operation::Upkeep { .. } => Ok(()),
        }
    }
}

impl Keyspace {
    /// Speeds up a few calls that are about to be applied, and changes nothing.
    pub(crate) fn prepare<'a>(&self, calls: impl Iterator<Item = &'a Call>) {
        self.store.prepare_writes(calls.filter_map(|call| match &call.operation {
            Operation::Step(Step::Put(put)) => Some(&put.key[..]),
            Operation::Txn(txn) => Some(&txn.0.first()?.compares.first()?.range.start[..]),
            _ => None,
        }));
    }

    /// The most that a put, a transaction or a grant can add to [`Keyspace::bytes`]; `None` for other operations.
    #[doc(hidden)]
    pub fn most_growth(&self, operation: &Operation) -> Option<u64> {
        let of_step = |step: &Step| match step {
            Step::Put(Put { key, value: Some(value), .. }) => bytes_of(key, value),
            Step::Put(Put { key, .. }) => self.store.get(key).map_or(0, |old| old.bytes()),
            _ => 0,
        };
        match operation {
            Operation::Step(step) => Some(of_step(step)),
            Operation::Txn(txn) => {
                let of_steps = |steps: &[Step]| steps.iter().map(of_step).sum::<u64>();
                Some(txn.0.iter().map(|it| of_steps(&it.then).max(of_steps(&it.otherwise))).sum())
            }
            Operation::Grant { .. } => Some(LEASE_BYTES),
            _ => None,
        }
    }

    /// Returns the time to live if the call is a renewal: 0 if the lease does not exist.
    pub(crate) fn apply(
        &mut self,
        call: Call,
        around: Surroundings<'_>,
        effects: &mut Effects,
    ) -> Option<i64> {
        let Call { origin: Origin { sender, number, settled }, token, mut operation } = call;
        if !self.senders.admit(sender, number, settled) && !planted::is(Bug::KeyspaceCallRepeated) {
            return None;
        }
        if let Operation::Upkeep { ends_leases, .. } = &mut operation {
            *ends_leases &= InCharge::during(around.moving).is_cell();
        }
        let is_renewal = matches!(operation, Operation::Renew(_));
        let is_full = self.alarms.iter().any(|alarm| !alarm.is_corruption);
        let mut context = Context {
            replies: effects.sender == Some(sender),
            room: if is_full { 0 } else { around.quota_bytes.saturating_sub(self.bytes()) },
            work_left: *around.work_left,
            ranges_read: 0,
            events: &mut effects.events,
        };
        self.store.begin();
        let permitted = self.permit(&operation, token.as_ref(), &around);
        if permitted.is_ok() && matches!(operation, Operation::Import(_, ImportStep::Begin)) {
            self.rewind_if_unused(around.first_revision);
        }
        if let Operation::Upkeep { compacts_to: Some(next), .. } = operation
            && next == self.store.revision + 1
            && around.sharing.rules.compacts_newest_revision()
            && !self.is_importing()
            && InCharge::during(around.moving).is_cell_alone()
        {
            self.store.revision = next;
        }
        if matches!(operation, Operation::Upkeep { ends_leases: true, .. })
            && !around.sharing.rules.stores_embargoes()
        {
            self.prolong_withheld_leases(around.sharing.embargoes, around.now_ms);
        }
        let result = permitted.and_then(|()| self.perform(operation, &around, &mut context));
        *around.work_left = context.work_left;
        let ttl = match &result {
            Ok(Applied { reply: Reply::Lease(ttl), .. }) if is_renewal => Some(*ttl),
            Err(Error::LeaseNotFound) if is_renewal => Some(0),
            _ => None,
        };
        if context.replies {
            effects.replies.push((number, result));
        }
        ttl
    }

    fn permit(
        &self,
        operation: &Operation,
        token: Option<&Token>,
        around: &Surroundings<'_>,
    ) -> Result<(), Error> {
        let caller = || Access::of(self, around.principal, token, around.by_acls);
        let shared = self.respect_other_cells(operation, &around.sharing);
        let is_corrupt = self.alarms.iter().any(|alarm| alarm.is_corruption);
        match operation {
            Operation::SetTokenKey(_) | Operation::Upkeep { .. } => Ok(()),
            _ if around.is_revoked => Err(Error::InvalidToken),
            _ if around.moving.is_some_and(|phase| !is_allowed_in(phase, operation)) => Err(Error::Importing),
            _ if around.is_unrecorded => Err(Error::Importing),
            _ if shared.is_err() => shared,
            _ if around.is_withheld => Err(Error::TooManyRequests),
            Operation::Import(..) => operation.permit(&caller()?),
            _ if self.is_importing() => Err(Error::Importing),
            Operation::Auth(_) | Operation::Alarm(..) | Operation::Renew(_) => operation.permit(&caller()?),
            _ if is_corrupt => Err(Error::Corrupt),
            _ => operation.permit(&caller()?),
        }
    }

    /// These errors are the nearest that etcd has. [`obstacle`](crate::internal::obstacle) tells the cause.
    pub(crate) fn respect_other_cells(
        &self,
        operation: &Operation,
        sharing: &Sharing<'_>,
    ) -> Result<(), Error> {
        match operation {
            _ if self.changes_mirror(operation, sharing) => Err(Error::PermissionDenied),
            _ if sharing.is_fenced && operation.writes_keys() => Err(Error::TooManyRequests),
            _ if self.embargo_on(operation, sharing.embargoes).is_some() => Err(Error::TooManyRequests),
            Operation::Renew(id) if self.has_disputed_keys(*id, sharing.embargoes) => {
                Err(Error::LeaseNotFound)
            }
            _ => Ok(()),
        }
    }

    fn changes_mirror(&self, operation: &Operation, sharing: &Sharing<'_>) -> bool {
        let mirrors = sharing.mirrors;
        // A key with a placeholder lease would never expire.
        let borrows_lease = |step: &Step| matches!(step, Step::Put(Put { lease: Some(id), .. }) if self.has_mirrored_keys(*id, mirrors));
        let changes = |step: &Step| {
            step.written_mirror(mirrors).is_some() || (sharing.rules.mirrors_leases() && borrows_lease(step))
        };
        match operation {
            _ if mirrors.is_empty() => false,
            Operation::Revoke(id) => self.has_mirrored_keys(*id, mirrors),
            Operation::Import(..) => prefixes(mirrors).next().is_some(),
            _ => operation.steps().any(changes),
        }
    }

    fn perform(
        &mut self,
        operation: Operation,
        around: &Surroundings<'_>,
        context: &mut Context<'_>,
    ) -> Result<Applied, Error> {
        let mut reply = Reply::Done;
        let now_ms = around.now_ms;
        match operation {
            Operation::Step(step) => {
                self.check(&step, context)?;
                self.check_quotas(std::iter::once(&step))?;
                return Ok(self.step(step, context));
            }
            Operation::Txn(txn) => return self.txn(txn, context),
            Operation::Compact(revision) => {
                self.store.compact(revision)?;
                self.store.sweep(SWEPT_AT_ONCE);
            }
            Operation::Grant { ttl, .. } if ttl > MAX_TTL => return Err(Error::TtlTooLarge),
            Operation::Grant { .. } if context.room < LEASE_BYTES => return Err(Error::NoSpace),
            Operation::Grant { id, ttl } => reply = Reply::Lease(self.leases.grant(id, ttl, now_ms)?),
            Operation::Revoke(id) => self.revoke(id, context.events)?,
            Operation::Renew(id) if planted::is(Bug::RenewalIgnored) => {
                reply = Reply::Lease(self.leases.get(id).ok_or(Error::LeaseNotFound)?.ttl);
            }
            Operation::Renew(id) => reply = Reply::Lease(self.leases.renew(id, now_ms)?),
            Operation::Auth(change) => {
                let mut changed = self.auth.clone();
                changed.change(change)?;
                if changed.bytes > self.auth.bytes.saturating_add(context.room) {
                    return Err(Error::NoSpace);
                }
                self.auth = changed;
            }
            Operation::Alarm(alarm, true) if self.alarms.len() < MAX_ALARMS => {
                self.alarms.insert(alarm);
            }
            Operation::Alarm(_, true) => return Err(Error::TooManyRequests),
            Operation::Alarm(alarm, false) => _ = self.alarms.remove(&alarm),
            Operation::Import(id, step) => self.import(id, step, now_ms, context.room)?,
            Operation::SetTokenKey(key) if self.auth.is_enabled => {
                self.auth.token_key.get_or_insert(key);
            }
            Operation::SetTokenKey(_) => {}
            Operation::Upkeep { ends_leases, compacts_to } => {
                self.upkeep(ends_leases, compacts_to, around, context.events);
            }
        }
        Ok(Applied { revision: self.store.revision, reply })
    }

    /// The keys of a lease share one revision.
    fn revoke(&mut self, id: i64, events: &mut Vec<KeyEvent>) -> Result<(), Error> {
        self.leases.remove(id)?;
        self.store.begin();
        let keys: Vec<_> = self.store.keys_of_lease(id).cloned().collect();
        events.extend(keys.into_iter().map(|key| self.store.delete(key)));
        Ok(())
    }

    fn upkeep(
        &mut self,
        ends_leases: bool,
        compacts_to: Option<i64>,
        around: &Surroundings<'_>,
        events: &mut Vec<KeyEvent>,
    ) {
        let now_ms = around.now_ms;
        let embargoes = around.sharing.embargoes;
        if let Some(import) = self.import {
            if now_ms.saturating_sub(import.last_step_ms) >= IMPORT_SILENCE_MS {
                self.clear();
            }
            return;
        }
        if let Some(revision) = compacts_to {
            // A client may have compacted further meanwhile.
            let _ = self.store.compact(revision);
        }
        self.store.sweep(SWEPT_AT_ONCE);
        let before = events.len();
        for _ in 0..EXPIRED_AT_ONCE {
            let over = self.leases.over_at(now_ms).find(|id| self.embargo_on_lease(*id, embargoes).is_none());
            let over = over.filter(|_| ends_leases);
            if over.is_none_or(|id| self.revoke(id, events).is_err()) || events.len() - before > SWEPT_AT_ONCE
            {
                break;
            }
        }
    }

    fn import(&mut self, id: u64, step: ImportStep, now_ms: u64, room: u64) -> Result<(), Error> {
        match (self.import, &step) {
            (Some(import), _) if import.id == id => {}
            (Some(_), ImportStep::Begin) => return Err(Error::Importing),
            (None, ImportStep::Begin) if self.store.revision == 1 && self.bytes() == 0 => {}
            (None, ImportStep::Begin) => return Err(Error::NotEmpty),
            _ => return Err(Error::ImportAbandoned),
        }
        self.import = Some(Import { id, last_step_ms: now_ms });
        let limit = self.bytes().saturating_add(room);
        let result = match step {
            ImportStep::Begin => Ok(()),
            ImportStep::Add(records) => records.into_iter().try_for_each(|record| {
                self.add_record(record, now_ms)?;
                if self.bytes() > limit { Err(Error::NoSpace) } else { Ok(()) }
            }),
            ImportStep::Finish(totals) => self.finish_import(totals).map(|()| {
                self.import = None;
                self.leases.renew_all(now_ms);
            }),
            ImportStep::Abandon => {
                self.clear();
                Ok(())
            }
        };
        result.inspect_err(|_| self.clear())
    }

    pub(crate) fn clear(&mut self) {
        *self = Keyspace {
            store: self.store.emptied(),
            senders: std::mem::take(&mut self.senders),
            ..Keyspace::default()
        };
    }

    /// Makes this the keyspace of a new cell, which continues at `revision`. Clients that remember an earlier one
    /// find it compacted, and read everything again. Those that remember a lease do not find it.
    pub(crate) fn begin_new_cell(
        &mut self,
        revision: Option<i64>,
        random: u64,
        now_ms: u64,
    ) -> Result<(), Error> {
        if self.is_importing() {
            self.clear();
        }
        self.auth.token_key = None;
        let mask = (random >> 1 | 1 << 62) as i64;
        let renamed = |lease: i64| if lease == 0 || lease == mask { lease } else { lease ^ mask };
        for (id, lease) in std::mem::take(&mut self.leases).iter() {
            self.leases.grant(renamed(id), lease.ttl, now_ms)?;
        }
        let Some(revision) = revision else { return Ok(()) };
        let emptied = self.store.emptied();
        let mut old = std::mem::replace(&mut self.store, emptied);
        old.compacted = revision;
        for version in old.versions() {
            self.store.restore(Version { lease: renamed(version.lease), ..(**version).clone() }.into())?;
        }
        self.store.restore_revisions(revision, revision)
    }

    /// Lets an import begin in a restored cell whose keyspace is still at the revision with which it began.
    fn rewind_if_unused(&mut self, first_revision: i64) {
        if first_revision > 1 && self.store.revision == first_revision && self.bytes() == 0 {
            self.store = self.store.emptied();
        }
    }
}
