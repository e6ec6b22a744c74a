//! Keeps a source from granting locks that a holder of its data may grant too (guarantee M-4). `holders.rs` explains the terms.
//!
//! A source that has not been restored withholds locks for two reasons:
//!
//! - **A restart of all replicas.** Meanwhile a mirror may have been promoted. The locks in mirrored data therefore wait for the
//!   holder's next declaration, but only briefly, because an absent holder must not stop the source.
//! - **A fail-over,** which is a promotion while the source did not answer. It begins a *dispute*: the source refuses the locks
//!   until an operator has chosen a side. The data stays writable, because failing back begins with deleting it.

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
    /// The embargoes of this holder's open disputes. They have no end.
    pub(crate) fn embargoes(&self, cell: &str) -> impl Iterator<Item = Embargo> {
        let disputed = self.disputes.iter().filter_map(|(_, scope)| scope.clone());
        disputed.map(|scope| Embargo { scope, cause: Cause::FailOver(cell.to_owned()), until_ms: None })
    }
}

/// The disputes that follow from a declaration.
#[derive(Default)]
pub(super) struct Disputes {
    /// For the record of the holder: the digest of each holding, with its data while the dispute is open.
    pub(super) all: Vec<(u64, Option<Scope>)>,
    /// The data whose dispute begins now.
    pub(super) begun: Vec<Scope>,
    /// Whether some holding is [unproven](Dispute::Unproven).
    pub(super) is_unproven: bool,
}

/// How far the dispute about one holding has come.
enum Dispute {
    /// Both cells take the data for their own. This cell must end its locks there.
    Begins,
    /// This cell refuses the locks in this data.
    GoesOn(Scope),
    /// The data has become a mirror here, or an operator has overruled the holder.
    Settled,
    /// The holder lacks the right to be believed. This cell only warns, and examines the next declaration again.
    Unproven,
    /// The holder lacks that right, but this cell has none of the data, so there is nothing to warn of.
    Irrelevant,
}

#[doc(hidden)]
impl State {
    pub(super) fn disputes(
        &self,
        principal: &Principal,
        holdings: &[Holding],
        record: Option<&Holder>,
    ) -> Disputes {
        let mut disputes = Disputes::default();
        for holding in holdings.iter().filter(|holding| self.may_be_disputed(holding, record)) {
            let refused = match self.dispute_about(holding, principal, record) {
                Dispute::Begins => {
                    disputes.begun.push(holding.source.clone());
                    Some(holding.source.clone())
                }
                Dispute::GoesOn(scope) => Some(scope),
                Dispute::Settled => None,
                Dispute::Unproven => {
                    disputes.is_unproven = true;
                    continue;
                }
                Dispute::Irrelevant => continue,
            };
            disputes.all.push((holding.digest(), refused));
        }
        disputes
    }

    fn may_be_disputed(&self, holding: &Holding, record: Option<&Holder>) -> bool {
        // A fail-over from an earlier history is something that a restore has forgotten, which `holders.rs` handles.
        let is_fail_over =
            matches!(holding.tenure, Tenure::FailedOver(_)) && holding.history == self.history.id;
        // A fence stands in for forgotten keys that cannot become a mirror. But it lets clients renew their leases:
        //
        // 1. A restored cell that knows of no holder grants a lock of etcd in k/. A forgotten mount then raises its fence.
        // 2. The holder declares that it has taken over k/. Without a dispute, the client here would keep its lock for ever.
        let is_behind_fence = matches!(holding.source, Scope::Keys(_))
            && self.is_fenced()
            && self.has_forgotten(holding, record);
        is_fail_over || is_behind_fence
    }

    fn dispute_about(&self, holding: &Holding, principal: &Principal, record: Option<&Holder>) -> Dispute {
        if !self.overlooks(holding) {
            return Dispute::Settled;
        }
        let digest = holding.digest();
        match record.and_then(|record| record.disputes.iter().find(|(known, _)| *known == digest)) {
            Some((_, Some(scope))) => Dispute::GoesOn(scope.clone()),
            // A holding begins only one dispute. The holder declares it for ever, and would otherwise end the locks again a
            // second after the operator has overruled it.
            Some((_, None)) => Dispute::Settled,
            None if self.may_claim(principal, holding) => Dispute::Begins,
            None if self.has_any_of(&holding.source) => Dispute::Unproven,
            None => Dispute::Irrelevant,
        }
    }

    /// Settles the disputes about data that has been a mirror here. The next declaration would come too late for that:
    ///
    /// 1. This cell refuses the locks in /jobs. The operator makes /jobs a mirror of the holder, and switches it back.
    /// 2. All that happens between two declarations, so none finds the mirror. The locks would stay refused in the cell that
    ///    owns them now.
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

    /// The data that the holder could take over while this cell is down. Only what the principal may read counts, so that a
    /// stranger cannot make other locks wait after a restart.
    pub(super) fn shared_among(&self, principal: &Principal, holdings: &[Holding]) -> Vec<Scope> {
        let is_shared = |it: &&Holding| {
            matches!(it.tenure, Tenure::Mirrored | Tenure::Switched(_))
                && self.may_read_around(principal, &it.source)
        };
        holdings.iter().filter(is_shared).map(|it| it.source.clone()).collect()
    }

    /// Makes locks wait for the next declaration of each holder, after a restart of all replicas. Without that:
    ///
    /// 1. This cell is down. The holder promotes its mirror of /jobs, and later grants the lock /jobs/a.
    /// 2. This cell starts, and grants /jobs/a too, in the second before the holder's declaration arrives.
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
        // The embargoes of disputes are made anew from the record. That of a restart keeps its end while the holder is awaited.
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
