//! Damage on all replicas, a voter that is lost for good, and a folder that returns. These are trials in a healthy cell, because
//! other faults on top of them could destroy the last copy of an entry.

use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use bramah_cell::Change;
use bramah_cell::internal::make_spare;
use bramah_machine::internal::roster;
use rand::RngExt;
use rand::seq::SliceRandom;

use super::{Replica, StartMode, Storm, make};

/// How long a replica may take to give up, to finish a scrub, or to be replaced. Its patience does not include the time that it
/// spends on copying.
const LIMIT_MS: u64 = 180_000;

/// Bytes of a file of a replica.
type Place = (usize, PathBuf, Range<u64>);

impl Storm {
    /// Damages an entry on each member. If it is the same one everywhere, they must stop, unless they are still running.
    pub fn damage_everywhere(&mut self, fault: &'static str) {
        let Some(leader) = self.leader() else { return };
        let members: Vec<usize> = self.members().map(|member| member.number as usize - 1).collect();
        (0..self.random.random_range(0..3)).for_each(|_| self.write_much(leader));
        self.run_for(300);
        let is_same = self.random.random_ratio(1, 4);
        let runs = self.random.random_ratio(1, 4);
        let Some(places) = self.choose_places(&members, is_same).filter(|_| members.len() > 1) else {
            return;
        };
        let voters = self.voters().len();
        let revision = self.replicas[leader].cell().map_or(0, |cell| cell.status().revision);
        if runs {
            self.garble(&places);
            let is_gone = |storm: &Storm, (replica, path, _): &Place| {
                storm.replicas[*replica].disk.synced_entries().values().all(|(other, _)| other != path)
            };
            self.expect("a scrub left damage in the log", |storm| places.iter().all(|it| is_gone(storm, it)));
        }
        members.iter().for_each(|replica| self.kill(*replica));
        if !runs {
            self.garble(&places);
        }
        // One replica loses more. It may then need a leader, which the others must be able to elect.
        let (worst, path, bytes) = &places[0];
        match self.random.random_range(0..4) {
            _ if runs || is_same || voters < 3 => {}
            0 => self.replicas[*worst].disk.lose_page(path, bytes.start),
            1 => self.replicas[*worst].disk.lose_end(path, bytes.start),
            _ => {}
        }
        if !runs && !is_same && self.random.random_bool(0.5) {
            self.replicas[places[0].0].disk.damage_snapshot(&mut self.random);
        }
        let stops: Vec<u32> = self.replicas.iter().map(|replica| replica.stops_for_damage).collect();
        members.iter().for_each(|replica| self.start_if_down(*replica));
        if is_same && !runs {
            let has_stopped = |storm: &Storm, at: &usize| storm.replicas[*at].stops_for_damage > stops[*at];
            self.expect("a replica went on without a lost entry", |it| {
                members.iter().all(|at| has_stopped(it, at))
            });
            members.iter().for_each(|replica| self.kill(*replica));
            self.garble(&places[..1]);
        } else {
            let pause = self.random.random_range(0..600);
            let victim = places[self.random.random_range(0..2)].0;
            self.run_for(pause);
            self.cut_power(victim);
        }
        members.iter().for_each(|replica| self.start_if_down(*replica));
        self.wait_for_recovery("after damage on all replicas");
        if self.members().filter_map(Replica::cell).any(|cell| cell.status().revision < revision) {
            self.watch.report(format!("the repair has lost changes up to revision {revision}"));
        }
        self.fired(fault);
    }

    /// A repair would hide a replica that damages its own files, or trusts what was never synced.
    pub(super) fn check_repairs(&mut self) {
        for replica in &self.replicas {
            let Some(repairs) = replica.cell().map(|cell| cell.repairs()).filter(|it| it.count > 0) else {
                continue;
            };
            self.fired.entry("repair from the others").or_insert(1);
            if !replica.disk.explains_repair() {
                self.watch
                    .report(format!("{replica:?} needed a repair without any damage: {}", repairs.last));
            }
        }
    }

    /// A part of a committed entry that no snapshot has, for each member in a random order.
    fn choose_places(&mut self, members: &[usize], is_same: bool) -> Option<Vec<Place>> {
        let statuses: Vec<_> =
            members.iter().map(|at| Some(self.replicas[*at].cell()?.status())).collect::<Option<_>>()?;
        let logs: Vec<_> = members.iter().map(|at| (*at, self.replicas[*at].disk.synced_entries())).collect();
        let first = statuses.iter().map(|status| status.snapshot_index + 1).max()?;
        let last = statuses.iter().map(|status| status.applied_index).min()?;
        let mut indexes: Vec<u64> =
            (first..=last).filter(|it| logs.iter().all(|(_, log)| log.contains_key(it))).collect();
        indexes.shuffle(&mut self.random);
        let mut places = Vec::new();
        for (number, (replica, log)) in logs.into_iter().enumerate() {
            let (path, record) = log[indexes.get(if is_same { 0 } else { number })?].clone();
            let from = if self.random.random_bool(0.5) {
                record.start
            } else {
                self.random.random_range(record.clone())
            };
            places.push((replica, path, from..self.random.random_range(from..record.end) + 1));
        }
        places.shuffle(&mut self.random);
        Some(places)
    }

