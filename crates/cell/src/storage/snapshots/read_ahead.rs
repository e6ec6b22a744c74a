//! Reads and checks a snapshot on one thread while another one decodes it.

use std::io::{self, Cursor, Read};
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;

use super::SnapshotFile;

/// A smaller snapshot is not worth a thread.
const LEAST_BYTES: u64 = 16 << 20;
/// How many chunks may wait for the decoder.
const CHUNKS_AHEAD: usize = 32;

impl SnapshotFile {
    /// Passes the body to `decode`. Blocks.
    pub(crate) fn read_body<R>(&self, decode: impl FnOnce(&mut dyn Read) -> io::Result<R>) -> io::Result<R> {
        let mut body = self.body()?;
        if self.length() < LEAST_BYTES {
            return decode(&mut body);
        }
        thread::scope(|scope| {
            let (sender, chunks) = sync_channel(CHUNKS_AHEAD);
            // After an error the decoder drops the receiver, which ends this.
            let read = move || {
                std::iter::from_fn(|| body.take_chunk().transpose()).all(|chunk| sender.send(chunk).is_ok())
            };
            thread::Builder::new().name("snapshot-reader".to_owned()).spawn_scoped(scope, read)?;
            decode(&mut Chunks { chunks, current: Cursor::default() })
        })
    }
}

struct Chunks {
    chunks: Receiver<io::Result<Vec<u8>>>,
    current: Cursor<Vec<u8>>,
}

impl Read for Chunks {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.current.position() == self.current.get_ref().len() as u64 {
            let Ok(chunk) = self.chunks.recv() else { return Ok(0) };
            self.current = Cursor::new(chunk?);
        }
        self.current.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::sync::Arc;

    use super::super::{Meta, SnapshotStore};
    use super::*;
    use crate::storage::disk::RealDisk;
    use crate::storage::log::Identity;

    #[test]
    fn a_large_body_arrives_whole_or_with_its_damage() {
        let folder = tempfile::tempdir().unwrap();
        let store =
            SnapshotStore::open(Arc::new(RealDisk), folder.path(), Identity { cell_id: 1, replica: 1 })
                .unwrap();
        let body = b"seven b".repeat(LEAST_BYTES as usize / 7 + 1);
        let file = store.write(Meta::default(), |writer| writer.write_all(&body)).unwrap();
        assert!(file.read_body(|body| io::read_to_string(body)).unwrap().as_bytes() == body);
        assert_eq!(file.read_body(|body| body.read(&mut [0])).unwrap(), 1);
        file.inner.file.write_all_at(b"!", LEAST_BYTES - 100).unwrap();
        let error = file.read_body(|body| io::copy(body, &mut io::sink())).unwrap_err();
        assert!(error.to_string().contains("checksum"), "{error}");
    }
}
