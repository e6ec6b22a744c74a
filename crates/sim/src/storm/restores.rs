//! Restores the cell to random moments from its backups and its archive, and compares each state with the one that a
//! replica had then (guarantee B-8).

use std::sync::Arc;
use std::time::Duration;

use bramah_cell::backup::Until;
use bramah_machine::State;
use bramah_server::{BackupSchedule, BackupTarget, StoredHistory};
use futures_util::FutureExt;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::backup_store::MemoryStore;
use super::plan::Plan;
use super::{Replica, Storm};

/// The name under which a checked restore is counted.
pub(crate) const RESTORE: &str = "restore from the archive";

/// One seed in this many has an archive. In the others, nothing delays the purging of the log.
const ONE_SEED_IN: u64 = 4;

const BACKUP_EVERY: Duration = Duration::from_secs(15);
const BACKUPS_KEPT: usize = 4;

/// One sample of the state in this many is restored later.
const ONE_SAMPLE_IN: u32 = 50;

/// A moment is restored once it is this old, in milliseconds, and so before its backup is removed.
const RESTORE_AFTER_MS: u64 = 15_000;

/// A healthy cell archives an entry within this time, in milliseconds.
const ARCHIVE_LIMIT_MS: u64 = 10_000;

/// The state of a replica after a log entry.
struct Moment {
    at_ms: u64,
    index: u64,
    digest: u64,
}

pub(super) struct Restores {
    store: MemoryStore,
    /// Its own, so that the faults of a seed do not depend on it.
    random: StdRng,
    moments: Vec<Moment>,
}

impl Restores {
    pub(super) fn of(plan: &Plan) -> Option<Self> {
        let has_archive = plan.seed % ONE_SEED_IN == ONE_SEED_IN - 1 && plan.leader_crashes == 0;
        has_archive.then(|| Self {
            store: MemoryStore::new(plan.seed),
            random: StdRng::seed_from_u64(!plan.seed),
            moments: Vec::new(),
        })
    }

    pub(super) fn schedule(&self) -> BackupSchedule {
        BackupSchedule::new(BackupTarget::other(Arc::new(self.store.clone())), BACKUP_EVERY, BACKUPS_KEPT)
    }

    pub(super) fn sample(&mut self, at_ms: u64, index: u64, state: &State) {
        if self.random.random_ratio(1, ONE_SAMPLE_IN) && state.history().id != 0 {
            self.moments.push(Moment { at_ms, index, digest: state.digest_without_secrets() });
        }
    }

    fn history(&self) -> Option<StoredHistory> {
        let target = BackupTarget::other(Arc::new(self.store.copy()));
        let histories = at_once(target.histories()).expect("the copy does not fail");
        histories.into_iter().find(StoredHistory::has_archive)
    }
}

/// Nothing waits in a store without faults.
fn at_once<T>(work: impl Future<Output = T>) -> T {
    work.now_or_never().expect("it does not wait")
}

impl Storm {
    /// Restores the moments that are old enough. During faults the archive may lack one, but must never give another
    /// state.
    pub(super) fn restore_old_moments(&mut self) {
        let now_ms = self.now_ms();
        let Some(restores) = &mut self.restores else { return };
        let due: Vec<_> =
            restores.moments.extract_if(.., |it| it.at_ms + RESTORE_AFTER_MS <= now_ms).collect();
        let Some(history) = (!due.is_empty()).then(|| restores.history()).flatten() else { return };
        let spans = history.spans();
        for moment in due {
            if spans.iter().any(|span| (span.first_entry..=span.last_entry).contains(&moment.index)) {
                self.check_restore(&history, &moment);
            }
        }
    }

    fn check_restore(&mut self, history: &StoredHistory, &Moment { index, digest, .. }: &Moment) {
        match at_once(history.rebuild(Until::Entry(index))) {
            Ok(rebuilt) if rebuilt.backup.state().digest_without_secrets() == digest => self.fired(RESTORE),
            Ok(rebuilt) => {
                self.watch
                    .report(format!("entry {index} was restored from {} with another state", rebuilt.base));
            }
            Err(error) => self.watch.report(format!("entry {index} cannot be restored: {error}")),
        }
    }

    /// In a healthy cell, the present state can soon be restored, and each backup leads to the next.
    pub(super) fn check_archive(&mut self) {
        let Some(restores) = &self.restores else { return };
        restores.store.heal();
        // A backup that has just failed is tried again within its interval.
        self.run_for(BACKUP_EVERY.as_millis() as u64 + 1_000);
        let cells = self.members().filter_map(Replica::cell);
        let Some(backup) = cells.map(|cell| cell.backup()).max_by_key(|backup| backup.header().index) else {
            return;
        };
        if backup.header().history == 0 {
            return;
        }
        let moment = Moment {
            at_ms: 0,
            index: backup.header().index,
            digest: backup.state().digest_without_secrets(),
        };
        self.run_for(ARCHIVE_LIMIT_MS);
        let Some(history) = self.restores.as_ref().and_then(Restores::history) else {
            return self.watch.report("a healthy cell has made no backup".to_owned());
        };
        self.check_restore(&history, &moment);
        // A full disk, or a snapshot in place of the log, may leave a gap.
        let problems = at_once(history.verify(0)).problems.into_iter();
        problems
            .filter(|problem| !problem.contains("the archive lacks"))
            .for_each(|problem| self.watch.report(problem));
    }
}
