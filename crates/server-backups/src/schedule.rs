//! Makes backups at intervals, and removes what is no longer kept. Only the leader does, and it also runs the
//! [archive](crate::archive).

use std::convert::Infallible;
use std::io;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use bramah_cell::backup::{BackupHeader, utc_text};
use bramah_cell::internal::{Backoff, DUTY_LIMIT, VERSION_LIMIT, until_state, while_leading};
use bramah_cell::{Cell, WallClock};
use bramah_machine::{HISTORY_VERSION, State};
use bramah_server_front::backups::{BackupReports, LeaderPart};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, sleep, timeout};

use crate::archive::{Archiver, check_continued, until_continued};
use crate::merge::HOUR_MS;
use crate::name::{RESTORED_REVISION, StoredBackup, StoredSegment};
use crate::room::Room;
use crate::target::BackupTarget;

/// How long to wait after a failure. The pause doubles with each further one, up to [`LONGEST_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_secs(60);
const LONGEST_PAUSE: Duration = Duration::from_secs(3_600);
/// How often the leader checks that the newest backup and the archive after it are still there.
const LOOK_EVERY: Duration = Duration::from_secs(300);
/// How far the clocks of replicas may differ. A backup from further in the future comes from a wrong clock, and
/// does not delay the next one.
const CLOCK_DIFFERENCE_MS: u64 = 3_600_000;

/// When to make backups, where to put them, and how many to keep.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct BackupSchedule {
    /// Where the backups and the log archive are stored.
    pub target: BackupTarget,
    /// The interval between backups.
    pub every: Duration,
    /// How many backups of this cell to keep in the target. The newest one is always kept.
    pub keep: usize,
}

impl BackupSchedule {
    /// Creates a schedule.
    pub fn new(target: BackupTarget, every: Duration, keep: usize) -> Self {
        Self { target, every, keep }
    }

    /// How far back a restore should always reach.
    fn window(&self) -> Duration {
        self.every.saturating_mul(u32::try_from(self.keep.saturating_sub(1)).unwrap_or(u32::MAX))
    }
}

/// Makes backups and archives the log while this replica leads, and keeps them from filling its disk, until it stops.
pub fn follow(
    cell: Cell,
    schedule: BackupSchedule,
    reports: BackupReports,
    clock: WallClock,
) -> BoxFuture<'static, ()> {
    // At once, so that the replica keeps its log, and tells the others that it makes backups.
    cell.report_backups(|_| {});
    reports.begin(schedule.every, schedule.window(), clock.clone());
    Box::pin(async move {
        let cell = &cell;
        let schedule = &schedule;
        let reports = &reports;
        let room = &Room::new(cell, &schedule.target);
        // What this process has made stays known from one term to the next.
        let backups = Mutex::new(Backups {
            cell,
            schedule,
            room,
            reports,
            made: Vec::new(),
            extra_at: None,
            pruned_for: String::new(),
        });
        let leading =
            while_leading(cell.leadership(), |_| async { backups.lock().await.survive_panics(&clock).await });
        tokio::select! {
            biased;
            () = leading => {}
            never = room.give_way() => match never {},
        }
    })
}

/// Archives what a replica that stops has applied, whether it leads or not: the next leader may be stopping too.
pub fn flush(cell: Cell, schedule: BackupSchedule, clock: WallClock) -> BoxFuture<'static, ()> {
    Box::pin(archive_rest(cell, schedule, clock))
}

async fn archive_rest(cell: Cell, schedule: BackupSchedule, clock: WallClock) {
    let start = StoredBackup::of(cell.backup().header());
    let reports = &BackupReports::default();
    let resumed = &Notify::new();
    let progress = cell.backup_progress();
    if start.index.is_none_or(|index| index <= progress.archived_index) {
        return;
    }
    let flush = async {
        // A leader that has archived something has checked this already.
        if progress.archived_ms == 0 {
            check_continued(&cell, &schedule.target).await?;
        }
        let room = &Room::new(&cell, &schedule.target);
        Archiver { cell: &cell, target: &schedule.target, room, reports, clock: &clock, start, resumed }
            .flush()
            .await
    };
    if let Err(error) = flush.await {
        tracing::warn!(%error, "the last changes are not in the archive, so a restore would lack them");
    }
}

/// Runs for as long as it is polled.
async fn merge_old_segments(cell: &Cell, target: &BackupTarget, clock: &WallClock) -> Infallible {
    let mut merged_ms = 0;
    loop {
        sleep(LOOK_EVERY).await;
        // The newest segments stay as they are, because a new leader compares them with its log.
        let until_ms = (clock.now_ms() / HOUR_MS).saturating_sub(1) * HOUR_MS;
        if until_ms != merged_ms {
            let archive = StoredBackup::of(cell.backup().header()).archive();
            if let Err(error) = target.merge_segments(&archive, merged_ms..until_ms).await {
                tracing::warn!(%error, "cannot merge old segments of the archive, which makes restores slower");
            }
            merged_ms = until_ms;
        }
    }
}

