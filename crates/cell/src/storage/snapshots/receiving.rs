//! Receives a snapshot from another replica. An interrupted transfer continues where it stopped.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bramah_machine::planted::{self, Bug};
use tokio::time::Instant;

use super::following::{Following, Progress, Verified};
use super::format::{CHUNK_BYTES, Position, SnapshotReader};
use super::{Meta, RECEIVING, SYNC_BYTES, SnapshotError, SnapshotFile, SnapshotStore, file, name_of, remove};
use crate::storage::disk::{Access, DiskFile};

/// A disk that syncs within this time gets smaller steps, which cost it little and delay its other users less.
const FAST_SYNC: Duration = Duration::from_millis(20);
const SMALL_SYNC_BYTES: u64 = 1 << 20;

impl SnapshotStore {
    /// Begins to receive the file that `meta`, its length and its checksum identify, or continues an earlier
    /// attempt. This ends any other attempt: its next piece is refused.
    pub fn receive(&self, meta: Meta, length: u64, checksum: u32) -> io::Result<ReceivingSnapshot> {
        let inner = &*self.inner;
        let _placing = inner.placing.lock();
        let name = format!("{RECEIVING}{}-{length}-{checksum:08x}", name_of(&meta));
        let names = inner.disk.list(&inner.folder).map_err(SnapshotError::io("list", &inner.folder))?;
        for other in names.iter().filter(|other| other.starts_with(RECEIVING) && **other != name) {
            let other = inner.folder.join(other);
            if !inner.arriving.lock().keeps(&other) {
                remove(&*inner.disk, &other);
            }
        }
        let path = inner.folder.join(&name);
        let is_begun = names.contains(&name);
        let (attempt, synced) = inner.arriving.lock().begin(name, is_begun);
        let access = if is_begun { Access::Write } else { Access::Create };
        let file = inner.disk.open(&path, access).map_err(SnapshotError::io("open", &path))?;
        let store = self.clone();
        let mut receiving = ReceivingSnapshot {
            store,
            path,
            file,
            meta,
            length,
            checksum,
            attempt,
            offset: 0,
            synced: 0,
            sync_bytes: SYNC_BYTES,
            progress: None,
        };
        let whole = receiving.whole_bytes()?;
        receiving.file.set_length(whole).map_err(SnapshotError::io("cut off", &receiving.path))?;
        receiving.synced = if planted::is(Bug::FailedSyncTrusted) { whole } else { synced.min(whole) };
        receiving.write_again(whole)?;
        Ok(receiving)
    }
}

/// What this process knows about the snapshot that is being received.
#[derive(Default)]
pub(super) struct Arriving {
    /// The number of attempts. Only the latest one may continue.
    attempt: u64,
    name: String,
    /// How many bytes are certainly on disk.
    synced: u64,
    /// How far earlier attempts have checked the file. Checking gigabytes again would outlast each offer of the sender.
    checked: Option<Position>,
    /// Files that are complete and may be about to be put in place.
    whole: Vec<Weak<file::Inner>>,
}

impl Arriving {
    /// Returns the number of a new attempt and how many bytes are on disk, which is unknown for a file that
    /// an earlier process began.
    fn begin(&mut self, name: String, is_begun: bool) -> (u64, u64) {
        if !is_begun || name != self.name {
            (self.name, self.synced, self.checked) = (name, 0, None);
        }
        self.attempt += 1;
        (self.attempt, self.synced)
    }

    /// The file is kept as long as somebody uses it.
    fn keep(&mut self, file: &SnapshotFile) {
        self.whole.retain(|other| other.strong_count() > 0);
        self.whole.push(Arc::downgrade(&file.inner));
    }

    fn keeps(&self, path: &Path) -> bool {
        self.whole.iter().filter_map(Weak::upgrade).any(|file| file.path == path)
    }
}

/// A snapshot that is being received in pieces.
pub struct ReceivingSnapshot {
    store: SnapshotStore,
    path: PathBuf,
    file: Arc<dyn DiskFile>,
    meta: Meta,
    length: u64,
    checksum: u32,
    attempt: u64,
    offset: u64,
    /// Everything before this offset is on disk.
    synced: u64,
    /// How much is written before the next sync.
    sync_bytes: u64,
    progress: Option<Progress>,
}

impl ReceivingSnapshot {
    /// How many bytes have been received. The next piece begins there.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Lets another thread read the file as it reaches the disk.
    pub(crate) fn follow(&mut self) -> Following {
        let cell_id = self.store.inner.cell_id;
        let file = Arc::clone(&self.file);
        let (following, progress) = Following::new(self.path.clone(), cell_id, file, self.length);
        self.progress = Some(progress);
        following
    }

    /// Adds the next piece.
    pub fn append(&mut self, piece: &[u8]) -> io::Result<()> {
        self.check_attempt()?;
        if piece.len() as u64 > self.length - self.offset {
            let message = format!("{} bytes were announced, but more arrived", self.length);
            return Err(SnapshotError::Refused(message).into());
        }
        self.file.write_all_at(piece, self.offset).map_err(SnapshotError::io("write", &self.path))?;
        self.offset += piece.len() as u64;
        if self.offset - self.synced >= self.sync_bytes {
            self.sync()?;
        }
        Ok(())
    }

