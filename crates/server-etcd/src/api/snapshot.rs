//! `Maintenance.Snapshot`: the keyspace as a file that etcd can restore.

use std::io::{self, Write};
use std::time::Duration;

use bramah_etcd::framing::frame;
use bramah_etcd::snapshot::{STORAGE_VERSION, Writer};
use bramah_etcd::{Code, Status, pb};
use bramah_machine::keyspace::{Error, Keyspace};
use bramah_server_front::admission::SLOW_CLIENT_LIMIT;
use bramah_server_front::etcd::CALL_LIMIT;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;

use crate::audit::report_snapshot;
use crate::messages::exchange::{Answer, CHUNK_BYTES, cut_off};
use crate::service::{Handler, Needs};

/// How many snapshots a process sends at a time. Each takes a thread, and keeps an old state of the keyspace in memory.
static PLACES: Semaphore = Semaphore::const_new(2);

/// How long a client may take for all pieces.
const TOTAL_LIMIT: Duration = Duration::from_secs(3_600);

/// How many pieces wait in each of the two queues between the thread and the client.
const QUEUED_PIECES: usize = 4;

const TOO_SLOW: Status = Status::of(Code::DeadlineExceeded, "the snapshot was read too slowly");

impl Handler {
    pub(crate) async fn snapshot(&self) -> Result<Answer, Status> {
        // Whoever may not have a snapshot takes no place, and whoever waits for one keeps no old state.
        self.administered().await?;
        let Ok(Ok(place)) = timeout(CALL_LIMIT, PLACES.acquire()).await else {
            return Err(Error::TooManyRequests.into());
        };
        let keyspace = self.administered().await?;
        report_snapshot(&self.etcd.front.observer, &self.caller, keyspace.store().revision());
        let header = self.etcd.header(keyspace.store().revision());
        let (sender, pieces) = mpsc::channel(QUEUED_PIECES);
        let written = tokio::task::spawn_blocking(move || (write(&keyspace, header, sender), drop(place)).0);
        let (sender, responses) = mpsc::channel(QUEUED_PIECES);
        // Nobody polls the answer while its client does not read, so another task has to keep the time.
        let permit = self.cell().view_permit();
        let relayed = tokio::spawn(async move { permit.guard(relay(pieces, sender)).await });
        let end = async move {
            match (relayed.await, written.await) {
                (Ok(Ok(true)), Ok(Ok(()))) => None,
                (Ok(Ok(false)), _) => Some(Err(TOO_SLOW)),
                (Ok(Err(revoked)), _) => Some(Err(cut_off(revoked))),
                _ => Some(Err(Status::STOPPED)),
            }
        };
        let end = stream::once(end).filter_map(std::future::ready);
        // It is a copy of the state, which an outage does not change.
        Ok(self.streaming(Needs::Nothing, ReceiverStream::new(responses).map(Ok).chain(end)))
    }
}

/// Returns whether the client took all pieces in time. If not, dropping their queue ends the thread that writes them.
async fn relay(mut pieces: mpsc::Receiver<Bytes>, client: mpsc::Sender<Bytes>) -> bool {
    let all = async {
        while let Some(piece) = pieces.recv().await {
            if client.send_timeout(piece, SLOW_CLIENT_LIMIT).await.is_err() {
                return false;
            }
        }
        true
    };
    timeout(TOTAL_LIMIT, all).await.unwrap_or(false)
}

fn write(keyspace: &Keyspace, header: pb::Header, sender: mpsc::Sender<Bytes>) -> io::Result<()> {
    let writer = Writer::new(keyspace);
    writer.write_to(Pieces { sender, header, remaining_bytes: writer.database_bytes(), blob: Vec::new() })
}

/// Cuts a file into responses.
struct Pieces {
    sender: mpsc::Sender<Bytes>,
    header: pb::Header,
    /// As in etcd, this does not count the SHA-256, which has the last response to itself.
    remaining_bytes: u64,
    blob: Vec<u8>,
}

impl Write for Pieces {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.blob.len() == CHUNK_BYTES {
            self.flush()?;
        }
        let taken = bytes.len().min(CHUNK_BYTES - self.blob.len());
        self.blob.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.blob.is_empty() {
            return Ok(());
        }
        self.remaining_bytes = self.remaining_bytes.saturating_sub(self.blob.len() as u64);
        let response = pb::SnapshotResponse {
            header: Some(self.header),
            remaining_bytes: self.remaining_bytes,
            blob: std::mem::take(&mut self.blob).into(),
            version: STORAGE_VERSION.to_owned(),
        };
        self.sender.blocking_send(frame(&response)).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_client_that_stops_reading_ends_the_writer() {
        let ((writer, pieces), (client, _unread)) = (mpsc::channel(1), mpsc::channel(1));
        let relayed = tokio::spawn(relay(pieces, client));
        let began = tokio::time::Instant::now();
        while writer.send(Bytes::new()).await.is_ok() {}
        assert_eq!(began.elapsed().as_secs(), SLOW_CLIENT_LIMIT.as_secs());
        assert!(!relayed.await.expect("it does not panic"));
    }
}
