//! Keeps a source from granting locks that a holder of its data may grant too, or that it has granted and forgotten (guarantees M-4, M-5).
//!
//! A restart of all replicas may be a rollback to before a switch, or the return of a cell that was given up. So the locks wait for
//! the next declaration. After a fail-over they are refused, but the data stays writable, because failing back begins with deleting it.

use std::sync::Arc;

use super::holdings::{Holder, Holding, Tenure};
use super::item::range_of;
use crate::claims::Claims;
use crate::mirror_table::Scope;
use crate::{Event, Principal, State};

/// What the fail-overs in a declaration mean for this cell.
#[derive(Default)]
pub(super) struct Disputes {
    /// For the record of the holder.
    pub(super) all: Vec<(u64, Option<Scope>)>,
    /// The data that was not disputed before.
    pub(super) begun: Vec<Scope>,
    /// Some data is in both cells, but the holder may not claim it now.
    pub(super) is_unproven: bool,
}

#[doc(hidden)]
impl State {
    /// A fail-over begins one dispute at most. That ends for good when the data becomes a mirror, or an operator overrules it.
    pub(super) fn disputes(
        &self,
        principal: &Principal,
        holdings: &[Holding],
        before: Option<&Holder>,
    ) -> Disputes {
        let (mut disputes, known) = (Disputes::default(), before.map_or(&[][..], |holder| &holder.disputes));
        let is_fail_over =
            |it: &&Holding| matches!(it.tenure, Tenure::FailedOver(_)) && it.history == self.history.id;
        for holding in holdings.iter().filter(is_fail_over) {
            let (digest, is_in_both) = (holding.digest(), self.overlooks(holding));
            match known.iter().find(|(known, _)| *known == digest) {
                Some((_, scope)) => disputes.all.push((digest, scope.clone().filter(|_| is_in_both))),
                None if !is_in_both => disputes.all.push((digest, None)),
                None if self.may_claim(principal, holding) => {
                    disputes.all.push((digest, Some(holding.source.clone())));
                    disputes.begun.push(holding.source.clone());
                }
                None => disputes.is_unproven |= self.has_any_of(&holding.source),
            }
        }
        disputes
    }

    /// Takes the locks in disputed data from their holders and waiters. Leases end because they can no longer be renewed.
    pub(super) fn end_locks_in(&mut self, scope: &Scope, events: &mut Vec<Event>) {
        match scope {
            Scope::Tree(top) => self.evict_holders(top, events),
            Scope::Keys(prefix) => {
                self.keyspace.dismiss_waiters(&range_of(prefix));
                self.count_keyspace();
            }
        }
    }

    pub(super) fn shared_among(&self, principal: &Principal, holdings: &[Holding]) -> Vec<Scope> {
        let is_shared = |it: &&Holding| {
            matches!(it.tenure, Tenure::Mirrored | Tenure::Switched(_))
                && self.may_read_around(principal, &it.source)
        };
        holdings.iter().filter(is_shared).map(|it| it.source.clone()).collect()
    }

    pub(super) fn mounted_among(&self, principal: &Principal, holdings: &[Holding]) -> Vec<Scope> {
        let is_mounted = |it: &&Holding| {
            it.tenure == Tenure::Mounted && !self.overlooks(it) && self.may_read_around(principal, &it.source)
        };
        holdings.iter().filter(is_mounted).map(|it| it.source.clone()).collect()
    }

    /// For a restart of all replicas.
    pub(crate) fn await_holders(&mut self) {
        for (cell, holder) in self.holders().collect::<Vec<_>>() {
            self.record_holder(&cell, Some(&Holder { is_awaited: true, ..holder }));
        }
    }

    /// Takes the record from a declaration. Only a restart can begin a wait, so that a reader cannot.
    pub(super) fn hear_holder(&mut self, cell: &str, holder: Option<Holder>, proves_rollback: bool) {
        let may_wait = self.is_restart_unsettled();
        let holder = holder.map(|it| Holder { is_awaited: it.is_awaited && may_wait, ..it });
        self.record_holder(cell, holder.as_ref());
        if proves_rollback {
            self.note_rollback();
        }
    }

    /// Whether all replicas have just restarted, or a mirror's cell has not been heard since they did.
    pub(super) fn is_restart_unsettled(&self) -> bool {
        self.recent_restart().is_some() || !self.claims.mirrored.scopes.is_empty()
    }

    /// Whether a restart of all replicas makes any locks wait.
    pub fn has_holders(&self) -> bool {
        self.holders().next().is_some()
    }

    /// The cells for whose declarations some locks wait.
    pub fn awaited_holders(&self) -> Vec<String> {
        let awaited = self.claims.awaited(self.recent_restart()).map_or(&[][..], |it| &it.scopes);
        let is_awaited =
            |it: &Holder| it.is_awaited && it.shared.iter().chain(&it.mounted).any(|it| awaited.contains(it));
        self.holders().filter(|(_, holder)| is_awaited(holder)).map(|(cell, _)| cell).collect()
    }

    /// Whether some locks wait for another cell, or are refused because of one.
    pub fn has_contested_locks(&self) -> bool {
        !self.claims.disputed.is_empty() || self.claims.awaited(self.recent_restart()).is_some()
    }

    pub(crate) fn load_claims(&mut self) {
        let (mut claims, mut witnessed) = (Claims::default(), Vec::new());
        for (cell, Holder { shared, mounted, is_awaited, disputes, .. }) in self.holders() {
            claims.mirrored.scopes.extend(shared.into_iter().filter(|_| is_awaited));
            if is_awaited { &mut claims.shared.scopes } else { &mut witnessed }.extend(mounted);
            claims
                .disputed
                .extend(disputes.into_iter().filter_map(|(_, scope)| Some((cell.clone(), scope?))));
        }
        // One partner is enough, so that a mount does not depend on all its cells.
        claims.shared.scopes.retain(|mount| !witnessed.contains(mount));
        claims.shared.scopes.extend_from_slice(&claims.mirrored.scopes);
        self.claims = Arc::new(claims);
    }
}
