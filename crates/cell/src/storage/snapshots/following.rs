//! Reads a snapshot while it is being received.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};

use super::format::SnapshotReader;
use super::{Meta, SnapshotBody};
use crate::storage::disk::DiskFile;

/// The reading side of a transfer.
pub(crate) struct Following {
    path: PathBuf,
    cell_id: u64,
    file: Arc<GrowingFile>,
}

/// The writing side. Dropping it makes further reads fail, so a reader never outlasts its transfer.
pub(super) struct Progress(Arc<GrowingFile>);

/// Proves that all checksums of the file are correct.
pub(crate) struct Verified(());

/// A read-only file whose reads wait for their bytes.
struct GrowingFile {
    file: Arc<dyn DiskFile>,
    length: u64,
    /// `None` once the transfer has ended.
    arrived: Mutex<Option<u64>>,
    changed: Condvar,
}

impl Following {
    /// Follows a file that will have this length.
    pub(super) fn new(path: PathBuf, cell_id: u64, file: Arc<dyn DiskFile>, length: u64) -> (Self, Progress) {
        let file =
            Arc::new(GrowingFile { file, length, arrived: Mutex::new(Some(0)), changed: Condvar::new() });
        (Self { path, cell_id, file: Arc::clone(&file) }, Progress(file))
    }

    /// Passes the body to `decode`, which has to read all of it. Blocks.
    pub(crate) fn read_body<R>(
        self,
        decode: impl FnOnce(&mut dyn Read, &Path, &Meta) -> io::Result<R>,
    ) -> io::Result<(R, Verified)> {
        let (reader, meta) = SnapshotReader::begin(&self.path, self.file, self.cell_id)?;
        let mut body = SnapshotBody::new(reader);
        let decoded = decode(&mut body, &self.path, &meta)?;
        match body.has_ended() {
            true => Ok((decoded, Verified(()))),
            false => Err(io::Error::other("the snapshot was not read to its end")),
        }
    }
}

impl Progress {
    pub(super) fn advance_to(&self, offset: u64) {
        self.0.set_arrived(Some(offset));
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.0.set_arrived(None);
    }
}

impl GrowingFile {
    fn set_arrived(&self, arrived: Option<u64>) {
        *self.arrived.lock() = arrived;
        self.changed.notify_all();
    }
}

impl DiskFile for GrowingFile {
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let end = offset + buffer.len() as u64;
        let mut arrived = self.arrived.lock();
        self.changed.wait_while(&mut arrived, |arrived| arrived.is_some_and(|arrived| arrived < end));
        arrived.ok_or_else(|| io::Error::other("the transfer was interrupted"))?;
        drop(arrived);
        self.file.read_exact_at(buffer, offset)
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.length)
    }

    fn evict(&self, from: u64, to: u64) {
        self.file.evict(from, to);
    }

    fn write_all_at(&self, _: &[u8], _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn set_length(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn fill_with_zeros(&self, _: u64, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync_data(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::sync::mpsc::channel;
    use std::time::Duration;

    use super::super::{SYNC_BYTES, SnapshotStore};
    use super::*;
    use crate::storage::disk::RealDisk;
    use crate::storage::log::Identity;

    #[test]
    fn a_reader_begins_before_the_end_and_notices_damage_and_interruptions() {
        for (is_damaged, is_interrupted) in [(false, false), (true, false), (false, true)] {
            let folder = tempfile::tempdir().unwrap();
            let store =
                SnapshotStore::open(Arc::new(RealDisk), folder.path(), Identity { cell_id: 1, replica: 1 })
                    .unwrap();
            let body = vec![7; SYNC_BYTES as usize + 1_000];
            let sent = store.write(Meta::default(), |writer| writer.write_all(&body)).unwrap();
            let mut bytes = sent.read_at(0, usize::MAX).unwrap();
            let (first, last) = bytes.split_at_mut(SYNC_BYTES as usize);
            last[500] ^= u8::from(is_damaged);

            let mut receiving = store.receive(Meta::default(), sent.length(), sent.checksum()).unwrap();
            let (following, (began, has_begun)) = (receiving.follow(), channel());
            let reader = std::thread::spawn(move || {
                following.read_body(|body, _, _| {
                    began.send(body.read(&mut [0])?).unwrap();
                    io::copy(body, &mut io::sink())
                })
            });
            receiving.append(first).unwrap();
            assert_eq!(has_begun.recv_timeout(Duration::from_secs(60)), Ok(1));
            if is_interrupted {
                drop(receiving);
                assert!(reader.join().unwrap().is_err());
                continue;
            }
            receiving.append(last).unwrap();
            let finished = receiving.finish_with(|| reader.join().unwrap().ok());
            let expected = (!is_damaged).then_some(Some(body.len() as u64 - 1));
            assert_eq!(finished.ok().map(|(_, read)| read), expected);
        }
    }
}
