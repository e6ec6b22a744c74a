//! Rebuilds the state of a moment from a backup and the archive. It gives that state or an error, never another one.

use std::io;

use bramah_cell::backup::{Backup, Changes, Replay, Until, utc_text};
use bramah_machine::internal::Commitments;
use futures_util::{StreamExt, stream};

use crate::catalog::StoredHistory;
use crate::name::{StoredBackup, StoredSegment};

/// How many segments are fetched at the same time. Most are small, and the time goes into round trips.
const FETCHES_AT_ONCE: usize = 16;

/// The state of a cell, rebuilt for a point in time.
#[derive(Debug)]
#[non_exhaustive]
pub struct Rebuilt {
    /// The state. Its header has the time of the last change, or the time of the base backup if nothing changed after
    /// it.
    pub backup: Backup,
    /// The name of the base backup.
    pub base: String,
    /// Why newer backups could not be used.
    pub passed_over: Vec<String>,
}

impl StoredHistory {
    /// Rebuilds the state at a point in time. Log entries are applied on the caller's runtime, one segment at a time.
    ///
    /// # Errors
    /// If the point in time is outside the history, or a required backup or segment is missing or damaged. The message
    /// names it.
    pub async fn rebuild(&self, until: Until) -> io::Result<Rebuilt> {
        let mut passed_over = Vec::new();
        for stored in self.backups.iter().rev() {
            let backup = match self.read_if_before(stored, until).await {
                Ok(Some(backup)) => backup,
                Ok(None) => continue,
                Err(error) => {
                    passed_over.push(format!("{}: {error}", stored.name));
                    continue;
                }
            };
            if !self.has_archive() && !passed_over.is_empty() {
                let why = format!(
                    "the newest usable backup is {}; give that file to restore its older state",
                    stored.name
                );
                return Err(with_reasons(why, &passed_over));
            }
            let mut replay = Replay::new(backup, until);
            let replayed = self.replay(&mut replay, until, |_| {}).await;
            replayed.map_err(|error| with_reasons(error.to_string(), &passed_over))?;
            return Ok(Rebuilt { backup: replay.into_backup(), base: stored.name.clone(), passed_over });
        }
        let oldest = &self.backups[0];
        let why = match passed_over.is_empty() {
            true => format!(
                "{until} is before the oldest backup, {}, made at {}",
                oldest.name,
                utc_text(oldest.time_ms)
            ),
            false => format!("no backup from before {until} can be used"),
        };
        Err(with_reasons(why, &passed_over))
    }

    /// The same, but mounts that the cell has got later are closed, and such mirrors are paused, so that a cell which
    /// begins with the state grants none of their locks. Tokens that were revoked later stay revoked.
    ///
    /// # Errors
    /// As [`StoredHistory::rebuild`].
    pub async fn rebuild_for_restore(&self, until: Until) -> io::Result<Rebuilt> {
        // This comes first, so that only one state is in memory at a time.
        let later = if until == Until::End { None } else { self.last_commitments().await };
        let mut rebuilt = self.rebuild(until).await?;
        later.iter().for_each(|later| rebuilt.backup.keep_commitments(later));
        Ok(rebuilt)
    }

    /// Those of the end of the archive or, if that is damaged, of the newest backup.
    async fn last_commitments(&self) -> Option<Commitments> {
        let end = self.spans().last().map(|span| span.last_entry);
        let newest = self.backups.iter().rev().find_map(|backup| backup.index);
        for entry in end.into_iter().chain(newest).filter(|_| self.has_archive()) {
            if let Ok(rebuilt) = self.rebuild(Until::Entry(entry)).await {
                return Some(rebuilt.backup.state().commitments());
            }
        }
        None
    }

    /// `None` if the backup is from after the moment.
    async fn read_if_before(&self, stored: &StoredBackup, until: Until) -> io::Result<Option<Backup>> {
        if !until.admits(&self.target.header(&stored.name).await?) {
            return Ok(None);
        }
        Ok(Some(self.read(stored).await?).filter(|backup| until.admits(backup.header())))
    }

