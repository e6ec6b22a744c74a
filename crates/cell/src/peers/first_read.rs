//! The earliest revision that the running replicas know their cell to have had (guarantee E-3).
//!
//! A rollback of the cell's disks restarts all replicas. A client that saw a higher revision before their first read has
//! therefore lost changes, even if the cell has passed that revision again.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A linearizable read of the revision, which began at most `age` before `at`.
#[derive(Clone, Copy)]
struct Read {
    revision: u64,
    age: Duration,
    at: Instant,
}

pub(crate) struct FirstRead {
    started: Instant,
    earliest: Mutex<Option<Read>>,
}

impl FirstRead {
    pub(crate) fn new() -> Self {
        Self { started: Instant::now(), earliest: Mutex::default() }
    }

    /// To be called after each barrier.
    pub(crate) fn note_own(&self, revision: impl FnOnce() -> u64) {
        let read = || Read { revision: revision(), age: Duration::ZERO, at: self.started };
        self.earliest.lock().get_or_insert_with(read);
    }

    /// Takes over the read of the leader, which was `asked` for it then. This replica may have started much later.
    pub(crate) fn adopt(&self, revision: u64, age: Duration, asked: Instant) {
        let mut earliest = self.earliest.lock();
        earliest.take_if(|own| revision < own.revision);
        earliest.get_or_insert(Read { revision, age, at: asked });
    }

    /// The revision, and at most how long ago the cell had it.
    pub(crate) fn get(&self) -> Option<(u64, Duration)> {
        let read = (*self.earliest.lock())?;
        Some((read.revision, read.age.saturating_add(read.at.elapsed())))
    }
}
