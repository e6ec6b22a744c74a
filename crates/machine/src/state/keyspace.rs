//! The keyspace as a part of the state: it shares the ACLs, the quota and the time of the cell.

use super::State;
use super::moving::in_charge;
use crate::keyspace::link::InCharge;
use crate::keyspace::{
    ACL, Access, ByAcls, Call, DEFAULT_QUOTA_BYTES, Effects, Error, ImportStep, Keyspace, Operation, Sharing,
    Surroundings, Token,
};
use crate::names::path::Path;
use crate::names::principal::{ADMINS, Principal, READERS};
use crate::names::scope::Scope;
use crate::results::notice::{Cause, Embargo, Notice};
use crate::results::outcome::Refusal;
use crate::results::reply::{Renewal, Reply};

/// What keeps a call of the keyspace from this cell. Its [`Error`] cannot say that, because it has only etcd's causes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "internal; a front end must handle each new variant")]
pub enum Obstacle {
    /// It writes to a mirror of the cell with this name.
    Mirror(String),
    /// The cell is [fenced](State::is_fenced).
    Fence,
    /// It asks for a lock that is withheld, or would pass one on.
    Embargo(Notice),
}

/// Why the state refuses an operation because of another cell or another history.
pub fn obstacle(state: &State, operation: &Operation) -> Option<Obstacle> {
    if let Some(mirror) = operation.steps().find_map(|step| step.written_mirror(&state.mirrors)) {
        return Some(Obstacle::Mirror(mirror.cell.clone()));
    }
    if state.is_fenced() && operation.writes_keys() {
        return Some(Obstacle::Fence);
    }
    let embargo =
        match (state.keyspace.embargo_on(operation, &state.embargoes), state.lease_wait_of(operation)) {
            (embargo, 0) => embargo?.clone(),
            (_, left_ms) => {
                let cause = if state.delays_all_locks() { Cause::Restore } else { Cause::Promotion };
                Embargo {
                    scope: Scope::Keys(bytes::Bytes::new()),
                    cause,
                    until_ms: state.time_ms.checked_add(left_ms),
                }
            }
        };
    Some(Obstacle::Embargo(state.notice(embargo)))
}

impl State {
    /// The keyspace, without a permission check. Front ends call [`State::keyspace_access`] first.
    pub fn keyspace(&self) -> &Keyspace {
        &self.keyspace
    }

    /// What a caller may do with the keyspace.
    ///
    /// # Errors
    /// If it may not use it at all.
    pub fn keyspace_access<'a>(
        &'a self,
        principal: &'a Principal,
        token: Option<&'a Token>,
    ) -> Result<Access<'a>, Error> {
        if self.keyspace.is_importing() || in_charge(self) == InCharge::Nobody {
            return Err(Error::Importing);
        }
        Access::of(&self.keyspace, principal, token, self.keyspace_by_acls(principal, token))
    }

    /// Refuses a caller that may not take a step of an import.
    ///
    /// # Errors
    /// As the step itself would.
    #[doc(hidden)]
    pub fn permit_import(&self, principal: &Principal, token: Option<&Token>) -> Result<(), Error> {
        Access::of(&self.keyspace, principal, token, self.keyspace_by_acls(principal, token))?
            .permit_administration()
    }

    /// Whether every caller may do everything with the keyspace.
    pub fn keyspace_is_open(&self) -> bool {
        let anybody = Principal::anonymous();
        !self.keyspace.auth().is_enabled()
            && self.keyspace_access(&anybody, None).is_ok_and(|it| it.is_unlimited())
    }

    /// Maximum of [`Keyspace::bytes`]: the part of the root's quota and of the capacity that the tree does not use.
    pub fn keyspace_quota(&self) -> u64 {
        let quotas = &self.tree.quotas;
        let of_root = (!quotas.table.is_empty()).then(|| quotas.table.get(&Path::root())?.0.bytes).flatten();
        let of_root = of_root.map(|bytes| bytes.saturating_sub(quotas.cell.bytes + quotas.consul_bytes));
        of_root.into_iter().chain(quotas.capacity_for_keyspace(0)).min().unwrap_or(DEFAULT_QUOTA_BYTES)
    }

    /// A view of everything else. While it is kept, it holds no memory that the keyspace has freed.
    #[doc(hidden)]
    pub fn without_keyspace(&self) -> State {
        State { keyspace: Keyspace::default(), consul: None, ..self.clone() }
    }

    /// Updates the quotas after a change of the keyspace.
    pub(crate) fn count_keyspace(&mut self) {
        self.tree.quotas.keyspace_bytes = self.keyspace.bytes();
        self.tree.quotas.keyspace_keys = self.keyspace.store().key_count();
        self.hold_history();
    }

    fn keyspace_by_acls(&self, principal: &Principal, token: Option<&Token>) -> ByAcls {
        let has_auth = self.keyspace.auth().is_enabled();
        let is_in = |acl| self.tree.acls.allows(principal, acl, self.rules);
        if !has_auth && (!self.uses_acls() || is_in(ACL)) {
            return ByAcls::Everything;
        }
        // Whoever has signed in is that user of etcd, and has only its roles, even if a principal has the same name.
        if !self.tree.acls.uses_groups() || (has_auth && token.is_some()) {
            return ByAcls::Nothing;
        }
        match () {
            () if is_in(ADMINS) => ByAcls::Everything,
            () if is_in(READERS) => ByAcls::Reading,
            () => ByAcls::Nothing,
        }
    }

    /// Except for a renewal, the reply says only that the call has arrived. Its result goes into the effects.
    pub(crate) fn call_keyspace(
        &mut self,
        call: Call,
        principal: &Principal,
        is_revoked: bool,
        effects: &mut Effects,
    ) -> Result<Reply, Refusal> {
        if !self.rules.has_keyspace() {
            return Err(Refusal::invalid("the cell has no keyspace before version 3; upgrade all replicas"));
        }
        // The room may have changed since the last call.
        self.hold_history();
        let lock_ttl = self.lock_ttl_of(&call.operation);
        let around = Surroundings {
            principal,
            is_revoked,
            by_acls: self.keyspace_by_acls(principal, call.token.as_ref()),
            sharing: Sharing {
                rules: self.rules,
                mirrors: &self.mirrors,
                is_fenced: self.is_fenced(),
                embargoes: &self.embargoes,
            },
            moving: self.move_phase(),
            is_unrecorded: self.unrecorded_lock_ttl(&call.operation).is_some(),
            is_withheld: self.lease_wait_of(&call.operation) > 0,
            now_ms: self.time_ms,
            first_revision: self.tree.first_generation as i64,
            quota_bytes: self.keyspace_quota(),
            work_left: &mut self.compares_left,
        };
        let imported = if let Operation::Import(_, ImportStep::Finish(totals)) = call.operation {
            Some(totals)
        } else {
            None
        };
        let before = self.keyspace.store().revision();
        let ttl = self.keyspace.apply(call, around, effects);
        if let Some(ttl) = lock_ttl.filter(|_| self.keyspace.store().revision() > before) {
            self.note_lock_ttl(ttl);
        }
        imported.into_iter().for_each(|totals| self.follow_if_imported(totals));
        self.count_keyspace();
        let revision = self.keyspace.store().revision();
        Ok(ttl.map_or(Reply::DONE, |ttl| Reply::LeaseRenewed(Renewal { ttl, revision })))
    }
}
