//! What a target holds, from the names of its files.

use std::io;

use bramah_cell::backup::{BackupHeader, Until, utc_text};

use crate::name::{IdleMark, RESTORED_REVISION, StoredBackup, StoredSegment};
use crate::target::BackupTarget;

/// The backups and the archive of one history.
#[derive(Clone, Debug)]
pub struct StoredHistory {
    pub(crate) target: BackupTarget,
    /// At least one; the oldest is first.
    pub(crate) backups: Vec<StoredBackup>,
    pub(crate) segments: Vec<StoredSegment>,
    pub(crate) idle: Option<IdleMark>,
}

/// A time range in which any point in time can be restored, unless a file is damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Span {
    /// The start of the range, in milliseconds since 1970.
    pub from_ms: u64,
    /// The last time at which the state is known, rounded down to a second.
    pub to_ms: u64,
    /// The log index of the backup that starts the range, or 0 if the backup does not record it.
    pub first_entry: u64,
    /// The index of the last log entry in the range.
    pub last_entry: u64,
}

impl BackupTarget {
    /// Whether the target contains any scheduled backup.
    ///
    /// # Errors
    /// If the target cannot be listed.
    pub async fn has_backups(&self) -> io::Result<bool> {
        Ok(!self.backups().await?.is_empty())
    }

    /// Lists the histories that have backups in the target, oldest first.
    ///
    /// # Errors
    /// If the target cannot be listed.
    pub async fn histories(&self) -> io::Result<Vec<StoredHistory>> {
        let mut histories = Vec::new();
        for backups in self.backups().await?.chunk_by(StoredBackup::shares_history_with) {
            let names = match backups[0].index {
                Some(_) => self.archived_names(&backups[0].archive(), 0).await?,
                None => Vec::new(),
            };
            let segments = StoredSegment::among(&names);
            let idle = IdleMark::among(&names).into_iter().max();
            histories.push(StoredHistory { target: self.clone(), backups: backups.to_vec(), segments, idle });
        }
        histories.sort_by_key(|history| (history.backups[0].time_ms, history.has_archive()));
        Ok(histories)
    }

    /// Returns the history with this ID. Without an ID, returns the latest history that began before the given point in
    /// time.
    ///
    /// # Errors
    /// If there is no such history, or the choice is ambiguous. The message says what to do.
    pub async fn history(&self, id: Option<u64>, until: Until) -> io::Result<StoredHistory> {
        let mut all = self.histories().await?;
        let none = |what: String| io::Error::new(io::ErrorKind::NotFound, what);
        if let Some(id) = id {
            let found = all.into_iter().rfind(|history| history.id() == id);
            return found.ok_or_else(|| none(format!("there is no backup of history {id:016x}")));
        }
        if all.iter().any(|history| history.cell() != all[0].cell()) {
            return Err(ambiguous("there are backups of several cells", &all));
        }
        if let Until::Time(time_ms) = until {
            all.truncate(all.partition_point(|history| history.backups[0].time_ms <= time_ms).max(1));
        }
        if all.len() <= 1 {
            return all.pop().ok_or_else(|| none("there are no scheduled backups".to_owned()));
        }
        if let (Until::End | Until::Time(_), [earlier @ .., latest]) = (until, &all[..])
            && let Some(other) = earlier.iter().find(|it| it.last_ms() > latest.backups[0].time_ms)
        {
            let why = format!(
                "history {:016x} went on after history {:016x} had begun, as after a drill or an abandoned restore",
                other.id(),
                latest.id()
            );
            return Err(ambiguous(&why, &all));
        }
        // Revisions rise from history to history, unless one began empty. The numbers of entries do not.
        for (place, history) in all.iter().enumerate().rev() {
            if place > 0 && history.has_lost(&all[place - 1]).await? {
                let why =
                    format!("history {:016x} began empty, so an earlier one may have the data", history.id());
                return Err(ambiguous(&why, &all));
            }
            if !matches!(until, Until::Entry(_)) && history.has_begun_by(until).await? {
                return Ok(history.clone());
            }
        }
        Err(ambiguous(&format!("it is not clear which history contains {until}"), &all))
    }
}