    /// Checks that the file is the one that was announced. [`SnapshotStore::adopt`] then puts it in place. If
    /// it isn't, it is removed, so that the next attempt starts again.
    pub fn finish(self) -> io::Result<SnapshotFile> {
        self.finish_with::<()>(|| None).map(|(file, _)| file)
    }

    /// The same, and waits for the result of the reader that [follows](Self::follow) the file. If there is one, the
    /// file is not read again.
    pub(crate) fn finish_with<R>(
        mut self,
        reader: impl FnOnce() -> Option<(R, Verified)>,
    ) -> io::Result<(SnapshotFile, Option<R>)> {
        self.check_attempt()?;
        if self.offset != self.length {
            let message = format!("only {} of {} bytes arrived", self.offset, self.length);
            return Err(SnapshotError::Refused(message).into());
        }
        self.sync()?;
        let (read, verified) = reader().unzip();
        let checked = self.check(verified);
        if matches!(checked, Err(SnapshotError::Refused(_))) {
            remove(&*self.store.inner.disk, &self.path);
        }
        let file = checked?;
        // Before this lock was taken, a later attempt may have removed the file.
        let _placing = self.store.inner.placing.lock();
        self.check_attempt()?;
        self.store.inner.arriving.lock().keep(&file);
        Ok((file, read))
    }

    fn check(&self, verified: Option<Verified>) -> Result<SnapshotFile, SnapshotError> {
        let cell_id = self.store.inner.cell_id;
        let opened = SnapshotFile::open(&self.path, Arc::clone(&self.file), cell_id);
        let whole =
            opened.and_then(|file| if verified.is_some() { Ok(file) } else { file.verify().map(|()| file) });
        let file = whole.map_err(|error| match error {
            error @ SnapshotError::Io { .. } => error,
            // This replica's own folder is intact, so it needs no repair: the file only has to be sent again.
            SnapshotError::Damaged { offset, what, .. } => {
                SnapshotError::Refused(format!("byte {offset}: {what}"))
            }
            other => SnapshotError::Refused(other.to_string()),
        })?;
        if *file.meta() != self.meta || file.checksum() != self.checksum {
            return Err(SnapshotError::Refused("it is not the snapshot that was announced".to_owned()));
        }
        Ok(file)
    }

    /// How many bytes of an earlier attempt are certainly correct. After a crash, some may not be.
    fn whole_bytes(&self) -> Result<u64, SnapshotError> {
        let file = Arc::clone(&self.file);
        let checked = self.store.inner.arriving.lock().checked.take();
        let begun = SnapshotReader::begin(&self.path, file, self.store.inner.cell_id);
        let (mut reader, meta) = match begun {
            Ok(begun) => begun,
            Err(error @ SnapshotError::Io { .. }) => return Err(error),
            Err(_) => return Ok(0),
        };
        if meta != self.meta || reader.length > self.length {
            return Ok(0);
        }
        // Continues where an earlier attempt stood, unless the file is shorter now.
        if let Some(checked) = checked.filter(|checked| checked.offset <= reader.length) {
            reader.position = checked;
        }
        let ended = reader.skip_to_end();
        self.store.inner.arriving.lock().checked = Some(reader.position);
        match ended {
            // The end must not be cut off, because an earlier attempt may be installing this file.
            Ok(()) => Ok(reader.length),
            Err(SnapshotError::Damaged { .. }) => Ok(reader.position.offset),
            Err(error) => Err(error),
        }
    }

    /// Writes data again that can be read but may not be on disk. If syncing it failed, the operating system
    /// keeps it in memory and marks it as written, so that no later sync writes it (as in `log::recovery`).
    fn write_again(&mut self, whole: u64) -> io::Result<()> {
        self.offset = self.synced;
        while self.offset < whole {
            let mut piece = vec![0; (whole - self.offset).min(CHUNK_BYTES as u64) as usize];
            let read = self.file.read_exact_at(&mut piece, self.offset);
            read.map_err(SnapshotError::io("read", &self.path))?;
            self.append(&piece)?;
        }
        Ok(())
    }

    fn check_attempt(&self) -> Result<(), SnapshotError> {
        if self.store.inner.arriving.lock().attempt == self.attempt {
            return Ok(());
        }
        Err(SnapshotError::Refused("a later attempt has replaced it".to_owned()))
    }

    /// Data that can't be synced counts as not received.
    fn sync(&mut self) -> Result<(), SnapshotError> {
        let began = Instant::now();
        if let Err(error) = self.file.sync_data() {
            self.offset = self.synced;
            return Err(SnapshotError::io("sync", &self.path)(error));
        }
        self.synced = self.offset;
        self.sync_bytes = if began.elapsed() < FAST_SYNC { SMALL_SYNC_BYTES } else { SYNC_BYTES };
        if let Some(progress) = &self.progress {
            progress.advance_to(self.synced);
        }
        let mut arriving = self.store.inner.arriving.lock();
        if arriving.attempt == self.attempt {
            arriving.synced = self.synced;
        }
        Ok(())
    }
}