    pub(crate) async fn read(&self, stored: &StoredBackup) -> io::Result<Backup> {
        let backup = self.target.read(&stored.name).await?;
        let actual = StoredBackup::of(backup.header());
        match actual.shares_history_with(stored) && actual.index == stored.index {
            true => Ok(backup),
            false => Err(io::Error::other(format!("it has the contents of {}", actual.name))),
        }
    }

    /// Applies segments until the replay stops, or none continues it. Fails unless it then has the state of the moment.
    pub(crate) async fn replay(
        &self,
        replay: &mut Replay,
        until: Until,
        mut seen: impl FnMut(Changes),
    ) -> io::Result<()> {
        let archive = &self.backups[0].archive();
        let mut segments = self.segments.clone();
        let mut failed = Vec::new();
        let mut damaged: Option<(u64, io::Error)> = None;
        'chain: while !replay.has_stopped() {
            let fetch = |stored| async move { (stored, self.target.segment(archive, stored).await) };
            let chain = StoredSegment::chain(&segments, replay.index());
            let mut fetched = stream::iter(chain).map(fetch).buffered(FETCHES_AT_ONCE);
            while !replay.has_stopped()
                && let Some((stored, segment)) = fetched.next().await
            {
                match segment {
                    Ok(segment) => replay
                        .apply(&segment, &mut seen)
                        .map_err(|error| io::Error::other(format!("{archive}/{}: {error}", stored.name())))?,
                    // Another leader may have written the same entries, or the segment was merged meanwhile.
                    Err(error) => {
                        failed.push(stored);
                        segments = self.target.segments(archive, stored.first).await.unwrap_or(segments);
                        segments.retain(|other| !failed.contains(other));
                        damaged =
                            damaged.filter(|(last, _)| *last >= stored.last).or(Some((stored.last, error)));
                        continue 'chain;
                    }
                }
            }
            break;
        }
        match damaged.filter(|(last, _)| !replay.has_stopped() && *last > replay.index()) {
            Some((_, error)) => Err(stopped_short(&error.to_string(), replay)),
            None => self.check_end(replay, until),
        }
    }

    /// Checks that a replay without further segments has the state of the moment.
    fn check_end(&self, replay: &Replay, until: Until) -> io::Result<()> {
        let index = replay.index();
        // The cell was idle from its last change until that backup.
        let is_idle_until = |backup: &StoredBackup| {
            backup.index == Some(index) && matches!(until, Until::Time(time_ms) if backup.time_ms >= time_ms)
        };
        let is_marked = matches!(until, Until::Time(time_ms) if self.idle_until(index) >= time_ms);
        if replay.has_stopped() || is_marked || self.backups.iter().any(is_idle_until) {
            return Ok(());
        }
        let after_segments =
            self.segments.iter().filter(|segment| segment.last > index).map(|segment| segment.first - 1);
        let after_backups = self
            .backups
            .iter()
            .filter_map(|backup| backup.index)
            .chain(self.idle.map(|mark| mark.index))
            .filter(|later| *later > index);
        match after_segments.chain(after_backups).min() {
            Some(last) => Err(stopped_short(
                &format!("the archive lacks the log entries {} to {last}", index + 1),
                replay,
            )),
            None if replay.has_arrived() => Ok(()),
            None => Err(io::Error::other(format!(
                "the history ends before {until}: its last known change is entry:{index} of history {:016x}, from {}",
                self.id(),
                utc_text(replay.time_ms())
            ))),
        }
    }
}

fn stopped_short(why: &str, replay: &Replay) -> io::Error {
    let index = replay.index();
    let time = utc_text(replay.time_ms());
    io::Error::other(format!("{why}. The last state before that is entry:{index}, from {time}"))
}

fn with_reasons(why: String, passed_over: &[String]) -> io::Error {
    io::Error::other(passed_over.iter().fold(why, |text, reason| format!("{text}. {reason}")))
}
