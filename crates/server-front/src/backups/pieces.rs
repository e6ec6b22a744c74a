//! The bytes of a backup, written on a thread for blocking work and read by an async task. Log entries are
//! applied meanwhile.

use std::io::{self, Write};
use std::time::{Duration, Instant};

use bramah_cell::ViewPermit;
use bramah_cell::backup::Backup;
use bytes::Bytes;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::mpsc::{self, Receiver, Sender};

/// The size of each piece except the last one.
const PIECE_BYTES: usize = 256 << 10;
/// How many pieces may wait for the reader.
const PIECES_AHEAD: usize = 8;
/// How long the reader may take for a piece. A view of the state takes more memory the longer it exists.
const STALL_LIMIT: Duration = Duration::from_secs(180);
/// Pause before the thread looks again whether there is room.
const PAUSE: Duration = Duration::from_millis(5);

/// The pieces of one backup, in their order.
#[derive(Debug)]
pub struct Pieces {
    /// `None` is the last message of a complete backup.
    pieces: Receiver<io::Result<Option<Bytes>>>,
    ended: bool,
}

impl Pieces {
    /// Begins to write the backup. `permit` is dropped when its thread ends.
    pub fn of(backup: Backup, permit: impl Send + 'static) -> Self {
        Self::written_by(permit, backup.permit(), STALL_LIMIT, move |output| backup.write(output))
    }

    fn written_by(
        permit: impl Send + 'static,
        view: ViewPermit,
        stall_limit: Duration,
        write: impl FnOnce(&mut PieceWriter) -> io::Result<()> + Send + 'static,
    ) -> Self {
        let (sender, pieces) = mpsc::channel(PIECES_AHEAD);
        tokio::task::spawn_blocking(move || {
            let mut output =
                PieceWriter { sender, view, stall_limit, piece: Vec::with_capacity(PIECE_BYTES) };
            let written = write(&mut output).and_then(|()| output.finish());
            if let Err(error) = written {
                // If this does not arrive either, the reader misses the last message.
                let _ = output.send(Err(error));
            }
            drop(permit);
        });
        Self { pieces, ended: false }
    }

    /// The next piece, or `None` after a complete backup.
    pub async fn next(&mut self) -> Option<io::Result<Bytes>> {
        if self.ended {
            return None;
        }
        let piece = self.pieces.recv().await;
        self.ended = !matches!(piece, Some(Ok(Some(_))));
        match piece {
            Some(piece) => piece.transpose(),
            None => Some(Err(io::Error::new(io::ErrorKind::TimedOut, "the backup was read too slowly"))),
        }
    }
}

/// Collects bytes into pieces.
struct PieceWriter {
    sender: Sender<io::Result<Option<Bytes>>>,
    view: ViewPermit,
    stall_limit: Duration,
    piece: Vec<u8>,
}

impl PieceWriter {
    fn end_piece(&mut self) -> io::Result<()> {
        let piece = std::mem::replace(&mut self.piece, Vec::with_capacity(PIECE_BYTES));
        if piece.is_empty() { Ok(()) } else { self.send(Ok(Some(piece.into()))) }
    }

    fn finish(&mut self) -> io::Result<()> {
        self.end_piece()?;
        self.send(Ok(None))
    }

    /// Waits for room, but not for ever, so that a reader that stands still does not keep the thread.
    fn send(&self, mut message: io::Result<Option<Bytes>>) -> io::Result<()> {
        let until = Instant::now() + self.stall_limit;
        loop {
            // The last message is sent after the view has been dropped.
            if matches!(message, Ok(Some(_))) {
                self.view.check()?;
            }
            message = match self.sender.try_send(message) {
                Ok(()) => return Ok(()),
                Err(TrySendError::Closed(_)) => return Err(io::ErrorKind::BrokenPipe.into()),
                Err(TrySendError::Full(message)) => message,
            };
            if Instant::now() >= until {
                return Err(io::ErrorKind::TimedOut.into());
            }
            std::thread::sleep(PAUSE);
        }
    }
}

impl Write for PieceWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = bytes.len().min(PIECE_BYTES - self.piece.len());
        self.piece.extend_from_slice(&bytes[..length]);
        if self.piece.len() == PIECE_BYTES {
            self.end_piece()?;
        }
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(any(test, feature = "testing"))]
impl Pieces {
    /// One piece, and then the error `damaged`.
    pub fn broken_off() -> Self {
        Pieces::written_by((), ViewPermit::default(), STALL_LIMIT, |output| {
            output.write_all(&vec![0; PIECE_BYTES + 1])?;
            Err(io::Error::other("damaged"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn all(mut pieces: Pieces) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        while let Some(piece) = pieces.next().await {
            bytes.extend_from_slice(&piece?);
        }
        Ok(bytes)
    }

    #[tokio::test]
    async fn pieces_are_the_whole_or_end_with_an_error() {
        let bytes: Vec<u8> = (0..3 * PIECE_BYTES as u32 + 5).map(|number| number as u8).collect();
        let written = bytes.clone();
        let whole = Pieces::written_by((), ViewPermit::default(), STALL_LIMIT, move |output| {
            output.write_all(&written)
        });
        assert_eq!(all(whole).await.expect("it is whole"), bytes);
        assert_eq!(all(Pieces::broken_off()).await.expect_err("it fails").to_string(), "damaged");
    }

    /// A reader that stands still keeps neither the thread nor the permit, and does not take a part for all.
    #[tokio::test]
    async fn a_reader_that_stands_still_is_given_up() {
        let (permit, mut dropped) = mpsc::channel::<()>(1);
        let more_than_waits = vec![0; (PIECES_AHEAD + 2) * PIECE_BYTES];
        let pieces =
            Pieces::written_by(permit, ViewPermit::default(), Duration::from_millis(10), move |output| {
                output.write_all(&more_than_waits)
            });
        assert!(dropped.recv().await.is_none(), "the thread has ended");
        assert_eq!(all(pieces).await.expect_err("the end is missing").kind(), io::ErrorKind::TimedOut);
    }
}