    fn garble(&self, places: &[Place]) {
        places
            .iter()
            .for_each(|(replica, path, bytes)| self.replicas[*replica].disk.garble(path, bytes.clone()));
    }

    fn expect(&mut self, otherwise: &str, is_so: impl Fn(&Storm) -> bool) {
        let limit = self.now_ms() + LIMIT_MS;
        while !is_so(self) {
            if self.now_ms() >= limit {
                return self.watch.report(otherwise.to_owned());
            }
            self.run_for(250);
        }
    }

    /// A voter runs on an empty disk for a while. After a power cut it has its earlier folder again, and those that have missed the
    /// last writes boot with it.
    pub fn return_earlier_folder(&mut self, fault: &'static str) {
        let mut voters = self.leader_first();
        voters.shuffle(&mut self.random);
        let [victim, _, .., writer] = voters[..] else { return };
        if !self.has_newest_version() || !self.may_damage(victim) {
            return;
        }
        // The others must remain a majority, also of an even number of voters.
        let behind = &voters[1..voters.len().div_ceil(2)];
        let number = self.replicas[victim].number;
        let known = |storm: &Storm| {
            storm.members().map(|it| it.cell()?.read(roster).folders.get(&number).copied()).min()?
        };
        let applied = self.replicas[victim].cell().map(|cell| cell.status().applied_index);
        self.kill(victim);
        let volume = self.replicas[victim].disk.copy();
        volume.note_exchange();
        self.lose_data(victim, StartMode::Replace);
        self.expect("the new folder was not recorded", |storm| known(storm) > applied);
        self.wait_for_recovery("after a replica has booted without its volume");
        // A replica stores how far its log is committed only with later entries, or when it is idle.
        self.run_for(3_000);
        behind.iter().for_each(|replica| self.kill(*replica));
        let revision_at =
            |storm: &Storm, at: usize| storm.replicas[at].cell().map(|cell| cell.status().revision);
        self.expect("a majority has no leader", |storm| storm.leader().is_some());
        self.write_much(writer);
        self.run_for(3_000);
        let revision = revision_at(self, writer);
        voters.iter().for_each(|replica| self.cut_power(*replica));
        self.replicas[victim].disk = volume;
        behind.iter().chain([&victim]).for_each(|replica| self.start_if_down(*replica));
        let pause = self.random.random_range(0..10_000);
        self.run_for(pause);
        voters.iter().for_each(|replica| self.start_if_down(*replica));
        self.wait_for_recovery("after an earlier folder has returned");
        self.expect("an earlier folder has cost writes", |storm| {
            voters.iter().all(|at| revision_at(storm, *at) >= revision)
        });
        self.fired(fault);
    }

    /// Adds a spare and kills a voter. The leader may restart while it waits or replaces it.
    pub fn lose_voter(&mut self, fault: &'static str) {
        let voters = self.leader_first();
        let [leader, dead, _, ..] = voters[..] else { return };
        let has_room = self.members().count() < bramah_cell::MAX_MEMBERS && self.has_newest_version();
        let Some(cell) = self.replicas[leader].cell().filter(|_| has_room) else { return };
        let (id, member) = self.new_replica();
        let asked = cell.clone();
        self.engine.also(self.replicas[leader].host, async move {
            if make(&asked, vec![Change::Add { id, member }]).await {
                while make_spare(&asked, id, tokio::time::Instant::now() + Duration::from_secs(5))
                    .await
                    .is_err()
                {}
            }
        });
        self.expect("the spare was not added", |_| cell.read(bramah_machine::internal::spares).contains(&id));
        self.wait_for_recovery("with a spare");
        self.kill(dead);
        self.replicas[dead].retired = true;
        let shorten = |storm: &Storm| {
            storm
                .replicas
                .iter()
                .filter_map(Replica::cell)
                .for_each(|it| it.set_replace_after(Duration::from_secs(3)));
        };
        shorten(self);
        // The change takes only milliseconds, so half of the storms aim at it.
        let pause = self.random.random_range(2_500..6_000);
        let aims = self.random.random_bool(0.5);
        for _ in 0..pause {
            if aims && cell.members().iter().any(|(member, _, votes)| *member == id && *votes) {
                break;
            }
            self.run_for(1);
        }
        self.kill(leader);
        self.start_if_down(leader);
        self.expect("the spare did not replace a dead voter", |storm| {
            shorten(storm);
            storm.voters().contains(&id) && storm.members().all(|member| member.number as usize != dead + 1)
        });
        self.wait_for_recovery("after a spare has taken over");
        if self.voters().len() != voters.len() {
            self.watch.report(format!("a spare has changed the number of voters to {}", self.voters().len()));
        }
        self.fired(fault);
    }
}
