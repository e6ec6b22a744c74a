//! The audit log: who changed what (docs/logging.md).
//!
//! Callers put records into a queue, and a thread writes them, so that a slow disk delays nobody. The queue has
//! a limit. If the log cannot be written, changes continue, and records beyond the limit are lost and counted.

mod record;
mod writer;
mod rotating_file;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

pub use self::record::{Change, KeyspaceChange, Record, Sender};
use self::rotating_file::RotatingFile;
use self::writer::Sink;

/// Maximum size of the records that wait to be written, by estimate. At a thousand changes a second, this is
/// about a minute.
const MAX_QUEUE_BYTES: usize = 16 << 20;

/// How long an operator is told of lost records.
const TELL_LOST: Duration = Duration::from_secs(24 * 3_600);

/// Where a replica writes its audit log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum AuditOptions {
    /// Standard output.
    StandardOutput,
    /// A file, which is rotated when it is full.
    File {
        /// The file. Full files are called `<file>.1`, `<file>.2`, …, newest first.
        path: PathBuf,
        /// Size at which a file is full.
        max_bytes: u64,
        /// Number of full files to keep, at least 1.
        keep: u32,
    },
}

/// The replica that writes the log.
#[derive(Clone, Debug)]
pub struct Origin {
    pub cell: String,
    pub replica: u64,
}

/// Accepts records. Clones share the queue. When the last one is dropped, the thread writes what is left, and
/// ends.
#[derive(Clone)]
pub struct AuditLog(Arc<Handle>);

struct Handle(Arc<Shared>);

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    changed: Condvar,
    health: Mutex<Health>,
}

/// What is wrong with the log.
#[derive(Default)]
struct Health {
    /// Why it cannot be written now.
    failure: Option<String>,
    /// How many records were lost since the replica started.
    lost: u64,
    /// When the last one was.
    last_lost: Option<Instant>,
}

#[derive(Default)]
struct Queue {
    records: Vec<Record>,
    /// Size of the records that are not written yet, including those that the thread has taken.
    bytes: usize,
    /// How many records did not fit, and are not reported in the log yet.
    lost: u64,
    closing: bool,
}

impl Health {
    fn note_lost(&mut self, records: u64) {
        self.lost += records;
        self.last_lost = Some(Instant::now());
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.0.queue.lock().closing = true;
        self.0.changed.notify_all();
    }
}

impl AuditLog {
    /// Opens the log, and starts its thread.
    pub fn open(options: &AuditOptions, origin: Origin) -> io::Result<AuditLog> {
        match options {
            AuditOptions::StandardOutput => Self::start(io::stdout(), origin),
            AuditOptions::File { path, max_bytes, keep } => {
                Self::start(RotatingFile::open(path.clone(), *max_bytes, *keep)?, origin)
            }
        }
    }

    fn start(sink: impl Sink, origin: Origin) -> io::Result<AuditLog> {
        let shared = Arc::new(Shared::default());
        let of_thread = Arc::clone(&shared);
        std::thread::Builder::new()
            .name("audit".to_owned())
            .spawn(move || writer::run(&of_thread, sink, &origin))?;
        Ok(AuditLog(Arc::new(Handle(shared))))
    }

    /// Accepts records, or counts them as lost if too many wait already. Never waits for the disk.
    pub fn write(&self, records: impl IntoIterator<Item = Record>) {
        let shared = &self.0.0;
        let mut queue = shared.queue.lock();
        let was_idle = queue.records.is_empty() && queue.lost == 0;
        for record in records {
            let bytes = record.bytes();
            if queue.bytes + bytes > MAX_QUEUE_BYTES {
                queue.lost += 1;
            } else {
                queue.bytes += bytes;
                queue.records.push(record);
            }
        }
        let must_wake = was_idle && (!queue.records.is_empty() || queue.lost > 0);
        drop(queue);
        if must_wake {
            shared.changed.notify_all();
        }
    }

    /// What an operator should know about the log, if anything.
    pub fn problem(&self) -> Option<String> {
        let health = self.0.0.health.lock();
        let lost = health.lost;
        if let Some(failure) = &health.failure {
            return Some(format!(
                "the audit log cannot be written: {failure}; changes continue, and their records are \
                 buffered in memory until the buffer is full"
            ));
        }
        let was_recent = health.last_lost.is_some_and(|last| last.elapsed() < TELL_LOST);
        was_recent.then(|| {
            format!(
                "{lost} audit records were lost since the replica started, because the audit log could \
                 not be written"
            )
        })
    }

    /// As if this many records had been lost.
    #[cfg(test)]
    pub(crate) fn note_lost(&self, records: u64) {
        self.0.0.health.lock().note_lost(records);
    }

    /// Waits until all accepted records are written, but no longer than `limit`. Blocks.
    pub fn flush(&self, limit: Duration) {
        let until = Instant::now() + limit;
        let mut queue = self.0.0.queue.lock();
        while queue.bytes > 0 || queue.lost > 0 {
            if self.0.0.changed.wait_until(&mut queue, until).timed_out() {
                tracing::warn!(
                    bytes = queue.bytes,
                    "the last audit records were not written within {limit:?}"
                );
                return;
            }
        }
    }
}

impl std::fmt::Debug for AuditLog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("AuditLog")
    }
}

#[cfg(test)]
mod tests;
