//! Selects the faults of a storm: by name, by seed, or for a planted bug.

use std::time::Duration;

use bramah_machine::planted::Bug;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{
    Fault, all, brief, disasters, lasting, of_caches, of_cell, of_consul, of_move, of_several_cells, regions,
};
use crate::storm::{
    CONSUL_CLIENTS, DEAD_CELL, GROWN_CELL, LIVE_MOVE, Plan, RANDOM_PRIORITIES, Report, Storm, UnknownFault,
};

impl Plan {
    /// Selects the faults: names separated by commas, `all` (the brief ones), `caches`, `cells`, `regions`, `move`,
    /// `disasters`, `lasting`, `consul` (its clients, with the seed's own brief faults or disasters) or `none`.
    ///
    /// # Errors
    /// If a name is unknown.
    pub fn choose_faults(&mut self, names: &str) -> Result<(), UnknownFault> {
        let known = names_of(&all());
        self.faults = match names {
            "none" => Vec::new(),
            "all" => names_of(&brief()),
            "lasting" => names_of(&lasting::all()),
            "cells" => names_of(&of_several_cells()),
            "regions" => of_regions(),
            "move" => names_of(&of_move()),
            "disasters" => names_of(&disasters::all()),
            "caches" => names_of(&of_caches()),
            "consul" => {
                let fitting = [names_of(&brief()), names_of(&disasters::all())].concat();
                let kept = self.faults.iter().filter(|name| fitting.contains(name)).cloned();
                kept.chain(names_of(&of_consul())).collect()
            }
            _ => {
                let chosen: Vec<String> = names.split(',').map(|name| name.trim().to_owned()).collect();
                match chosen.iter().find(|name| !known.contains(name)) {
                    Some(name) => return Err(UnknownFault { name: name.clone(), known: known.join(", ") }),
                    None => chosen,
                }
            }
        };
        Ok(())
    }

    /// Selects the fault that reveals a planted bug, where a random selection seldom would.
    pub fn show(&mut self, bug: Bug) {
        let faults: &[&str] = match bug {
            Bug::MinorityWritesVote => {
                (self.replicas, self.far_apart) = (5, false);
                &["false alarms"]
            }
            Bug::SlowRenewalFails => &["slow renewals"],
            Bug::DoubtRestartsLeases => &["short outages"],
            Bug::ElectionRestartsLeases | Bug::RecordedEndStays => {
                self.far_apart = false;
                &["frequent elections"]
            }
            Bug::RevocationEndsAtOnce | Bug::LossUnconfirmed => &["ended session"],
            Bug::EarlierFolderVotes => &["earlier folder"],
            Bug::PartialLogVotes => &[GROWN_CELL],
            Bug::RepairCutsLog => &["damage everywhere"],
            Bug::RestoredLocksFree => &["restored cell"],
            Bug::CellNameIgnored => &["foreign cell"],
            Bug::HistoryNotReported => &["refilled cell"],
            Bug::RollbackUnnoticed => &["rolled-back cell"],
            Bug::ChecksumIgnored => &["flipped bit", "power cut", "rolling restart"],
            Bug::LockDelayIgnored | Bug::EphemeralStays => &["applications die"],
            Bug::KeylessRepeated => &["reset connections"],
            Bug::DeletedShown => &["curious caller"],
            Bug::ConfirmationIgnored => &["silent session"],
            Bug::HeartbeatWaits => &["slow syncs"],
            Bug::OutcomesUnbounded => &["largest answers"],
            Bug::FailedSyncTrusted => &["failed arrival"],
            Bug::DamageUnnoticed => &["damaged snapshot"],
            Bug::EntriesBesideSnapshot => &["overtaken leader"],
            Bug::RuleTooEarly => &["rolling upgrade"],
            Bug::SlowLeaderStays => &["slow disk"],
            Bug::StarvedWatchLosesEvents => &["stalled watcher"],
            Bug::RevisionFalls => &["compacted deletion"],
            Bug::KeyspaceCallRepeated => &["reset connections", "slow syncs", "delay"],
            Bug::InvalidationNotAwaited => &["lost acknowledgements"],
            Bug::CachedDuringWrite => &["silent cache", "slow syncs", "slow disk"],
            Bug::CachesForgotten => &["interrupted invalidation"],
            Bug::CacheLeaseCutShort => &["cache drift"],
            Bug::SleepNotCounted => &["suspended cache"],
            Bug::LateAnswerIgnored => {
                // Of three replicas, a leader with one follower has a majority.
                self.replicas = 5;
                &["lasting partial partition", "slow links"]
            }
            Bug::VoteWaitsForLookup => &["slow look-ups"],
            Bug::StrangerKept => &["swapped addresses"],
            Bug::LossyLeaderStays => &["lossy links"],
            Bug::MinorityConfirmsRead => {
                self.replicas = 5;
                &["partition"]
            }
            Bug::MirrorStepTorn | Bug::ForeignPathAccepted | Bug::DeadCellBlocks | Bug::SwitchEndsEarly => {
                &[DEAD_CELL, "crash", "partition"]
            }
            Bug::PromotionKeepsNumbers | Bug::PromotionGrantsLocks => &["planned switch", "lost region"],
            Bug::RestoreResumesMirrors | Bug::RestoreUnfenced => &["restored standby"],
            Bug::RestartWaitsLong => &["restarted source"],
            Bug::TakeOverKeepsInstances => &["planned switch", "lost region"],
            Bug::SwitchUnfenced | Bug::AbandonedCellServes => &[LIVE_MOVE, "crash"],
            Bug::ConsulLockStolen | Bug::ConsulIndexFalls | Bug::ConsulWaiterSleeps => {
                &[CONSUL_CLIENTS, "delay", "loss"]
            }
            Bug::ConsulCallRepeated => &[CONSUL_CLIENTS, "reset connections"],
            _ => return,
        };
        self.faults = faults.iter().map(|name| (*name).to_owned()).collect();
    }

