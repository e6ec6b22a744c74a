//! The thread that writes the audit log.

use std::io::{self, Write};
use std::vec::Drain;

use bramah_cell::WallClock;
use bramah_cell::internal::Backoff;

use super::record::Encoder;
use super::{Origin, Record, Shared};

/// Lines are written together up to about this size.
const WRITE_BYTES: usize = 64 << 10;

/// What lines are written to.
pub(super) trait Sink: Send + 'static {
    /// Prepares for whole lines of this length.
    fn begin(&mut self, _length: usize) -> io::Result<()> {
        Ok(())
    }

    /// Writes a part of them, and returns how much.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize>;
}

impl Sink for io::Stdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // The standard output of this process has a buffer, which would keep the end of a line for later.
        let mut output = self.lock();
        output.write_all(bytes)?;
        output.flush()?;
        Ok(bytes.len())
    }
}

/// Writes records until the queue is closed and empty, or cannot be written after it was closed.
pub(super) fn run(shared: &Shared, mut sink: impl Sink, origin: &Origin) {
    let mut records = Vec::new();
    let mut lines = Vec::new();
    let mut encoder = Encoder::new(origin);
    loop {
        let lost = {
            let mut queue = shared.queue.lock();
            while queue.records.is_empty() && queue.lost == 0 {
                if queue.closing {
                    return;
                }
                shared.changed.wait(&mut queue);
            }
            std::mem::swap(&mut queue.records, &mut records);
            queue.lost
        };
        let mut left = records.drain(..);
        while let Some(bytes) = next_lines(&mut left, &mut encoder, &mut lines) {
            if !write(shared, &mut sink, &lines) {
                return;
            }
            shared.queue.lock().bytes -= bytes;
        }
        if lost > 0 {
            tracing::error!(
                records = lost,
                "audit records were lost, because the audit log could not be written"
            );
            shared.health.lock().note_lost(lost);
            lines.clear();
            encoder.encode_lost(WallClock::system().now_ms(), lost, &mut lines);
            if !write(shared, &mut sink, &lines) {
                return;
            }
            shared.queue.lock().lost -= lost;
        }
        // Somebody may wait until everything is written.
        shared.changed.notify_all();
    }
}

/// Encodes the next records. Returns their size in the queue, or `None` if there are none left.
fn next_lines(left: &mut Drain<'_, Record>, encoder: &mut Encoder<'_>, lines: &mut Vec<u8>) -> Option<usize> {
    lines.clear();
    let mut bytes = 0;
    while lines.len() < WRITE_BYTES
        && let Some(record) = left.next()
    {
        bytes += record.bytes();
        encoder.encode(&record, lines);
    }
    (bytes > 0).then_some(bytes)
}

/// Writes the lines, and tries until it succeeds. After an error it continues where it stopped, so that no line
/// is cut off. Returns `false` if the log was closed meanwhile.
fn write(shared: &Shared, sink: &mut impl Sink, lines: &[u8]) -> bool {
    let mut written = 0;
    let mut backoff = Backoff::default();
    while written < lines.len() {
        let result = match written {
            0 => sink.begin(lines.len()).and_then(|()| sink.write(lines)),
            _ => sink.write(&lines[written..]),
        };
        let result = match result {
            Ok(0) => Err(io::ErrorKind::WriteZero.into()),
            result => result,
        };
        match result {
            Ok(length) => {
                written += length;
                if shared.health.lock().failure.take().is_some() {
                    tracing::info!("the audit log can be written again");
                }
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => {
                if shared.health.lock().failure.is_none() {
                    shared.health.lock().failure = Some(error.to_string());
                    tracing::error!(%error, "the audit log cannot be written: changes continue, and their records are \
                         buffered in memory until the buffer is full");
                }
                if shared.queue.lock().closing {
                    return false;
                }
                std::thread::sleep(backoff.fail());
            }
        }
    }
    true
}
