//! How cell version 6 withholds locks. Its log entries must keep their effect (guarantee G-10), and nothing else uses this.
//!
//! It stores no table of [embargoes](crate::cells::embargoes). The waits for other cells are derived from the records of holders, and
//! put into the table. The delays of a new history are enforced here, and are only shown as embargoes.

mod lease_waits;
mod subtree_delays;
mod rollbacks;

use crate::cells::embargoes::{Embargoes, RESTART_WAIT_MS};
use crate::names::scope::Scope;
use crate::results::notice::{Cause, Embargo};
use crate::rules::Rules;
use crate::state::State;

impl State {
    pub(crate) fn is_version_6(&self) -> bool {
        self.rules == Rules::of(6)
    }

    /// Builds the table again, after a change of a holder or a restart.
    pub(crate) fn derive_embargoes(&mut self) {
        if self.rules.stores_embargoes() {
            return;
        }
        let holders = Vec::from_iter(self.holders());
        let recent = self.recent_restart();
        // One partner is enough, so that a mount does not depend on all its cells.
        let is_witnessed =
            |mount: &Scope| holders.iter().any(|(_, it)| !it.is_awaited && it.mounted.contains(mount));
        let mut table = Embargoes::default();
        for (cell, holder) in &holders {
            let mounts = holder.mounted.iter().filter(|mount| !is_witnessed(mount));
            let mounts = mounts.filter_map(|mount| Some((mount, Some(recent?.until_ms))));
            let awaited =
                holder.shared.iter().map(|scope| (scope, None)).chain(mounts).filter(|_| holder.is_awaited);
            let cause = Cause::Restart(cell.clone());
            table.add(awaited.map(|(scope, until_ms)| Embargo {
                scope: scope.clone(),
                cause: cause.clone(),
                until_ms,
            }));
            table.add(holder.embargoes(cell));
        }
        table.add(
            self.rollback_delay()
                .into_iter()
                .flat_map(|end_ms| Embargo::everywhere(&Cause::Rollback, end_ms)),
        );
        self.embargoes = table;
    }

    /// The delays of a new history, which the table lacks.
    pub(crate) fn delays_of_version_6(&self) -> Vec<Embargo> {
        if !self.is_version_6() {
            return Vec::new();
        }
        self.subtree_embargoes().chain(self.key_embargoes(false)).collect()
    }

    /// When the next of them ends.
    pub(crate) fn next_end_in_version_6(&self) -> Option<u64> {
        self.subtree_embargoes().chain(self.key_embargoes(false)).filter_map(|it| it.until_ms).min()
    }

    /// For a restore, which is no log entry. The leader then raises the version, unless the operator holds it.
    pub(crate) fn delay_all_locks_in_version_6(&mut self, delay_ms: Option<u64>) {
        self.delay_locks_within(&crate::names::path::Path::root(), delay_ms);
        self.replace_key_delays(delay_ms);
    }

    /// The migration. Each wait gets the end that it would have had under the new rules, which frees a cell that is stuck.
    pub(crate) fn leave_version_6(&mut self) {
        let delays = Vec::from_iter(self.subtree_embargoes().chain(self.key_embargoes(true)));
        self.embargoes.lift(|it| matches!(it.cause, Cause::Restart(_)));
        self.embargoes.add(delays);
        self.forget_subtree_delays();
        self.forget_key_delays();
        self.forget_rollbacks();
        self.rules = Rules::of(7);
        if let Some(restart) = self.recent_restart() {
            self.withhold_for_holders(restart.began_ms().saturating_add(RESTART_WAIT_MS));
        }
        self.forget_unlisted_doubts();
        self.embargoes.pass_time(self.time_ms);
    }
}

#[doc(hidden)]
impl State {
    /// The cells for whose declarations some locks wait.
    pub fn awaited_holders(&self) -> Vec<String> {
        let awaited = self.embargoes.iter().filter(|it| !it.refuses()).filter_map(|it| it.cause.cell());
        std::collections::BTreeSet::from_iter(awaited).into_iter().map(str::to_owned).collect()
    }

    /// Whether some locks wait for another cell, or are refused because of one.
    pub fn has_contested_locks(&self) -> bool {
        self.embargoes.iter().any(|it| it.refuses() || it.has_live_waiters())
    }
}
