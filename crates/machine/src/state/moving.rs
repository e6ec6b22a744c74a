//! The record of a live move from etcd, and what restarts and restores do to it (guarantees V-6, V-7). The steps are in
//! `command/moving`.

use std::sync::Arc;

use super::State;
use crate::keyspace::changes::oldest_kept;
use crate::keyspace::link::{InCharge, Link, Phase};
use crate::keyspace::move_cause::MoveCause;
use crate::keyspace::{Error, KeyRange, Operation, Sharing, Totals};
use crate::names::path::Path;
use crate::names::scope::Scope;

/// The link is this [internal](Path::is_internal) file.
const LINK: &str = "/ls/etcd";

/// Which side answers for the keyspace of this state.
pub fn in_charge(state: &State) -> InCharge {
    InCharge::during(state.move_phase())
}

impl State {
    /// The etcd from which the keyspace is being moved.
    #[doc(hidden)]
    pub fn etcd_link(&self) -> Option<&Arc<Link>> {
        self.etcd_link.as_ref()
    }

    /// The phase of that move.
    #[doc(hidden)]
    pub fn move_phase(&self) -> Option<Phase> {
        self.etcd_link().map(|link| link.phase)
    }

    /// Whether the move returns from a restart before which its standby had ended.
    #[doc(hidden)]
    pub fn returns_alone(&self) -> bool {
        self.was_alone
    }

    /// Whether an operation may take a lock that another cell could grant too.
    #[doc(hidden)]
    pub fn may_contend_with_other_cells(&self, operation: &Operation) -> bool {
        operation.attaches_lease() && self.has_holders()
    }

    /// Whether etcd's answer to a read could tell a waiter that it holds such a lock.
    #[doc(hidden)]
    pub fn has_contested_keys(&self, range: &KeyRange) -> bool {
        let overlaps = |prefix: &[u8]| range.start.starts_with(prefix) || range.contains(prefix);
        self.embargoes.iter().any(|embargo| matches!(&embargo.scope, Scope::Keys(prefix) if overlaps(prefix)))
    }

    /// Refuses to pass a call on to etcd, if the cell would refuse it because of another cell (guarantee M-4).
    #[doc(hidden)]
    pub fn permit_passing_on(&self, operation: &Operation) -> Result<(), Error> {
        let embargoes = &self.embargoes;
        let is_fenced = self.is_fenced();
        self.keyspace.respect_other_cells(
            operation,
            &Sharing { rules: self.rules, mirrors: &self.mirrors, is_fenced, embargoes },
        )
    }

    /// Yielding keys to another cell has made revisions that etcd neither has nor can repeat.
    pub(crate) fn part_from_etcd(&mut self) {
        if let Some(link) = self.etcd_link().filter(|link| link.difference.is_none()) {
            let difference =
                Some(MoveCause::YieldedKeys { is_copy: link.phase.is_at_etcd() }.in_version(self.version()));
            self.set_etcd_link(Some(Link { difference, ..Link::clone(link) }));
        }
    }

    /// The copy follows from the entry that completes it, so that it is never writable.
    pub(super) fn follow_if_imported(&mut self, totals: Totals) {
        let is_complete = !self.keyspace.is_importing() && self.keyspace.totals() == totals;
        if let Some(link) = self.etcd_link().filter(|link| link.phase == Phase::Copying && is_complete) {
            let link = Link::clone(link).entered(Phase::Following);
            self.set_etcd_link(Some(Link {
                auth_revision: totals.auth_revision,
                reached: totals.revision,
                ..link
            }));
        }
    }

    /// Stops serving after a restart of all replicas, until the leader has looked at etcd's fence. Without that:
    ///
    /// 1. The cell is in charge, and goes down. The operator gives it up with `bramah etcd unfence`, and clients return to etcd.
    /// 2. The cell starts again, and takes writes and grants locks beside etcd.
    pub(crate) fn doubt_fence_of_etcd(&mut self) {
        let Some(link) = self.etcd_link().map(|link| Link::clone(link)) else { return };
        let why = match link.phase {
            Phase::Leading | Phase::Draining => None,
            Phase::Alone => link.why.clone(),
            _ => return,
        };
        self.was_alone = link.phase == Phase::Alone;
        self.set_etcd_link(Some(Link { why, ..link.entered(Phase::Returning) }));
    }

    /// Closes the keyspace of a restored cell until an operator decides. After the restored moment, either side may have taken over.
    pub(crate) fn doubt_etcd_link(&mut self) {
        if let Some(link) =
            self.etcd_link().filter(|link| ![Phase::Discarded, Phase::Restored].contains(&link.phase))
        {
            let reached = self.keyspace.store().revision();
            self.set_etcd_link(Some(Link { reached, ..Link::clone(link).entered(Phase::Restored) }));
        }
    }

    pub(crate) fn remove_secret_of_move(&mut self) {
        if let Some(link) = self.etcd_link() {
            self.set_etcd_link(Some(Link { secret: None, ..Link::clone(link) }));
        }
    }

    pub(crate) fn set_etcd_link(&mut self, link: Option<Link>) {
        match &link {
            Some(link) => self.write_internal(
                Path::internal(LINK),
                postcard::to_stdvec(link).expect("a link can be encoded").into(),
            ),
            None => drop(self.tree.nodes.remove(&Path::internal(LINK))),
        }
        self.etcd_link = link.map(Arc::new);
        self.was_alone &= self.move_phase() == Some(Phase::Returning);
        self.hold_history();
    }

    /// Keeps compactions from freeing what the standby has yet to repeat, for as long as the history has room.
    pub(crate) fn hold_history(&mut self) {
        let has_standby = |link: &&Arc<Link>| {
            matches!(link.phase, Phase::Leading | Phase::Draining | Phase::Returning) && !self.was_alone
        };
        let store = &self.keyspace.store;
        self.keyspace.store.held_from =
            self.etcd_link().filter(has_standby).map(|link| link.reached).filter(|reached| {
                self.rules.holds_history_for_standby()
                    && *reached >= oldest_kept(store)
                    && store.history_bytes() <= super::room_for_history(self)
            });
    }

    /// For a state that was read from a snapshot.
    pub(crate) fn load_etcd_link(&mut self) -> Result<(), String> {
        let link =
            self.tree.contents(&Path::internal(LINK)).ok().map(|file| postcard::from_bytes(&file.contents));
        self.etcd_link =
            link.transpose().map_err(|_| "the record of the move from etcd is malformed")?.map(Arc::new);
        Ok(())
    }
}
