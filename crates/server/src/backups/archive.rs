//! Copies the committed log to the target while this replica leads.
//!
//! The target says where to go on, so a new leader needs nothing from the old one. If two leaders overlap, they write
//! the same entries.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use bramah_cell::{Cell, WallClock};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};

use super::name::{StoredBackup, StoredSegment};
use super::report::BackupReports;
use super::target::BackupTarget;

/// The time from one segment to the next. It leaves as much for an upload and an election (guarantee B-8).
const INTERVAL: Duration = Duration::from_secs(5);

/// The pause after a failure doubles from this up to [`INTERVAL`].
const FIRST_PAUSE: Duration = Duration::from_millis(250);

pub(super) struct Archiver<'a> {
    pub(super) cell: &'a Cell,
    pub(super) target: &'a BackupTarget,
    pub(super) reports: &'a BackupReports,
    pub(super) clock: &'a WallClock,
    /// Describes the state when this replica began to lead. Its first backup is no older.
    pub(super) start: StoredBackup,
    /// Notified when a segment was written that may follow a gap.
    pub(super) resumed: &'a Notify,
}

impl Archiver<'_> {
    /// Runs for as long as it is polled.
    pub(super) async fn run(&self) -> Infallible {
        let mut archived = None;
        let mut pause = FIRST_PAUSE;
        loop {
            let began = Instant::now();
            match self.step(&mut archived).await {
                Ok(is_up_to_date) => {
                    if pause != FIRST_PAUSE {
                        tracing::info!("the log is being archived again");
                    }
                    pause = FIRST_PAUSE;
                    self.reports.change(|report| report.archive_failure.clear());
                    if is_up_to_date {
                        sleep_until(began + INTERVAL).await;
                    }
                }
                Err(error) => {
                    if pause == FIRST_PAUSE {
                        tracing::error!(%error, "the log cannot be archived; trying again until it works");
                    }
                    self.reports.change(|report| report.archive_failure = error.to_string());
                    sleep(pause).await;
                    pause = (pause * 2).min(INTERVAL);
                }
            }
        }
    }

    /// Writes the next segment, if there are new entries. Returns whether the archive has all of them.
    async fn step(&self, archived: &mut Option<Position>) -> io::Result<bool> {
        let position = match archived.filter(|position| self.cell.has_log_after(position.index)) {
            Some(position) => position,
            None => *archived.insert(self.locate().await?),
        };
        let now_ms = self.clock.now_ms();
        let Some(segment) = self.cell.segment_after(position.index).await? else {
            self.report(position.index, now_ms);
            return Ok(true);
        };
        let stored = StoredSegment::of(&segment, now_ms);
        self.target.put_segment(&self.start.archive(), stored, segment.encode()?).await?;
        *archived = Some(Position { index: segment.last(), follows_gap: false });
        self.report(segment.last(), if segment.is_up_to_date() { now_ms } else { stored.time_ms });
        if position.follows_gap {
            self.resumed.notify_one();
        }
        Ok(segment.is_up_to_date())
    }

    fn report(&self, index: u64, time_ms: u64) {
        self.cell.report_backups(|progress| {
            progress.archived_index = index;
            progress.archived_ms = time_ms;
        });
    }

    /// Finds the earliest entry that the log still has, and that continues something in the target.
    async fn locate(&self) -> io::Result<Position> {
        let archive = self.start.archive();
        // What the last leader has reported spares listing the whole archive.
        let reported = self.cell.backup_progress().archived_index;
        let mut segments = self.target.segments(&archive, reported).await?;
        if segments.is_empty() && reported > 0 {
            segments = self.target.segments(&archive, 0).await?;
        }
        let end = segments.iter().map(|segment| segment.last).max();
        if let Some(index) = end.filter(|end| self.cell.has_log_after(*end)) {
            return Ok(Position { index, follows_gap: false });
        }
        let backups = self.target.backups().await?;
        let own = backups.iter().filter(|backup| backup.shares_history_with(&self.start));
        let mut bases = own.filter_map(|backup| backup.index).chain(self.start.index);
        let base = bases.find(|index| self.cell.has_log_after(*index));
        let index = base.unwrap_or_else(|| self.cell.backup().header().index);
        if let Some(end) = end {
            tracing::error!(
                first = end + 1,
                last = index,
                "log entries were deleted before they could be archived"
            );
        }
        Ok(Position { index, follows_gap: true })
    }
}

/// The entry after which the archive goes on.
#[derive(Clone, Copy)]
struct Position {
    index: u64,
    follows_gap: bool,
}
