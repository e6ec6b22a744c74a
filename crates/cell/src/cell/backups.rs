//! What a replica offers to whoever makes backups and archives the log.

use std::io;
use std::sync::Arc;

use openraft::storage::RaftLogReader;

use super::Cell;
use crate::backup::{Backup, BackupHeader, BackupProgress, Segment};
use crate::consensus::ReplicaId;
use crate::policy::bytes_to_keep_free;
use crate::raft::AppliedState;
use crate::repair::find_applied;
use crate::storage::disk;

/// What a replica needs of the file system that holds its data.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct DataNeeds {
    /// The device of that file system.
    pub device: u64,
    /// How much of it must stay free, so that the log and the snapshots can grow as far as the present state lets them.
    pub free_bytes: u64,
}

/// `None` if the disk cannot tell its device or its size.
pub async fn data_needs(cell: &Cell) -> Option<DataNeeds> {
    let replica = Arc::clone(&cell.inner.replica);
    let measure = move || {
        let Some(place) = replica.world.disk.place(&replica.config.data) else { return Ok(None) };
        let size = replica.world.disk.size_bytes(&replica.config.data);
        Ok(Some((place.directory.0, size, replica.network.snapshots.bytes_on_disk()?)))
    };
    let replica = &cell.inner.replica;
    let (device, size_bytes, snapshots_bytes) = disk::run(&replica.world.disk, measure).await.ok()??;
    let mut view = replica.elections.vitals.view();
    // Right after the start, the view lacks the size.
    view.disk.size_bytes = size_bytes;
    let free_bytes = bytes_to_keep_free(&view, replica.log.bytes_on_disk(), snapshots_bytes)?;
    Some(DataNeeds { device, free_bytes })
}

impl Cell {
    /// Returns this replica's current state as a backup with this wall-clock timestamp. It costs a few
    /// pointers, and writing it does not block the application of log entries.
    pub fn backup(&self) -> Backup {
        let replica = &self.inner.replica;
        let AppliedState { state, last, .. } = replica.machine.view();
        let header = BackupHeader {
            cell: replica.config.cell.clone(),
            cell_id: replica.network.cell_id,
            replica: replica.id(),
            index: last.map_or(0, |last| last.index),
            term: last.map_or(0, |last| last.leader_id.term),
            time_ms: replica.world.clock.now_ms(),
            program: env!("CARGO_PKG_VERSION").to_owned(),
            ..BackupHeader::default()
        };
        Backup::new(header.describing(&state), state).with_permit(self.view_permit())
    }

    /// The applied log entries after `index`, or the first megabytes of them. `None` if there are none.
    ///
    /// # Errors
    /// [`io::ErrorKind::NotFound`] if neither [this replica](Cell::has_log_after) nor another member has them.
    pub async fn segment_after(&self, index: u64) -> io::Result<Option<Segment>> {
        let replica = &self.inner.replica;
        let AppliedState { state, last, .. } = replica.machine.view();
        let Some(applied) = last.map(|last| last.index).filter(|applied| *applied > index) else {
            return Ok(None);
        };
        // A repair or a snapshot from the leader has shortened this replica's log, but the others still wait for the archive.
        let read = |next| async move {
            match replica.log.is_purged(next) {
                true => Ok(find_applied(replica, next, applied).await),
                false => replica.log.clone().limited_get_log_entries(next, applied + 1).await,
            }
        };
        Segment::read(read, index + 1, applied, &state).await.map(Some)
    }

    /// Whether none of the log entries after `index` has been deleted.
    pub fn has_log_after(&self, index: u64) -> bool {
        !self.inner.replica.log.is_purged(index + 1)
    }

    /// Reports backup progress to this replica and the other members. After the first call, this replica
    /// retains up to 1 GiB of log that has not been archived.
    pub fn report_backups(&self, change: impl FnOnce(&mut BackupProgress)) {
        change(self.inner.replica.network.links.local.gossip.backups.lock().get_or_insert_default());
    }

    /// The furthest progress that any member has [reported](Cell::report_backups).
    pub fn backup_progress(&self) -> BackupProgress {
        self.inner.replica.network.links.local.gossip.backups.lock().unwrap_or_default()
    }

    /// The other running voters that report that they would make no backups as the leader.
    pub fn voters_without_backups(&self) -> Vec<ReplicaId> {
        let voters = self.inner.replica.network.links.to_voters().into_iter();
        let without =
            voters.filter(|(_, link)| link.is_up() && link.condition().makes_backups == Some(false));
        without.map(|(id, _)| id).collect()
    }
}
