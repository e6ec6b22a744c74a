//! Writes a snapshot from a stream. The file is either complete or missing.

use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::format::{ChunkWriter, encode_head};
use super::{Meta, PARTIAL, SYNC_BYTES, SnapshotError, SnapshotFile, SnapshotStore, name_of, remove};
use crate::storage::disk::{Access, DiskFile};

impl SnapshotStore {
    /// Writes a snapshot with `fill` and puts it in place. If this fails, the older snapshot stays as it was.
    /// If a newer one was put in place meanwhile, that one stays, and the new file exists as long as its
    /// handles.
    pub fn write(
        &self,
        meta: Meta,
        fill: impl FnOnce(&mut SnapshotWriter) -> io::Result<()>,
    ) -> io::Result<SnapshotFile> {
        let number = self.inner.written.fetch_add(1, Ordering::Relaxed);
        let path = self.inner.folder.join(format!("{}.{number}{PARTIAL}", name_of(&meta)));
        let file = self.inner.disk.open(&path, Access::Create).map_err(SnapshotError::io("create", &path))?;
        let head = encode_head(self.inner.cell_id, &meta)
            .map_err(|error| SnapshotError::io("write", &path)(io::Error::other(error)))?;
        let partial = PartialFile { store: self.clone(), path, file, offset: 0, synced: 0, placed: false };
        let mut writer = SnapshotWriter(ChunkWriter::begin(&head, partial)?);
        fill(&mut writer)?;
        Ok(writer.0.finish()?.place()?)
    }
}

/// A snapshot that is being written. Dropping it before it is finished removes the file.
pub struct SnapshotWriter(ChunkWriter<PartialFile>);

impl Write for SnapshotWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    /// Syncs the chunks that are full.
    fn flush(&mut self) -> io::Result<()> {
        self.0.output.flush()
    }
}

/// The file of a snapshot under its temporary name. Flushing syncs it.
struct PartialFile {
    store: SnapshotStore,
    path: PathBuf,
    file: Arc<dyn DiskFile>,
    offset: u64,
    synced: u64,
    placed: bool,
}

impl Write for PartialFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write_all_at(bytes, self.offset).map_err(SnapshotError::io("write", &self.path))?;
        self.offset += bytes.len() as u64;
        if self.offset - self.synced >= SYNC_BYTES {
            self.flush()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.sync_data().map_err(SnapshotError::io("sync", &self.path))?;
        self.synced = self.offset;
        Ok(())
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        if !self.placed {
            remove(&*self.store.inner.disk, &self.path);
        }
    }
}

impl PartialFile {
    /// The file must be complete and synced.
    fn place(mut self) -> Result<SnapshotFile, SnapshotError> {
        let inner = &*self.store.inner;
        let file = SnapshotFile::open(&self.path, Arc::clone(&self.file), inner.cell_id)?;
        let _placing = inner.placing.lock();
        let newest = self.store.newest();
        if newest.as_ref().is_some_and(|newest| newest.meta().last_log_id > file.meta().last_log_id) {
            return Ok(file);
        }
        let path = inner.folder.join(name_of(file.meta()));
        inner.disk.rename(&self.path, &path).map_err(SnapshotError::io("rename", &self.path))?;
        self.placed = true;
        self.store.set_newest(path, &file, newest.as_ref())?;
        Ok(self.store.newest().unwrap_or(file))
    }
}