struct Backups<'a> {
    cell: &'a Cell,
    schedule: &'a BackupSchedule,
    room: &'a Room<'a>,
    reports: &'a BackupReports,
    /// The backups without a history that this process has made. Nothing else shows that they are this cell's.
    made: Vec<String>,
    /// When this process last made a backup because of a gap in the archive.
    extra_at: Option<Instant>,
    /// The backup that was the newest when this process last removed older ones.
    pruned_for: String,
}

impl Backups<'_> {
    /// Runs for as long as it is polled. Dropping it abandons an unfinished backup, which never becomes visible.
    async fn survive_panics(&mut self, clock: &WallClock) {
        loop {
            let _report = LeaderPart(self.reports);
            let _ = AssertUnwindSafe(self.lead(clock)).catch_unwind().await;
            tracing::error!(again_in = ?FIRST_PAUSE, "the backup task has panicked");
            self.reports.change(|report| report.failure = "the backup task has panicked".to_owned());
            sleep(FIRST_PAUSE).await;
        }
    }

    async fn lead(&mut self, clock: &WallClock) -> Infallible {
        let Self { cell, schedule, room, reports, .. } = *self;
        if cell.tuning().newest_version >= HISTORY_VERSION {
            let _ = timeout(VERSION_LIMIT, until_state(cell, has_history)).await;
        }
        if cell.read(has_history) {
            until_continued(cell, &schedule.target, reports).await;
        }
        let resumed = Notify::new();
        let archive = async {
            until_state(cell, has_history).await;
            let start = StoredBackup::of(cell.backup().header());
            Archiver { cell, target: &schedule.target, room, reports, clock, start, resumed: &resumed }
                .run()
                .await
        };
        tokio::select! {
            biased;
            never = archive => never,
            never = merge_old_segments(cell, &schedule.target, clock) => never,
            never = self.make_on_schedule(&resumed) => never,
        }
    }

    async fn make_on_schedule(&mut self, archive_resumed: &Notify) -> Infallible {
        let mut backoff = Backoff::between(FIRST_PAUSE, LONGEST_PAUSE);
        loop {
            let had_history = self.cell.read(has_history);
            let wait = match self.make_if_due().await {
                Ok(wait) => {
                    self.reports.change(|report| report.failure.clear());
                    backoff.reset();
                    wait
                }
                Err(error) => {
                    let wait = backoff.fail().min(self.schedule.every);
                    tracing::error!(%error, again_in = ?wait, "a scheduled backup failed");
                    self.reports.change(|report| report.failure = error.to_string());
                    wait
                }
            };
            // An early backup that has just failed would be tried again each second.
            let may_be_early = !backoff.is_failing() || !self.room.wants_backup().await;
            tokio::select! {
                biased;
                () = archive_resumed.notified() => {}
                () = until_state(self.cell, has_history), if !had_history => {}
                () = self.room.until_backup_wanted(), if may_be_early => {}
                () = sleep(wait) => {}
            }
        }
    }

    /// Makes a backup if the newest one is old enough, if older files need to go, or if the archive does not continue it.
    /// Returns how long to wait until the next look.
    async fn make_if_due(&mut self) -> io::Result<Duration> {
        let BackupSchedule { target, every, .. } = self.schedule;
        let all = target.backups().await?;
        // This comes after the list, so that the replica has everything that a backup in the list contains.
        self.cell.read_barrier(Instant::now() + DUTY_LIMIT).await.map_err(io::Error::other)?;
        let header = self.cell.backup().header().clone();
        let now = StoredBackup::of(&header);
        let lost_cell = lost_cell(target, &all, &header).await;
        let look_again = if lost_cell.is_some() { FIRST_PAUSE } else { LOOK_EVERY };
        self.report_lost_cell(lost_cell.unwrap_or_default());
        let mut own: Vec<StoredBackup> =
            all.into_iter().filter(|backup| backup.shares_history_with(&now)).collect();

        let age = |made: &StoredBackup| Duration::from_millis(header.time_ms.saturating_sub(made.time_ms));
        let newest = own.iter().rfind(|made| made.time_ms <= header.time_ms + CLOCK_DIFFERENCE_MS);
        let (newest, wait) = match newest.filter(|made| age(made) < *every) {
            None => (self.make().await?, *every),
            Some(_) if self.room.wants_backup().await => (self.make().await?, *every),
            Some(made) => match self.gap_after(made).await? {
                Some(end) => (self.make_after_gap(end).await?, *every),
                None => (made.clone(), *every - age(made)),
            },
        };
        self.cell.report_backups(|progress| {
            progress.newest_backup_ms = newest.time_ms;
            progress.newest_backup_index = progress.newest_backup_index.max(newest.index.unwrap_or(0));
        });
        self.reports.change(|report| {
            report.newest.clone_from(&newest.name);
            report.newest_ms = newest.time_ms;
        });
        // The newest one stays, whatever the clocks said when the others were made.
        own.retain(|older| older.name != newest.name && older.shares_history_with(&newest));
        if self.pruned_for != newest.name {
            let failure = self.prune(own, &newest).await.err().map(|error| error.to_string());
            self.pruned_for = if failure.is_none() { newest.name } else { String::new() };
            self.reports.change(|report| report.pruning_failure = failure.unwrap_or_default());
        }
        Ok(wait.min(look_again))
    }

    fn report_lost_cell(&self, text: String) {
        self.reports.change(|report| {
            if !text.is_empty() && report.lost_cell.is_empty() {
                tracing::error!("{text}");
            }
            report.lost_cell = text;
        });
    }

    /// The last entry that a restore from this backup reaches, if the archive goes on after a gap there.
    async fn gap_after(&self, newest: &StoredBackup) -> io::Result<Option<u64>> {
        let Some(index) = newest.index else { return Ok(None) };
        // No segment may follow a gap yet.
        let skipped_to = self.cell.backup_progress().archived_index;
        let segments = self.schedule.target.segments(&newest.archive(), index + 1).await?;
        let end = StoredSegment::chain(&segments, index).last().map_or(index, |segment| segment.last);
        Ok((skipped_to > end || segments.iter().any(|segment| segment.last > end)).then_some(end))
    }

    async fn make_after_gap(&mut self, end: u64) -> io::Result<StoredBackup> {
        // A store that is too slow for the log would otherwise get nothing but backups.
        if self.extra_at.is_some_and(|at| at.elapsed() < LONGEST_PAUSE) {
            let why = format!(
                "the archive has another gap, after log entry {end}; at most one extra backup is made per hour"
            );
            return Err(io::Error::other(why));
        }
        tracing::warn!(after = end, "the archive has a gap, so a backup is made now");
        let made = self.make().await?;
        self.extra_at = Some(Instant::now());
        Ok(made)
    }

    /// Makes a backup of the present state.
    async fn make(&mut self) -> io::Result<StoredBackup> {
        let backup = self.cell.backup();
        let made = StoredBackup::of(backup.header());
        self.room.store(&made.name, backup).await?;
        tracing::info!(name = %made.name, revision = made.revision, "made a scheduled backup");
        self.made.extend(made.index.is_none().then(|| made.name.clone()));
        Ok(made)
    }

    /// Removes the oldest of the `older` backups of this history, and the segments that no other backup needs.
    async fn prune(&mut self, mut older: Vec<StoredBackup>, newest: &StoredBackup) -> io::Result<()> {
        let BackupSchedule { target, keep, .. } = self.schedule;
        older.retain(|backup| backup.index.is_some() || self.made.contains(&backup.name));
        // Early backups and those after gaps must not shorten the time that can be restored.
        let window_ms = u64::try_from(self.schedule.window().as_millis()).unwrap_or(u64::MAX);
        let surplus = &older[..older.len().saturating_sub(keep.saturating_sub(1))];
        let too_old =
            surplus.iter().take_while(|backup| backup.time_ms.abs_diff(newest.time_ms) >= window_ms).count();
        for backup in older.drain(..too_old) {
            target.remove(&backup.name).await?;
            self.made.retain(|name| *name != backup.name);
        }
        if let Some(oldest) = older.iter().chain([newest]).filter_map(|backup| backup.index).min() {
            let archive = &newest.archive();
            let unneeded =
                target.segments(archive, 0).await?.into_iter().filter(|segment| segment.last < oldest);
            target.remove_segments(archive, unneeded).await?;
        }
        target.tidy(newest).await
    }
}