fn ambiguous(why: &str, histories: &[StoredHistory]) -> io::Error {
    let describe = |history: &StoredHistory| {
        format!(
            "{:016x} (cell {}, last written {})",
            history.id(),
            history.cell(),
            utc_text(history.last_ms())
        )
    };
    let list = histories.iter().map(describe).collect::<Vec<_>>().join(", ");
    io::Error::new(io::ErrorKind::InvalidInput, format!("{why}; choose a history: {list}"))
}

impl StoredHistory {
    /// The cell name.
    pub fn cell(&self) -> &str {
        &self.backups[0].cell
    }

    /// The history ID, or the cell ID if the history has no archive.
    pub fn id(&self) -> u64 {
        self.backups[0].history
    }

    /// Whether the cell ran at a cell version that supports the archive.
    pub fn has_archive(&self) -> bool {
        self.backups[0].index.is_some()
    }

    /// The backups, oldest first.
    pub fn backups(&self) -> &[StoredBackup] {
        &self.backups
    }

    /// The time ranges that can be restored, oldest first. The archive has a gap between any two of them.
    pub fn spans(&self) -> Vec<Span> {
        let mut spans: Vec<Span> = Vec::new();
        for StoredBackup { index, time_ms, .. } in &self.backups {
            if let Some(span) =
                spans.last_mut().filter(|span| index.is_some_and(|index| index <= span.last_entry))
            {
                span.to_ms = span.to_ms.max(*time_ms);
                continue;
            }
            let first_entry = index.unwrap_or(0);
            let end = StoredSegment::chain(&self.segments, first_entry).last().copied();
            let last_entry = end.map_or(first_entry, |end| end.last);
            let to_ms =
                end.map_or(*time_ms, |end| end.time_ms.max(*time_ms)).max(self.idle_until(last_entry));
            spans.push(Span { from_ms: *time_ms, to_ms, first_entry, last_entry });
        }
        spans
    }

    /// Until when no entry is known to have followed this one, or 0.
    pub(crate) fn idle_until(&self, index: u64) -> u64 {
        self.idle.filter(|mark| mark.index == index).map_or(0, |mark| mark.time_ms)
    }

    /// The time of its last files, rounded down to a second.
    fn last_ms(&self) -> u64 {
        let times = [
            self.backups.last().map(|it| it.time_ms),
            self.segments.last().map(|it| it.time_ms),
            self.idle.map(|it| it.time_ms),
        ];
        times.into_iter().flatten().max().unwrap_or(0)
    }

    /// Merges the small segments of each hour that has begun before this time. The leader does so by itself.
    ///
    /// # Errors
    /// If a segment is damaged, or the target fails. No entry is lost then.
    pub async fn merge_segments(&self, before_ms: u64) -> io::Result<()> {
        self.target.merge_segments(&self.backups[0].archive(), 0..before_ms).await
    }

    /// Whether the archive continues after a gap with no later backup, so that its end cannot be restored.
    pub fn ends_after_gap(&self) -> bool {
        let end = self.spans().last().map_or(0, |span| span.last_entry);
        self.segments.iter().any(|segment| segment.last > end)
            || self.idle.is_some_and(|mark| mark.index > end)
    }

    /// Whether it began without the data of the history before it.
    async fn has_lost(&self, earlier: &StoredHistory) -> io::Result<bool> {
        let first = self.head_among(self.backups.iter()).await?;
        if first.began_empty || earlier.has_archive() {
            return Ok(first.began_empty);
        }
        // A cell that was founded again before version 5 does not know it. A restore would have moved the revision far ahead.
        let last = earlier.head_among(earlier.backups.iter().rev()).await?;
        Ok(first.revision < last.revision || (first.index < last.index && first.revision < RESTORED_REVISION))
    }

    /// Asks the backups in turn, because one may be damaged.
    async fn head_among(&self, backups: impl Iterator<Item = &StoredBackup>) -> io::Result<BackupHeader> {
        let mut failure = io::ErrorKind::NotFound.into();
        for backup in backups {
            match self.target.header(&backup.name).await {
                Ok(header) => return Ok(header),
                Err(error) => failure = io::Error::other(format!("{}: {error}", backup.name)),
            }
        }
        Err(failure)
    }

    async fn has_begun_by(&self, until: Until) -> io::Result<bool> {
        let oldest = &self.backups[0];
        match until {
            Until::Revision(revision) => Ok(oldest.revision <= revision),
            Until::KeyspaceRevision(_) => Ok(until.admits(&self.head_among([oldest].into_iter()).await?)),
            _ => Ok(true),
        }
    }
}
