//! What probes tell about the cell besides the link: the progress of its backups, other cells of its name, whether
//! its leader loses packets, and whether all replicas were down.

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bramah_wire::v1::PeerBackups;
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::Status;
use tonic::metadata::MetadataValue;

use crate::backup::BackupProgress;
use crate::clock::WallClock;
use crate::memory::Memory;

/// Marks the refusal of a replica whose cell has the same name as the caller's.
const NAMESAKE: &str = "bramah-namesake";

/// For how long another cell is reported after its last sign. Its replicas call twice a second.
const NAMESAKE_MEMORY: Duration = Duration::from_secs(15);

/// For how long a leader's report of packet loss holds. Its next answer may take seconds.
const LOSSY_LEADER_MEMORY: Duration = Duration::from_secs(10);

/// How far the clock of a member may be ahead.
const CLOCK_DIFFERENCE_MS: u64 = 60_000;

#[derive(Default)]
pub(crate) struct Gossip {
    /// `None` if this replica makes no backups.
    pub(crate) backups: Mutex<Option<BackupProgress>>,
    /// `None` if this replica has no memory limit.
    pub(crate) memory: Mutex<Option<Memory>>,
    /// Another replica has said so. See [`Local::cell_has_run`](super::connection::Local::cell_has_run).
    pub(super) cell_has_run: AtomicBool,
    namesake: Mutex<Option<(String, Instant)>>,
    lossy_leader: Mutex<Option<Instant>>,
}

impl Gossip {
    pub(super) fn hear_of_lossy_leader(&self) {
        *self.lossy_leader.lock() = Some(Instant::now());
    }

    pub(super) fn has_lossy_leader(&self) -> bool {
        self.lossy_leader.lock().is_some_and(|at| at.elapsed() < LOSSY_LEADER_MEMORY)
    }

    pub(super) fn hear_of_backups(&self, theirs: &PeerBackups, clock: &WallClock) {
        if let Some(ours) = &mut *self.backups.lock() {
            ours.merge(theirs, clock.now_ms() + CLOCK_DIFFERENCE_MS);
        }
    }

    /// Where a replica of another cell with the same name was seen in the last seconds.
    pub(crate) fn namesake(&self) -> Option<String> {
        let seen = self.namesake.lock().clone();
        seen.filter(|(_, at)| at.elapsed() < NAMESAKE_MEMORY).map(|(address, _)| address)
    }

    /// Notes that the replica at `address` is refused because it belongs to such a cell, and tells it so.
    pub(crate) fn refuse_namesake(&self, address: &str, mut refusal: Status) -> Status {
        self.note_namesake(address);
        refusal.metadata_mut().insert(NAMESAKE, MetadataValue::from_static("1"));
        refusal
    }

    /// Notes the refusal of the replica at `address`.
    pub(super) fn hear_refusal(&self, address: &str, refusal: &Status) {
        if refusal.metadata().contains_key(NAMESAKE) {
            self.note_namesake(address);
        }
    }

    fn note_namesake(&self, address: &str) {
        if self.namesake().is_none() {
            tracing::error!(address, "a replica of another cell with the same name runs at this address");
        }
        *self.namesake.lock() = Some((address.to_owned(), Instant::now()));
    }
}
