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
}

impl BackupProgress {
    /// Adds what another member knows. Times from the future are left out, because they would hide a later failure.
    pub(crate) fn merge(&mut self, other: &PeerBackups, latest_ms: u64) {
        let later = |ours: u64, theirs: u64| if theirs > latest_ms { ours } else { ours.max(theirs) };
        self.archived_index = self.archived_index.max(other.archived_index);
        self.archived_ms = later(self.archived_ms, other.archived_ms);
        self.newest_backup_ms = later(self.newest_backup_ms, other.newest_backup_ms);
    }
}

impl From<BackupProgress> for PeerBackups {
    fn from(BackupProgress { archived_index, archived_ms, newest_backup_ms }: BackupProgress) -> Self {
        Self { archived_index, archived_ms, newest_backup_ms }
    }
}
