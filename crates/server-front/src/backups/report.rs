//! What the status of a replica says about its scheduled backups and the archive.

use std::sync::Arc;
use std::time::Duration;

use bramah_cell::backup::utc_text;
use bramah_cell::{Cell, WallClock};
use bramah_wire::v1::ScheduledBackups;
use parking_lot::Mutex;

/// What warnings about backups are about.
pub const TOPIC: &str = "backup";

/// The leader warns if the archive is further behind, in milliseconds.
const MAX_LAG_MS: u64 = 30_000;

/// The leader warns if a backup is overdue by more, in milliseconds.
const MAX_DELAY_MS: u64 = 3_600_000;

/// Shared by the schedule and the fronts. There is no report until backups are scheduled.
#[derive(Clone, Debug, Default)]
pub struct BackupReports(Arc<Mutex<Option<Report>>>);

#[derive(Clone, Debug)]
struct Report {
    clock: WallClock,
    started_ms: u64,
    every: Duration,
    /// How far back the settings ask a restore to reach.
    window: Duration,
    of_leader: LeaderReport,
}

/// What only the leader knows. An empty text means that there is nothing to say.
#[derive(Clone, Debug, Default)]
pub struct LeaderReport {
    pub newest: String,
    pub newest_ms: u64,
    pub failure: String,
    pub archive_failure: String,
    pub pruning_failure: String,
    /// The cell began empty beside the backups of an earlier one.
    pub lost_cell: String,
}

/// Clears the leader's part of the report when it is dropped.
pub struct LeaderPart<'a>(pub &'a BackupReports);

impl Drop for LeaderPart<'_> {
    fn drop(&mut self) {
        self.0.change(|report| *report = LeaderReport::default());
    }
}

impl BackupReports {
    pub fn begin(&self, every: Duration, window: Duration, clock: WallClock) {
        *self.0.lock() = Some(Report {
            started_ms: clock.now_ms(),
            clock,
            every,
            window,
            of_leader: LeaderReport::default(),
        });
    }

    pub fn change(&self, change: impl FnOnce(&mut LeaderReport)) {
        if let Some(report) = &mut *self.0.lock() {
            change(&mut report.of_leader);
        }
    }

    pub fn latest(&self, cell: &Cell) -> Option<ScheduledBackups> {
        self.0.lock().as_ref().map(|report| report.status(cell))
    }

    /// How far back a restore reaches, if backups have given way to the data and that is less than the settings ask for.
    pub fn short_reach(&self, cell: &Cell) -> Option<Duration> {
        self.0.lock().as_ref()?.short_reach(cell.backup_progress().dropped_until_ms)
    }

    pub fn retention_notice(&self, cell: &Cell) -> Option<String> {
        let report = self.0.lock().clone()?;
        let dropped_until_ms = cell.backup_progress().dropped_until_ms;
        Some(format!(
            "a restore reaches back only {}, to {}, but `backup.every` and `backup.keep` ask for {}. Older backups gave way \
             to the data on their disk: enlarge it, set `backup.to` to a bucket or another disk, or lower `backup.keep`",
            roughly(report.short_reach(dropped_until_ms)?),
            utc_text(dropped_until_ms),
            roughly(report.window)
        ))
    }

    pub fn warnings(&self, cell: &Cell) -> Vec<String> {
        let Some(report) = self.0.lock().clone() else { return Vec::new() };
        let ScheduledBackups { every_ms, age_ms, archive_lag_ms, .. } = report.status(cell);
        let LeaderReport { failure, archive_failure, pruning_failure, lost_cell, .. } = &report.of_leader;
        let leads = cell.leadership().borrow().here;
        let mut all = Vec::new();
        let without_ms = age_ms.unwrap_or_else(|| report.since_ms(report.started_ms));
        if !failure.is_empty() {
            all.push(format!("the last scheduled backup failed: {failure}"));
        } else if leads && without_ms > every_ms.saturating_add(MAX_DELAY_MS) {
            all.push(format!("no backup has been completed for {} minutes", without_ms / 60_000));
        }
        if let Some(lag_ms) = archive_lag_ms.filter(|lag_ms| leads && *lag_ms > MAX_LAG_MS) {
            let why = if archive_failure.is_empty() { "the backup store is slow" } else { archive_failure };
            all.push(format!("the log archive is {} s behind: {why}", lag_ms / 1_000));
        }
        all.extend(
            (!pruning_failure.is_empty())
                .then(|| format!("backups are made, but old ones stay: {pruning_failure}")),
        );
        all.extend((!lost_cell.is_empty()).then(|| lost_cell.clone()));
        let without = cell.voters_without_backups().into_iter();
        all.extend(without.map(|id| {
            format!("replica {id} lacks `backup.to`, so no backups are made while it is the leader")
        }));
        all
    }
}

/// A time in the largest unit of which it has at least two.
fn roughly(time: Duration) -> String {
    let seconds = time.as_secs();
    let units = [(86_400, "days"), (3_600, "hours"), (60, "minutes")];
    let (length, name) = units.into_iter().find(|(length, _)| seconds >= 2 * length).unwrap_or((1, "s"));
    format!("{} {name}", seconds / length)
}

impl Report {
    fn since_ms(&self, time_ms: u64) -> u64 {
        self.clock.now_ms().saturating_sub(time_ms)
    }

    fn short_reach(&self, dropped_until_ms: u64) -> Option<Duration> {
        let reach = Duration::from_millis(self.since_ms(dropped_until_ms));
        (dropped_until_ms > 0 && reach < self.window).then_some(reach)
    }

    fn status(&self, cell: &Cell) -> ScheduledBackups {
        let progress = cell.backup_progress();
        let known = |time_ms: u64| Some(time_ms).filter(|time_ms| *time_ms != 0);
        let has_archive = cell.read(|state| state.history().id != 0);
        let archived_ms = known(progress.archived_ms).unwrap_or(self.started_ms);
        ScheduledBackups {
            newest: self.of_leader.newest.clone(),
            newest_ms: self.of_leader.newest_ms,
            failure: self.of_leader.failure.clone(),
            every_ms: self.every.as_millis() as u64,
            age_ms: known(progress.newest_backup_ms).map(|time_ms| self.since_ms(time_ms)),
            archive_lag_ms: has_archive.then(|| self.since_ms(archived_ms)),
        }
    }
}
