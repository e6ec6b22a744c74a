//! What the members tell each other about their backups.

use bramah_wire::v1::PeerBackups;

/// The progress of a cell's backups and archive. Times are in milliseconds since 1970; 0 means unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupProgress {
    /// The archive no longer needs log entries up to this index.
    pub archived_index: u64,
    /// The archive has everything that was committed before this time.
    pub archived_ms: u64,
    /// When the newest backup was made.
    pub newest_backup_ms: u64,
    /// The last log entry that the newest backup contains.
    pub newest_backup_index: u64,
    /// Backups and parts of the archive up to this time were removed early, to make room for the data.
    pub dropped_until_ms: u64,
}

impl BackupProgress {
    /// Adds what another member knows. Times from the future are dropped, because they would hide a later failure.
    pub(crate) fn merge(&mut self, other: &PeerBackups, latest_ms: u64) {
        let later = |ours: u64, theirs: u64| {
            [ours, theirs].into_iter().filter(|ms| *ms <= latest_ms).max().unwrap_or(0)
        };
        self.archived_index = self.archived_index.max(other.archived_index);
        self.archived_ms = later(self.archived_ms, other.archived_ms);
        self.newest_backup_ms = later(self.newest_backup_ms, other.newest_backup_ms);
        self.newest_backup_index = self.newest_backup_index.max(other.newest_backup_index);
        self.dropped_until_ms = later(self.dropped_until_ms, other.dropped_until_ms);
    }
}

impl From<BackupProgress> for PeerBackups {
    fn from(progress: BackupProgress) -> Self {
        let BackupProgress {
            archived_index,
            archived_ms,
            newest_backup_ms,
            newest_backup_index,
            dropped_until_ms,
        } = progress;
        Self { archived_index, archived_ms, newest_backup_ms, newest_backup_index, dropped_until_ms }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_from_a_clock_that_was_ahead_do_not_last() {
        let at = |ms| PeerBackups {
            archived_index: 1,
            archived_ms: ms,
            newest_backup_ms: ms,
            newest_backup_index: 1,
            dropped_until_ms: ms,
        };
        let mut progress = BackupProgress::default();
        progress.merge(&at(9_000), 9_000);
        progress.merge(&at(100), 200);
        assert_eq!(PeerBackups::from(progress), at(100));
    }
}