/// Whether the cell has reached the version at which it has a history.
fn has_history(state: &State) -> bool {
    state.history().id != 0
}

/// The warning for a cell that began empty beside the backups of an earlier one. That happens when all data folders are
/// lost while `bootstrap` is set.
async fn lost_cell(target: &BackupTarget, all: &[StoredBackup], header: &BackupHeader) -> Option<String> {
    let now = StoredBackup::of(header);
    // Without a history, only its head tells that a backup is ahead in the keyspace.
    let mut ahead = all.iter().rfind(|backup| header.history == 0 && backup.shares_history_with(&now));
    if let Some(backup) = ahead {
        ahead =
            target.header(&backup.name).await.is_ok_and(|head| head.index > header.index).then_some(backup);
    }
    let began_ms = |of: &StoredBackup| {
        all.iter().find(|backup| backup.shares_history_with(of)).map(|first| first.time_ms)
    };
    let has_begun_before = |other: &StoredBackup| {
        other.revision >= RESTORED_REVISION
            && began_ms(&now).is_some_and(|own_ms| Some(own_ms) <= began_ms(other))
    };
    let is_earlier = |backup: &&StoredBackup| match header.history {
        0 if backup.shares_history_with(&now) => {
            backup.revision > now.revision || ahead.is_some_and(|ahead| ahead.name == backup.name)
        }
        0 => backup.cell == now.cell && backup.index.is_some(),
        // A history that began later was restored from this one.
        _ => {
            header.began_empty
                && backup.cell == now.cell
                && !backup.shares_history_with(&now)
                && !has_begun_before(backup)
        }
    };
    let newest = all.iter().filter(is_earlier).max_by_key(|backup| backup.time_ms)?;
    Some(format!(
        "the cell may have lost its data: it began empty, and {} is a backup of an earlier cell with the \
         same name, from {}. Restore that cell, or move its backups away to continue without them",
        newest.name,
        utc_text(newest.time_ms)
    ))
}
