//! Decodes the first snapshot of a new replica while it arrives.
//!
//! A replica that has a state decodes only when it installs a snapshot, because it first has to free some of that state.

use std::io;
use std::sync::Arc;
use std::thread;

use super::snapshot_codec::{self, Room};
use super::state_machine::{AppliedState, StateMachine};
use crate::storage::disk::{self, Disk};
use crate::storage::snapshots::{ReceivingSnapshot, SnapshotFile, Verified};

type Decoder = Box<dyn FnOnce() -> Option<(AppliedState, Verified)> + Send>;

/// A snapshot that may be being decoded.
pub(crate) struct Preload {
    machine: Arc<StateMachine>,
    disk: Arc<dyn Disk>,
    /// Waits for the result. After an error the file is read again, which reports it.
    decoder: Option<Decoder>,
}

/// Keeps a decoded snapshot ready for its installation, and frees it if that does not happen.
pub(crate) struct Preloaded {
    machine: Arc<StateMachine>,
    disk: Arc<dyn Disk>,
}

impl Preload {
    pub(crate) fn begin(
        receiving: &mut ReceivingSnapshot,
        machine: Arc<StateMachine>,
        disk: Arc<dyn Disk>,
        newest_version: u32,
    ) -> Preload {
        // Only the first transfer is decoded, so that no two states are in memory at once.
        let is_first = machine.next_index() == 0 && machine.claim_preload();
        let decoder =
            is_first.then(|| decoder(receiving, machine.install_limit(), &*disk, newest_version)).flatten();
        Preload { machine, disk, decoder }
    }

    /// Completes the transfer. Blocks.
    pub(crate) fn finish(
        self,
        receiving: ReceivingSnapshot,
    ) -> io::Result<(SnapshotFile, Option<Preloaded>)> {
        let Preload { machine, disk, decoder } = self;
        let (file, decoded) = receiving.finish_with(|| decoder?())?;
        let Some(decoded) = decoded else { return Ok((file, None)) };
        *machine.preloaded.lock() = Some(decoded);
        Ok((file, Some(Preloaded { machine, disk })))
    }
}

fn decoder(
    receiving: &mut ReceivingSnapshot,
    most_bytes: u64,
    disk: &dyn Disk,
    newest_version: u32,
) -> Option<Decoder> {
    let following = receiving.follow();
    let decode = move || {
        let decoded = following.read_body(|body, path, meta| {
            snapshot_codec::decode(body, path, meta, newest_version, Room::Bytes(most_bytes))
        });
        decoded.ok()
    };
    if !disk.blocks() {
        return Some(Box::new(decode));
    }
    let thread = thread::Builder::new().name("snapshot-decoder".to_owned()).spawn(decode).ok()?;
    Some(Box::new(move || thread.join().ok()?))
}

impl Drop for Preloaded {
    fn drop(&mut self) {
        if let Some(unused) = self.machine.preloaded.lock().take() {
            disk::drop_in_background(&*self.disk, unused);
        }
    }
}
