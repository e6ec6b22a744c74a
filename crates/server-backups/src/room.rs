//! How much room the backups and the archive may take in a folder (guarantee B-10).
//!
//! On a file system of their own, the archive only pauses before it takes the room of the next backup. On that of the replica's
//! data, both also *give way*: they leave what the log and the snapshots may need, by dropping their oldest files (`stock`).
//! Only a newer backup lets files go, so the leader makes one early whenever the archive after the last has grown large.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use bramah_cell::Cell;
use bramah_cell::backup::{Backup, utc_text};
use bramah_cell::internal::{DataNeeds, Reminder, data_needs, next_tick};
use bramah_machine::State;
use tokio::sync::Notify;

use crate::folder::{Folder, Reserve};
use crate::name::{CutMark, StoredBackup};
use crate::stock::{Base, Cut, Stock};
use crate::target::BackupTarget;

/// Room for the parts of a backup that the size of the state does not count.
const BACKUP_MARGIN_BYTES: u64 = 1 << 20;

/// How often each replica compares the free space with what its data needs.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The archive's room is divided among this many backups. Dropping the oldest then shortens a restore's reach by a third. With
/// one backup, it would fall to nothing each time.
const GENERATIONS: u64 = 3;

/// An early backup must free at least one part in this many of its own size. That bounds what a nearly full disk writes.
const LEAST_GAIN_SHARE: u64 = 4;

pub(crate) struct Room<'a> {
    cell: &'a Cell,
    target: &'a BackupTarget,
    /// Notified when the archive has grown, or room is short.
    changed: Notify,
}

/// A folder on the file system of the data, at one moment.
struct SharedDisk<'a> {
    folder: &'a Folder,
    /// Names the present history.
    like: StoredBackup,
    free_bytes: u64,
    /// How much of the free space belongs to the log and the snapshots. It may be more than there is.
    bytes_for_data: u64,
    /// The next backup is no larger.
    backup_bytes: u64,
}

impl SharedDisk<'_> {
    async fn stock(&self) -> io::Result<Stock> {
        let files = self.folder.sizes("").await?;
        Ok(Stock::of(&self.like, &files, &self.folder.sizes(&self.like.archive()).await?))
    }

    /// How much has to go before this many more bytes fit.
    fn lack_for(&self, bytes: u64) -> u64 {
        (self.bytes_for_data + bytes).saturating_sub(self.free_bytes)
    }

    /// How much all backups and the archive may take.
    fn share(&self, stock: &Stock) -> u64 {
        (self.free_bytes + stock.bytes()).saturating_sub(self.bytes_for_data)
    }

    /// Whether the data has its room, or at least no less than now, once a new backup has replaced all files.
    fn allows_backup(&self, stock: &Stock) -> bool {
        self.backup_bytes <= self.share(stock).max(stock.bytes())
    }

    fn wants_backup(&self, stock: &Stock) -> bool {
        // The newest backup and its successor exist side by side for a moment.
        let for_archive = self.share(stock).saturating_sub(2 * self.backup_bytes);
        let enough = (for_archive / GENERATIONS).max(self.backup_bytes / LEAST_GAIN_SHARE);
        (stock.backups.is_empty() || stock.bytes_since_backup() >= enough) && self.allows_backup(stock)
    }
}

impl<'a> Room<'a> {
    pub(crate) fn new(cell: &'a Cell, target: &'a BackupTarget) -> Self {
        Self { cell, target, changed: Notify::new() }
    }

