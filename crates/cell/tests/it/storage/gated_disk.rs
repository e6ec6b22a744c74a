//! The real disk behind a gate: while it is shut, syncs wait.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, PoisonError};

use bramah_cell::disk::{Access, Disk, DiskFile, Lock, RealDisk, Wake, Worker};

/// The disk; clones share the gate.
#[derive(Clone, Default)]
pub(crate) struct GatedDisk {
    pub(crate) gate: Arc<Gate>,
}

#[derive(Default)]
pub(crate) struct Gate {
    state: Mutex<GateState>,
    changed: Condvar,
}

#[derive(Default)]
pub(crate) struct GateState {
    pub(crate) shut: bool,
    /// Syncs that may pass although the gate is shut.
    pub(crate) permits: u64,
    /// Syncs that wait, and those that have passed.
    pub(crate) waiting: u64,
    pub(crate) passed: u64,
    /// Syncs fail.
    pub(crate) broken: bool,
    /// Reads wait, too.
    pub(crate) reads_shut: bool,
    pub(crate) reads_waiting: u64,
    /// Nothing more can be laid out.
    pub(crate) full: bool,
    /// Snapshots that are written here wait before they are put in place.
    pub(crate) snapshots_shut: bool,
    /// They wait, or find no space, before their first byte.
    pub(crate) new_snapshots_shut: bool,
    pub(crate) full_for_snapshots: bool,
    pub(crate) full_for_received: bool,
    pub(crate) snapshots_begun: u64,
    /// The ranges that were released from the page cache.
    pub(crate) evicted: Vec<(u64, u64)>,
    /// Reads that include this byte of this file fail.
    pub(crate) bad_sector: Option<(PathBuf, u64)>,
}

impl Gate {
    pub(crate) fn change(&self, change: impl FnOnce(&mut GateState)) {
        change(&mut self.state.lock().unwrap_or_else(PoisonError::into_inner));
        self.changed.notify_all();
    }

    pub(crate) fn wait_until(&self, condition: impl Fn(&GateState) -> bool) {
        let state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        drop(self.changed.wait_while(state, |state| !condition(state)));
    }

    pub(crate) fn passed(&self) -> u64 {
        self.state.lock().unwrap_or_else(PoisonError::into_inner).passed
    }

    pub(crate) fn snapshots_begun(&self) -> u64 {
        self.state.lock().unwrap_or_else(PoisonError::into_inner).snapshots_begun
    }

    fn begin_snapshot(&self) -> io::Result<()> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.snapshots_begun += 1;
        let state = self
            .changed
            .wait_while(state, |state| state.new_snapshots_shut)
            .unwrap_or_else(PoisonError::into_inner);
        if state.full_for_snapshots { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn is_full(&self) -> bool {
        self.state.lock().unwrap_or_else(PoisonError::into_inner).full
    }

    fn pass(&self) -> io::Result<()> {
        self.change(|state| state.waiting += 1);
        self.wait_until(|state| !state.shut || state.permits > 0);
        let mut broken = false;
        self.change(|state| {
            state.permits = state.permits.saturating_sub(1);
            state.waiting -= 1;
            state.passed += 1;
            broken = state.broken;
        });
        if broken { Err(io::Error::other("the disk is broken")) } else { Ok(()) }
    }
}

struct GatedFile {
    path: PathBuf,
    file: Arc<dyn DiskFile>,
    gate: Arc<Gate>,
}

impl DiskFile for GatedFile {
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_all_at(bytes, offset)
    }
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.gate.change(|state| state.reads_waiting += 1);
        self.gate.wait_until(|state| !state.reads_shut);
        self.gate.change(|state| state.reads_waiting -= 1);
        let bad = self.gate.state.lock().unwrap_or_else(PoisonError::into_inner).bad_sector.clone();
        if bad.is_some_and(|(path, at)| {
            path == self.path && (offset..offset + buffer.len() as u64).contains(&at)
        }) {
            return Err(io::Error::from_raw_os_error(5));
        }
        self.file.read_exact_at(buffer, offset)
    }
    fn length(&self) -> io::Result<u64> {
        self.file.length()
    }
    fn set_length(&self, length: u64) -> io::Result<()> {
        self.file.set_length(length)
    }
    fn fill_with_zeros(&self, from: u64, to: u64) -> io::Result<()> {
        match self.gate.is_full() {
            true => Err(io::ErrorKind::StorageFull.into()),
            false => self.file.fill_with_zeros(from, to),
        }
    }
    fn sync_data(&self) -> io::Result<()> {
        self.gate.pass()?;
        self.file.sync_data()
    }
    fn evict(&self, from: u64, to: u64) {
        self.gate.change(|state| state.evicted.extend((from < to).then_some((from, to))));
        self.file.evict(from, to);
    }
}

impl Disk for GatedDisk {
    fn open(&self, path: &Path, access: Access) -> io::Result<Arc<dyn DiskFile>> {
        let is_partial = path.extension().is_some_and(|extension| extension == "partial");
        if is_partial && path.parent().is_some_and(|folder| folder.ends_with("snapshots")) {
            self.gate.begin_snapshot()?;
        }
        let is_received =
            path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("receiving-"));
        if is_received && self.gate.state.lock().unwrap_or_else(PoisonError::into_inner).full_for_received {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let file = RealDisk.open(path, access)?;
        Ok(Arc::new(GatedFile { path: path.to_owned(), file, gate: Arc::clone(&self.gate) }))
    }
    fn create_directory(&self, path: &Path) -> io::Result<()> {
        RealDisk.create_directory(path)
    }
    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        RealDisk.list(path)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let is_snapshot = from.extension().is_some_and(|extension| extension == "partial");
        self.gate.change(|state| drop(state.bad_sector.take_if(|(path, _)| path == to)));
        let state = self.gate.state.lock().unwrap_or_else(PoisonError::into_inner);
        // Kept until it is done: who shuts the gate finds nothing half through it.
        let _passing = self.gate.changed.wait_while(state, |state| state.snapshots_shut && is_snapshot);
        RealDisk.rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove(path)
    }
    fn sync_directory(&self, path: &Path) -> io::Result<()> {
        RealDisk.sync_directory(path)
    }
    fn free_bytes(&self, path: &Path) -> io::Result<u64> {
        if self.gate.is_full() { Ok(0) } else { RealDisk.free_bytes(path) }
    }
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>> {
        RealDisk.lock(path)
    }
    fn start(&self, name: &str, worker: Box<dyn Worker>) -> io::Result<Arc<dyn Wake>> {
        RealDisk.start(name, worker)
    }
    fn blocks(&self) -> bool {
        true
    }
}
