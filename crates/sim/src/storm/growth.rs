//! A cell that grows from one replica, and learners that return with an empty folder and `--join`.
//!
//! The log of such a cell begins with entries in which the founder is the only voter. A replica that acts on a part of that log
//! splits the cell.

use bramah_cell::Change;
use rand::RngExt;

use super::{LONGEST_CHANGE_MS, Replica, StartMode, Storm};

pub(crate) const GROWN_CELL: &str = "grown cell";

/// For how long the founder is alone, in milliseconds. The log of that time takes several messages.
const ALONE_MS: (u64, u64) = (2_000, 6_000);
/// How long an emptied replica may take to get its first entries, in milliseconds. Other faults may keep them away.
const FIRST_ENTRIES_MS: u64 = 5_000;
/// For how long its links are broken then, in milliseconds. Most of these times outlast an election.
const BROKEN_MS: (u64, u64) = (200, 6_000);

impl Storm {
    fn grows(&self) -> bool {
        self.cells.len() == 1 && self.plan.faults.iter().any(|fault| fault == GROWN_CELL)
    }

    /// In a cell that is to grow, all replicas but the first wait to be added.
    pub(super) fn begin_with_one_founder(&mut self) {
        if self.grows() {
            self.replicas.iter_mut().skip(1).for_each(|replica| replica.joins = true);
        }
    }

    /// Gives the cell one voter more than planned, and then has the founder return as a learner.
    pub(super) fn grow(&mut self) {
        if !self.grows() {
            return;
        }
        // With the timeouts for distant replicas, founding takes longer than the start-up.
        if !self.wait_until(LONGEST_CHANGE_MS, |storm| storm.leader().is_some()) {
            return self.watch.report("the founder of a cell without faults did not lead".to_owned());
        }
        let alone = self.random.random_range(ALONE_MS.0..=ALONE_MS.1);
        self.run_for(alone);
        self.new_replica();
        for (id, member) in Vec::from_iter(self.replicas.iter().skip(1).map(Replica::member)) {
            self.change_and_wait(vec![Change::Add { id, member }, Change::Promote { ids: [id].into() }]);
        }
        self.change_and_wait(vec![Change::Demote { ids: [1].into() }]);
        let expected = Vec::from_iter(2..=self.plan.replicas + 1);
        if self.voters() != expected {
            self.watch.report(format!("a cell without faults has grown to the voters {:?}", self.voters()));
        }
        self.rejoin(0);
    }

    fn change_and_wait(&mut self, changes: Vec<Change>) {
        self.change_members(changes);
        while self.changes_members() {
            self.run_for(20);
        }
    }

    /// A learner, for which a voter is demoted if at least three remain.
    pub fn learner_to_empty(&mut self) -> Option<usize> {
        if self.changes_members() || self.running_members().is_empty() {
            return None;
        }
        let stays = |id: &u64| !self.leaving.contains(id);
        let learners = self.newest_members().into_iter().filter(|(_, votes)| !votes).map(|(id, _)| id);
        if let Some(learner) = learners.into_iter().find(stays) {
            return Some(learner as usize - 1);
        }
        let voters = Vec::from_iter(self.voters().into_iter().filter(stays));
        if voters.len() <= 3 {
            return None;
        }
        let voter = voters[self.random.random_range(0..voters.len())];
        self.change_and_wait(vec![Change::Demote { ids: [voter].into() }]);
        Some(voter as usize - 1)
    }

    /// Empties the folder of a learner, starts it with `--join`, and breaks its links while it catches up. It may crash
    /// meanwhile, and may be promoted afterwards. Returns `false` if it is not the time for that.
    pub fn rejoin(&mut self, learner: usize) -> bool {
        let id = self.replicas[learner].number;
        let is_voter = |cell: bramah_cell::Cell| cell.status().voter_sets.iter().any(|set| set.contains(&id));
        // The followers learn of a demotion a moment after its end.
        self.run_for(500);
        if !self.may_damage(learner) || self.replicas.iter().filter_map(Replica::cell).any(is_voter) {
            return false;
        }
        self.kill(learner);
        self.lose_data(learner, StartMode::Join);
        let has_entries =
            |storm: &Storm| storm.replicas[learner].cell().is_some_and(|it| it.status().last_log_index > 0);
        let limit = self.now_ms() + FIRST_ENTRIES_MS;
        while !has_entries(self) && self.now_ms() < limit {
            self.run_for(1);
        }

        let broken = self.random.random_range(BROKEN_MS.0..=BROKEN_MS.1);
        // Applications still reach it, and would notice a second cell.
        let links = self.links_to_replicas(self.replicas[learner].host, true);
        self.block(GROWN_CELL, links, broken);
        if self.random.random_ratio(1, 3) {
            let crashes_after = self.random.random_range(0..broken);
            self.later(crashes_after, move |storm| {
                storm.cut_power(learner);
                storm.restart_later(learner, 100);
            });
        }
        self.run_for(broken);
        if self.random.random_bool(0.5) {
            self.promote_once_caught_up(learner);
        }
        true
    }

    fn promote_once_caught_up(&mut self, learner: usize) {
        let limit = self.now_ms() + LONGEST_CHANGE_MS;
        while self.replicas[learner].lost_at.is_some() && self.now_ms() < limit {
            self.run_for(100);
        }
        if self.replicas[learner].lost_at.is_none() && !self.running_members().is_empty() {
            self.change_members(vec![Change::Promote { ids: [self.replicas[learner].number].into() }]);
        }
    }
}