    /// `None` for a bucket, a folder on another file system, or a cell without an archive.
    async fn shared_disk(&self) -> Option<SharedDisk<'a>> {
        let folder = self.target.as_folder()?;
        let (device, free_bytes) = folder.file_system().await.ok()?;
        let DataNeeds { free_bytes: bytes_for_data, .. } =
            data_needs(self.cell).await.filter(|needs| needs.device == device)?;
        let like = StoredBackup::of(self.cell.backup().header());
        let backup_bytes = self.cell.read(State::memory_bytes) + BACKUP_MARGIN_BYTES;
        like.index.is_some().then_some(SharedDisk { folder, like, free_bytes, bytes_for_data, backup_bytes })
    }

    /// Drops old files whenever the data needs their room. Every replica does so, because a former leader has files too.
    pub(crate) async fn give_way(&self) -> Infallible {
        let mut reminder = Reminder::default();
        let mut has_read_mark = false;
        while self.target.as_folder().is_some() {
            if let Some(disk) = self.shared_disk().await {
                has_read_mark = has_read_mark || self.report_earlier_cut(&disk).await.is_ok();
                // This replica may be the next to lead, and then begins with a backup.
                if let Err(error) = self.make_room(&disk, disk.backup_bytes, self.newest_backup()).await
                    && reminder.is_due()
                {
                    tracing::error!(%error, "old backups cannot be removed, so they may fill the disk of the data");
                }
            }
            next_tick(self.cell, LOOK_EVERY).await;
        }
        std::future::pending().await
    }

    /// Makes room for a segment of the archive, beside that for the next backup.
    pub(crate) async fn claim(&self, bytes: u64) -> io::Result<()> {
        let why = match self.shared_disk().await {
            Some(disk) => {
                self.changed.notify_one();
                if self.make_room(&disk, bytes + disk.backup_bytes, self.newest_backup()).await? {
                    return Ok(());
                }
                "the log, the snapshots and the next backup need the rest of the disk: enlarge it, or set `backup.to` to a \
                 bucket or another disk"
            }
            None => {
                // The state may grow until the next backup.
                let reserve = self.cell.read(State::memory_bytes) / 2 * 3 + BACKUP_MARGIN_BYTES;
                if self.target.has_room(bytes + reserve).await {
                    return Ok(());
                }
                "the rest of the backup folder is reserved for the next backup: enlarge the folder, or lower `backup.keep` or \
                 `backup.every`"
            }
        };
        Err(io::Error::new(io::ErrorKind::StorageFull, why))
    }

    /// Whether a backup should be made ahead of the schedule, so that older files can go.
    pub(crate) async fn wants_backup(&self) -> bool {
        let Some(disk) = self.shared_disk().await else { return false };
        disk.stock().await.is_ok_and(|stock| disk.wants_backup(&stock))
    }

    pub(crate) async fn until_backup_wanted(&self) {
        loop {
            self.changed.notified().await;
            if self.wants_backup().await {
                return;
            }
        }
    }

    /// Stores a scheduled backup. On a shared disk it may borrow the data's room, until the files that it replaces are gone.
    pub(crate) async fn store(&self, name: &str, backup: Backup) -> io::Result<()> {
        let Some(disk) = self.shared_disk().await else { return self.target.write(name, backup).await };
        if !disk.allows_backup(&disk.stock().await?) {
            let why = "the log and the snapshots leave no room for a backup on their disk: enlarge it, or set `backup.to` to a \
                       bucket or another disk";
            return Err(io::Error::new(io::ErrorKind::StorageFull, why));
        }
        self.make_room(&disk, disk.backup_bytes, self.newest_backup()).await?;
        match disk.folder.store(name, backup.clone(), Reserve::KeptByCaller).await {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                self.store_by_detour(name, backup, error).await
            }
            stored => stored,
        }
    }

    /// For a disk that the newest backup and its archive have filled, as releases before 0.1.3 let them. These must stay until
    /// a later backup is complete, so that one is first written to the folder for temporary files.
    async fn store_by_detour(&self, name: &str, backup: Backup, full: io::Error) -> io::Result<()> {
        let Some(disk) = self.shared_disk().await else { return Err(full) };
        if disk.share(&disk.stock().await?) < disk.backup_bytes {
            return Err(full);
        }
        let path = std::env::temp_dir();
        let temporary = Folder::new(path.clone());
        if let Err(error) = temporary.store(name, backup.clone(), Reserve::Checked).await {
            let why =
                format!("{full}; set TMPDIR to a folder on another disk, or move the archive away ({error})");
            return Err(io::Error::new(full.kind(), why));
        }
        let copy = path.join(name);
        tracing::warn!(copy = %copy.display(), "the disk is full, so a temporary copy stands in for the backup while older files go");
        let header = backup.header();
        let newest = Base { index: header.index, time_ms: header.time_ms };
        self.make_room(&disk, disk.backup_bytes, Some(newest)).await?;
        // If this fails, the copy stays, because it may be the only backup.
        disk.folder.store(name, backup, Reserve::KeptByCaller).await?;
        temporary.remove(name).await
    }

    /// The newest backup that any member has reported, unless its leader is of a release that reports only the time.
    fn newest_backup(&self) -> Option<Base> {
        let progress = self.cell.backup_progress();
        let base = Base { index: progress.newest_backup_index, time_ms: progress.newest_backup_ms };
        (base.index > 0).then_some(base)
    }

    /// Drops the oldest files until this many bytes fit, and returns whether they do.
    async fn make_room(&self, disk: &SharedDisk<'_>, bytes: u64, newest: Option<Base>) -> io::Result<bool> {
        let lack = disk.lack_for(bytes);
        if lack == 0 {
            return Ok(true);
        }
        self.changed.notify_one();
        self.target.tidy(&disk.like).await?;
        let stock = disk.stock().await?;
        // A full replica must not have to wait for the upgrade of the leader, which the operator does last.
        let time_ms = self.cell.backup_progress().newest_backup_ms;
        let newest = newest.unwrap_or_else(|| Base { index: stock.last_entry_before(time_ms), time_ms });
        let cut = stock.oldest(lack, newest);
        if cut.bytes > 0 {
            self.remove(disk, &cut).await?;
        }
        // Some file systems show the room only later, so this does not measure again.
        Ok(cut.bytes >= lack)
    }

    async fn remove(&self, disk: &SharedDisk<'_>, cut: &Cut) -> io::Result<()> {
        let archive = disk.like.archive();
        // The backups go first. One without its archive would look like a gap.
        for backup in &cut.backups {
            self.target.remove(&backup.name).await?;
        }
        self.target.remove_segments(&archive, cut.segments.iter().copied()).await?;
        let until = utc_text(cut.until_ms);
        tracing::info!(until, bytes = cut.bytes, "removed the oldest backups to leave room for the data");
        self.report_cut(cut.until_ms);

        let marks = CutMark::among(&disk.folder.names(&archive).await?);
        let newest = marks.iter().copied().fold(CutMark { time_ms: cut.until_ms }, CutMark::max);
        disk.folder.mark(&archive, &newest.name()).await?;
        for older in marks.into_iter().filter(|mark| mark.name() != newest.name()) {
            self.target.remove(&format!("{archive}/{}", older.name())).await?;
        }
        Ok(())
    }

    /// Reports what earlier processes have dropped.
    async fn report_earlier_cut(&self, disk: &SharedDisk<'_>) -> io::Result<()> {
        let marks = CutMark::among(&disk.folder.names(&disk.like.archive()).await?);
        marks.into_iter().for_each(|mark| self.report_cut(mark.time_ms));
        Ok(())
    }

    fn report_cut(&self, until_ms: u64) {
        self.cell
            .report_backups(|progress| progress.dropped_until_ms = progress.dropped_until_ms.max(until_ms));
    }
}
