//! Copies the committed log to the target while this replica leads.
//!
//! The target says where to go on, so a new leader needs nothing from the old one. If two leaders overlap, they write
//! the same entries.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use bramah_cell::internal::Backoff;
use bramah_cell::{Cell, WallClock};
use bramah_server_front::backups::BackupReports;
use bytes::Bytes;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use crate::name::{IdleMark, StoredBackup, StoredSegment};
use crate::room::Room;
use crate::target::BackupTarget;

/// The time from one segment to the next. It leaves as much for an upload and an election (guarantee B-8).
const INTERVAL: Duration = Duration::from_secs(5);

/// How often the archive of an idle cell records that nothing has happened.
const MARK_EVERY: Duration = Duration::from_secs(60);

pub(crate) struct Archiver<'a> {
    pub(crate) cell: &'a Cell,
    pub(crate) target: &'a BackupTarget,
    pub(crate) room: &'a Room<'a>,
    pub(crate) reports: &'a BackupReports,
    pub(crate) clock: &'a WallClock,
    /// Describes the state when this replica began to lead. Its first backup is no older.
    pub(crate) start: StoredBackup,
    /// Notified when the archive goes on after what may be a gap.
    pub(crate) resumed: &'a Notify,
}

/// Waits until it is certain that the cell continues its archive. It does not if its data folders were put back from a disk
/// snapshot: it then has the same history, and a restore would mix the entries from before and after.
pub(crate) async fn until_continued(cell: &Cell, target: &BackupTarget, reports: &BackupReports) {
    let mut backoff = Backoff::up_to(INTERVAL);
    while let Err(error) = check_continued(cell, target).await {
        if !backoff.is_failing() {
            tracing::error!(%error, "no backups are made");
        }
        reports.change(|report| {
            report.failure = error.to_string();
            report.archive_failure = error.to_string();
        });
        backoff.wait().await;
    }
}

pub(crate) async fn check_continued(cell: &Cell, target: &BackupTarget) -> io::Result<()> {
    let archive = StoredBackup::of(cell.backup().header()).archive();
    let Some(newest) = newest_segment(cell, target, &archive).await? else { return Ok(()) };
    let applied = cell.read_barrier(Instant::now() + INTERVAL).await.map_err(io::Error::other)?;
    let mut agrees = newest.last <= applied;
    let from =
        [newest.first, newest.last].into_iter().find(|index| cell.has_log_after(index.saturating_sub(1)));
    // A damaged segment is named by a restore.
    if let Some(from) = from.filter(|_| agrees)
        && let Ok(archived) = target.segment(&archive, newest).await
        && let Some(own) = cell.segment_after(from.saturating_sub(1)).await?
    {
        agrees = own.agrees_with(&archived);
    }
    match agrees {
        true => Ok(()),
        false => Err(io::Error::other(format!(
            "{archive} has changes that the cell lacks, so the cell's data folders were rolled back to an \
             older state. Restore from the archive, or move the archive and the backups of its history \
             away to continue without them"
        ))),
    }
}

async fn newest_segment(
    cell: &Cell,
    target: &BackupTarget,
    archive: &str,
) -> io::Result<Option<StoredSegment>> {
    // What the last leader has reported spares listing the whole archive.
    let reported = cell.backup_progress().archived_index;
    let mut segments = target.segments(archive, reported).await?;
    if segments.is_empty() && reported > 0 {
        segments = target.segments(archive, 0).await?;
    }
    Ok(segments.into_iter().max_by_key(|segment| segment.last))
}

impl Archiver<'_> {
    /// Runs for as long as it is polled.
    pub(crate) async fn run(&self) -> Infallible {
        let mut archived = None;
        let mut marked_at = Instant::now();
        let mut backoff = Backoff::up_to(INTERVAL);
        loop {
            let began = Instant::now();
            match self.step(&mut archived).await {
                Ok(is_up_to_date) => {
                    if backoff.is_failing() {
                        tracing::info!("the log is being archived again");
                    }
                    backoff.reset();
                    self.reports.change(|report| report.archive_failure.clear());
                    if let Some(Position { index, .. }) =
                        archived.filter(|_| marked_at.elapsed() >= MARK_EVERY)
                    {
                        marked_at = began;
                        if let Err(error) = self.mark_if_idle(index).await {
                            tracing::debug!(%error, "cannot record that the cell is idle");
                        }
                    }
                    if is_up_to_date {
                        sleep_until(began + INTERVAL).await;
                    }
                }
                Err(error) => {
                    if !backoff.is_failing() {
                        tracing::error!(%error, "the log cannot be archived; retrying until it succeeds");
                    }
                    self.reports.change(|report| report.archive_failure = error.to_string());
                    backoff.wait().await;
                }
            }
        }
    }

    /// Lets a restore tell an idle cell from an archive that has stopped. Only the newest mark is needed.
    async fn mark_if_idle(&self, index: u64) -> io::Result<()> {
        let archive = self.start.archive();
        let mark = IdleMark { index, time_ms: self.clock.now_ms() / 1_000 * 1_000 };
        if self.cell.read_barrier(Instant::now() + INTERVAL).await.map_err(io::Error::other)? != index {
            return Ok(());
        }
        self.target.put(&archive, &mark.name(), Bytes::new()).await?;
        let marks = IdleMark::among(&self.target.archived_names(&archive, u64::MAX).await?);
        for older in marks.into_iter().filter(|other| *other != mark) {
            self.target.remove(&format!("{archive}/{}", older.name())).await?;
        }
        Ok(())
    }

    /// Writes all that this replica has applied.
    pub(crate) async fn flush(&self) -> io::Result<()> {
        let mut archived = None;
        let last = self.start.index;
        while !self.step(&mut archived).await? && archived.map(|position| position.index) < last {}
        Ok(())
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
            if position.follows_gap {
                *archived = Some(Position { follows_gap: false, ..position });
                self.resumed.notify_one();
            }
            return Ok(true);
        };
        let stored = StoredSegment::of(&segment, now_ms);
        let bytes = segment.encode()?;
        self.room.claim(bytes.len() as u64).await?;
        self.target.put(&self.start.archive(), &stored.name(), bytes).await?;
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

    /// Whether this replica or another one still has the entry after this one.
    async fn can_continue(&self, index: u64) -> bool {
        self.cell.has_log_after(index) || self.cell.segment_after(index).await.is_ok()
    }

    /// Finds the earliest entry that the log still has, and that continues something in the target, or in the folder
    /// of an earlier leader.
    async fn locate(&self) -> io::Result<Position> {
        let end =
            newest_segment(self.cell, self.target, &self.start.archive()).await?.map(|segment| segment.last);
        if let Some(index) = end
            && self.can_continue(index).await
        {
            return Ok(Position { index, follows_gap: false });
        }
        let backups = self.target.backups().await?;
        let own = backups.iter().filter(|backup| backup.shares_history_with(&self.start));
        let mut index = self.cell.backup().header().index;
        // If each host has its own folder, only the reports say where the last leader has stopped.
        let reported = self.cell.backup_progress().archived_index;
        let elsewhere = self.start.index.map(|start| if reported > 0 { reported.min(start) } else { start });
        let bases = own.filter_map(|backup| backup.index).chain(elsewhere).chain(self.start.index);
        for base in bases.collect::<Vec<_>>() {
            if self.can_continue(base).await {
                index = base;
                break;
            }
        }
        if let Some(end) = end.map(|end| end.max(reported)).filter(|end| *end < index) {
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