    /// Derives the options from a seed.
    pub fn of_seed(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed ^ 0x706c_616e);
        let mut names = names_of(&of_cell());
        // They are not drawn at random, so that the seeds which once failed keep their faults.
        let grown_cell = names.pop();
        let earlier_folder = names.pop();
        let moving_traffic = names.pop();
        let ended_session = names.pop();
        let returning_leader = names.pop().filter(|_| seed % 8 == 5);
        // Some storms have a few frequent faults, others all of them.
        let some = if random.random_ratio(1, 3) { names.len() } else { random.random_range(2..7) };
        let mut chosen = names;
        while chosen.len() > some {
            chosen.swap_remove(random.random_range(0..chosen.len()));
        }
        chosen.extend(returning_leader);
        if seed % 4 == 2 {
            chosen.extend(names_of(&of_caches()));
        }
        let replicas = if random.random_ratio(1, 4) { 5 } else { 3 };
        let far_apart = random.random_ratio(1, 5);
        if seed % 6 == 4 {
            let mut names = names_of(&lasting::drawn());
            for _ in 0..2 {
                chosen.push(names.swap_remove(random.random_range(0..names.len())));
            }
        }
        // None of the seeds that failed before these faults existed has one of these remainders.
        match seed % 48 {
            29 | 40 => chosen.push(RANDOM_PRIORITIES.to_owned()),
            21 | 25 | 33 | 37 => chosen = names_of(&of_several_cells()),
            15 | 39 => chosen.push("false alarms".to_owned()),
            9 => chosen.push("short outages".to_owned()),
            27 => chosen.push("slow renewals".to_owned()),
            0 | 36 => chosen.push("frequent elections".to_owned()),
            38 | 42 | 44 => chosen.extend(ended_session),
            32 | 47 => chosen = names_of(&disasters::all()),
            13 | 19 => chosen = of_regions(),
            41 => chosen = names_of(&of_move()),
            45 => chosen.push("preferred leader".to_owned()),
            7 | 16 => chosen.extend(grown_cell),
            1 => chosen.extend(earlier_folder),
            6 | 18 => chosen.extend(moving_traffic.into_iter().chain(earlier_folder)),
            _ => {}
        }
        if matches!(seed % 48, 9 | 15 | 18 | 29 | 38 | 42 | 45 | 47) {
            chosen.push(CONSUL_CLIENTS.to_owned());
        }
        Self {
            seed,
            replicas,
            applications: 3,
            seconds: 30,
            think: Duration::from_millis(300),
            far_apart,
            host_names: !seed.is_multiple_of(5),
            faults: chosen,
            leader_crashes: 0,
        }
    }
}

impl Storm {
    /// Runs a storm from its beginning to its checks, with the faults that the plan names.
    pub fn run(plan: Plan) -> Report {
        let chosen = |mut faults: Vec<Box<dyn Fault>>| {
            faults.retain(|fault| plan.faults.iter().any(|name| name == fault.name()));
            faults
        };
        let [mut faults, cache_faults, lasting_faults, cell_faults, disasters] =
            [of_cell(), of_caches(), lasting::all(), of_several_cells(), disasters::all()].map(chosen);
        faults.extend(chosen(of_consul()));
        let [incidents, brief, move_faults] = [regions::all(), regions::brief(), of_move()].map(chosen);
        if plan.leader_crashes == 0 && plan.faults.iter().any(|name| name == LIVE_MOVE) {
            return Self::run_move(plan, &move_faults);
        }
        if plan.leader_crashes == 0 && !incidents.is_empty() {
            return Self::run_regions(plan, &incidents, brief);
        }
        if plan.leader_crashes == 0 && plan.faults.iter().any(|name| name == DEAD_CELL) {
            return Self::run_cells(plan, &cell_faults);
        }
        if plan.leader_crashes == 0 && !disasters.is_empty() {
            return Self::run_disasters(plan, &disasters);
        }
        Self::run_with(plan, &faults, &cache_faults, &lasting_faults)
    }
}

fn of_regions() -> Vec<String> {
    [names_of(&regions::all()), names_of(&regions::brief())].concat()
}

fn names_of(faults: &[Box<dyn Fault>]) -> Vec<String> {
    faults.iter().map(|fault| fault.name().to_owned()).collect()
}
