//! Keeps a source from granting locks that a holder of its data may grant too (guarantee M-4).
//!
//! While all replicas were down, a mirror may have been promoted. So its locks briefly wait for the next declaration. After a
//! fail-over they are refused, but the data stays writable, because failing back begins with deleting it.

use super::holdings::{Holder, Holding, Tenure};
use super::item::range_of;
use crate::names::principal::Principal;
use crate::names::scope::Scope;
use crate::results::notice::{Cause, Embargo};
use crate::state::State;
use crate::tree::event::Event;

/// A cell that mirrors data of this one.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Follower {
    /// Its name.
    pub cell: String,
    /// What it mirrored when it was last heard.
    pub scopes: Vec<Scope>,
    /// Whether it is in the list of cells. Only then does a restarted cell wait for it.
    pub is_listed: bool,
    /// Whether it has been silent since all replicas restarted.
    pub is_unheard: bool,
}

/// The cells that mirror data of this one.
pub fn followers(state: &State) -> impl Iterator<Item = Follower> {
    state.holders().filter_map(|(cell, Holder { shared: mut scopes, is_awaited, .. })| {
        // A cell also declares what was switched to it.
        scopes.retain(|scope| !state.mirrors().any(|it| it.cell == cell && it.target.contains(scope)));
        let is_listed = state.cell_map.cell(&cell).is_some();
        (!scopes.is_empty()).then_some(Follower { cell, scopes, is_listed, is_unheard: is_awaited })
    })
}

/// Whether a principal may learn that a scope is mirrored, or that its locks are withheld.
pub fn may_know(state: &State, principal: &Principal, scope: &Scope) -> bool {
    state.may_read_scope(principal, scope) || state.administers(principal)
}

impl Holder {
    /// Those of its fail-overs.
    pub(crate) fn embargoes(&self, cell: &str) -> impl Iterator<Item = Embargo> {
        let disputed = self.disputes.iter().filter_map(|(_, scope)| scope.clone());
        disputed.map(|scope| Embargo { scope, cause: Cause::FailOver(cell.to_owned()), until_ms: None })
    }
}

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

    /// For data that has been a mirror. A quick fail-back is over before the next declaration could notice that.
    pub(super) fn end_disputes(&mut self, target: &Scope) {
        for (cell, mut holder) in Vec::from_iter(self.holders().filter(|_| self.rules.mirrors_end_disputes()))
        {
            let ended = holder.disputes.iter_mut().filter_map(|(_, it)| it.take_if(|it| target.contains(it)));
            if ended.count() > 0 {
                self.record_holder(&cell, Some(&holder));
            }
        }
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

    /// For a restart of all replicas.
    pub(crate) fn await_holders(&mut self, until_ms: u64) {
        for (cell, holder) in self.holders().collect::<Vec<_>>() {
            self.record_holder(&cell, Some(&Holder { is_awaited: true, ..holder }));
        }
        self.withhold_for_holders(until_ms);
    }

    /// Withholds the locks in what listed cells mirror, until they are heard or until then.
    pub(crate) fn withhold_for_holders(&mut self, until_ms: u64) {
        self.embargoes.lift(|it| matches!(it.cause, Cause::Restart(_)));
        for Follower { cell, scopes, .. } in
            Vec::from_iter(followers(self).filter(|it| it.is_listed && it.is_unheard))
        {
            let embargo =
                |scope| Embargo { scope, cause: Cause::Restart(cell.clone()), until_ms: Some(until_ms) };
            self.embargoes.add(scopes.into_iter().map(embargo));
        }
    }

    /// Makes the embargoes that a cell causes agree with its new record.
    pub(super) fn update_embargoes(&mut self, cell: &str, holder: Option<&Holder>) {
        let is_awaited = holder.is_some_and(|it| it.is_awaited && !it.shared.is_empty());
        self.embargoes.lift(|it| it.cause.cell() == Some(cell) && (it.refuses() || !is_awaited));
        self.embargoes.add(holder.into_iter().flat_map(|it| it.embargoes(cell)));
        self.derive_embargoes();
    }

    /// Takes the record from a declaration. Only a restart can begin a wait, so that a reader cannot.
    pub(super) fn hear_holder(&mut self, cell: &str, holder: Option<Holder>) {
        let may_wait = self.is_restart_unsettled();
        let holder = holder.map(|it| Holder { is_awaited: it.is_awaited && may_wait, ..it });
        self.record_holder(cell, holder.as_ref());
    }

    /// Whether all replicas have just restarted, or a mirror's cell has not been heard since they did.
    pub(super) fn is_restart_unsettled(&self) -> bool {
        let counts =
            |cell: &str| !self.rules.awaits_only_listed_cells() || self.cell_map.cell(cell).is_some();
        self.recent_restart().is_some()
            || self.holders().any(|(cell, it)| it.is_awaited && !it.shared.is_empty() && counts(&cell))
    }

    /// Whether any cell has declared that it holds data of this one.
    pub fn has_holders(&self) -> bool {
        self.holders().next().is_some()
    }
}
